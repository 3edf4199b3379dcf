import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Finds errors in the JVM options of a unit. Any word but a size or an -XX option may be a part of a
 * password, and must not appear in a reason.
 */
final class JvmOptions {
    /** In the order of Java's command line. */
    private static final String[] VARIABLES = {
        "KAFKA_HEAP_OPTS", "KAFKA_JVM_PERFORMANCE_OPTS", "KAFKA_GC_LOG_OPTS", "KAFKA_JMX_OPTS",
        "KAFKA_LOG4J_OPTS", "KAFKA_OPTS", "EXTRA_ARGS",
    };
    /** Java opens the file of -Xlog while it parses it, and a word that is no option starts a JVM. */
    private static final String SAFE_TO_PARSE = "-X(m[snx]|ss)[^=]*|-XX:[+-]?\\w+(=[\\w.%]*)?";
    private static final String READS_MORE_OPTIONS = "@.*|-XX:(Flags|VMOptionsFile)=.*";
    private static final String TAKES_NEXT_WORD = "-cp|-classpath|-p|--[a-z-]+";
    private static final String OPTIONS_VARIABLE = "[$][{]?[A-Z0-9_]*(OPTS|OPTIONS|ARGS)[}]?";
    private static final String NOT_CREATED = "Error: Could not create the Java Virtual Machine";
    private static final String PARSE_AND_EXIT = "-Xinternalversion";

    private final UnitEnvironment unit;
    /** The variables that Kafka's script passes on. */
    final List<String> variables = new ArrayList<>();
    /** Whether Java also gets options from elsewhere, which may unlock or override those of the unit. */
    final boolean areIncomplete;
    /** The sizes and -XX options. It is empty if they are incomplete. */
    private final List<String> options = new ArrayList<>();

    JvmOptions(UnitEnvironment unit) {
        this.unit = unit;
        boolean hasUnknownOptions = false;
        for (String variable : UnitEnvironment.READ_BY_JAVA) {
            hasUnknownOptions |= unit.words(variable).stream().anyMatch(word -> word.matches("(-X|@).*"));
        }
        for (String variable : VARIABLES) {
            if (variable.equals("KAFKA_GC_LOG_OPTS") && unit.get("GC_LOG_ENABLED").equals("true")) {
                continue; // the script replaces it
            }
            variables.add(variable);
            for (String word : unit.words(variable)) {
                hasUnknownOptions |= word.matches(READS_MORE_OPTIONS);
                if (word.matches(SAFE_TO_PARSE)) {
                    options.add(word);
                }
            }
        }
        areIncomplete = hasUnknownOptions;
        if (areIncomplete) {
            options.clear();
        }
    }

    /** Describe the first word that Java would take for the main class, or return "". */
    String findStrayWord() {
        String previous = "";
        for (String variable : variables) {
            if (variable.equals("EXTRA_ARGS")) {
                continue; // it also has the arguments of kafka-run-class
            }
            for (String word : unit.words(variable)) {
                if (word.matches("[^-@].*") && !previous.matches(TAKES_NEXT_WORD)) {
                    String stray = word.matches(OPTIONS_VARIABLE)
                            ? word + ", which systemd does not expand"
                            : "a word that is not an option";
                    return variable + " in its unit contains " + stray + ", so Java takes it for the main class";
                }
                previous = word;
            }
        }
        return "";
    }

    /**
     * Return why a Java rejects the options, or "". With -Xinternalversion, it parses the options
     * before that one, and exits. It creates no heap, and loads no agent.
     */
    String findRejection(Path java) throws IOException, InterruptedException {
        if (options.isEmpty()) {
            return "";
        }
        List<String> command = new ArrayList<>(options);
        command.add(0, java.toString());
        command.add(PARSE_AND_EXIT);
        Process process = new ProcessBuilder(command).redirectErrorStream(true).start();
        String output = LaunchCheck.readAll(process.getInputStream());
        int end = output.indexOf(NOT_CREATED);
        if (process.waitFor() == 0 || end < 0 || output.contains(PARSE_AND_EXIT)) {
            return "";
        }
        String reason = output.substring(0, end).replaceAll("(?m)^.* warning: .*$", "").trim();
        return java + " rejects the JVM options in its unit: " + reason.replaceAll("[.]$", "");
    }

    /** Describe heap sizes that contradict each other, or return "". Java compares them only later. */
    String findHeapConflict() {
        boolean hasOtherSizes = options.stream().anyMatch(option -> option.contains("HeapSize="));
        String initial = last("-Xms");
        String maximum = last("-Xmx");
        if (hasOtherSizes || bytes(maximum) == 0 || bytes(initial) <= bytes(maximum)) {
            return "";
        }
        return "its unit sets the initial heap (" + initial + ") larger than the maximum (" + maximum + ")";
    }

    private String last(String prefix) {
        return options.stream().filter(option -> option.startsWith(prefix)).reduce("", (earlier, later) -> later);
    }

    /** Return the size in an option such as -Xmx4g, or 0. */
    private static double bytes(String option) {
        Matcher size = Pattern.compile("-xm.(\\d+)([kmgt]?)").matcher(option.toLowerCase(Locale.ROOT));
        if (!size.matches()) {
            return 0;
        }
        int power = size.group(2).isEmpty() ? 0 : "kmgt".indexOf(size.group(2)) + 1;
        return Double.parseDouble(size.group(1)) * Math.pow(1024, power);
    }
}
