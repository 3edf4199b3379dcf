import java.io.IOException;
import java.io.InputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Scanner;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Checks whether Kafka's start script could launch a JVM with the variables of a node's unit:
 *
 * <ol>
 *   <li>Its Java exists, and accepts the options.
 *   <li>The files of its agents can be read.
 *   <li>Its GC log can be created.
 * </ol>
 *
 * It runs neither the script nor an agent, because they would disturb the running node.
 */
public final class LaunchCheck {
    /** The groups are the agent's own file, and the YAML file of an exporter: [[HOST:]PORT:]FILE. */
    private static final Pattern AGENT = Pattern.compile(
            "-(?:javaagent|agentpath):([^=]+)(?:=(?:(?:[^,=/]+:)?\\d+:)?(/[^:,=]+[.]ya?ml)|=.*)?");

    private final Node node;
    private final Response response;
    private final UnitEnvironment unit;
    private final Path script;

    private LaunchCheck(Node node, Response response, UnitEnvironment unit, Path script) {
        this.node = node;
        this.response = response;
        this.unit = unit;
        this.script = script;
    }

    /**
     * The input is that of {@link UnitEnvironment}. The arguments are the first three of
     * {@link StartCheck#main}, and Kafka's start script. unit_launch.sh describes the further flags.
     */
    public static void main(String[] arguments) throws Exception {
        Response response = new Response(new PrintStream(System.out, true, "UTF-8"));
        UnitEnvironment unit = new UnitEnvironment(readAll(System.in));
        for (String name : unit.doubtfulNames()) {
            response.sayReason("launch_skipped", "value " + name);
        }
        if (unit.isCertain()) {
            new LaunchCheck(new Node(arguments), response, unit, Paths.get(arguments[3])).run();
        }
        response.say("launch_finished");
    }

    static String readAll(InputStream in) {
        Scanner scanner = new Scanner(in, "UTF-8").useDelimiter("\\A");
        return scanner.hasNext() ? scanner.next() : "";
    }

    private void run() throws IOException, InterruptedException {
        Path java = findNextJava();
        if (java == null || !(Files.isExecutable(java) || isUnusable(java.toString()))) {
            response.say("launch_skipped", "java");
        }
        if (new JvmOptions(unit).areIncomplete) {
            response.say("launch_skipped", "more_options");
        }
        List<String> faults = findFaults(java, unit);
        List<String> certainFaults = new ArrayList<>();
        if (!faults.isEmpty() && !node.has("may_be_corrected")) {
            // These remain even if the script replaces every variable that it exports.
            certainFaults = findFaults(java, unit.without(name -> node.has("exports_" + name)));
            // Leaving a variable out can create a fault, as when it unlocks an option of another one.
            certainFaults.retainAll(faults);
        }
        for (String fault : certainFaults) {
            response.sayReason("launch_broken", fault);
        }
        for (String fault : faults) {
            if (!certainFaults.contains(fault)) {
                response.sayReason("launch_doubt", fault);
            }
        }
        checkGcLog();
    }

    /** Return the reasons why a launch with these variables would fail. The Java is null if it is not known. */
    private List<String> findFaults(Path java, UnitEnvironment environment) throws IOException, InterruptedException {
        List<String> faults = new ArrayList<>();
        JvmOptions options = new JvmOptions(environment);
        if (java != null && Files.isExecutable(java)) {
            faults.add(options.findRejection(java));
        } else if (java != null && isUnusable(java.toString())) {
            String home = environment.get("JAVA_HOME");
            faults.add("its unit sets JAVA_HOME to " + home + ", where bin/java is missing or unreadable");
        }
        faults.add(options.findHeapConflict());
        faults.add(options.findStrayWord());
        List<String> variables = new ArrayList<>(options.variables);
        variables.addAll(Arrays.asList(UnitEnvironment.READ_BY_JAVA));
        for (String variable : variables) {
            for (String file : findUnusableAgentFiles(environment.words(variable))) {
                faults.add(variable + " in its unit names the agent's file " + file + ", which is missing or unreadable");
            }
        }
        faults.removeIf(String::isEmpty);
        return faults;
    }

    /** Return the Java that the script will run, or null if that is not known. */
    private Path findNextJava() {
        String home = unit.get("JAVA_HOME");
        if (!home.isEmpty()) {
            return home.matches("[/$]\\S*") ? Paths.get(home, "bin", "java") : null;
        }
        if (node.has("may_be_corrected") && node.program().startsWith("/")) {
            Path running = Paths.get(node.program()); // the script may have set its JAVA_HOME
            return Files.isExecutable(running) ? running : null;
        }
        for (String directory : unit.get("PATH").split(":")) {
            Path java = Paths.get(directory, "java");
            if (java.isAbsolute() && Files.isExecutable(java)) {
                return java;
            }
        }
        return null;
    }

    private List<String> findUnusableAgentFiles(List<String> words) {
        List<String> files = new ArrayList<>();
        for (String word : words) {
            Matcher agent = AGENT.matcher(word);
            if (!agent.matches()) {
                continue;
            }
            for (String file : new String[] {agent.group(1), agent.group(2)}) {
                if (file != null && isUnusable(file)) {
                    files.add(file);
                }
            }
        }
        return files;
    }

    /** Return whether the next start certainly cannot read a file. */
    private boolean isUnusable(String file) {
        // Nothing expands a variable in the path, but the script expands wildcards. systemd may create
        // a file below /run for each start.
        if (!file.matches("[/$][^*?\\[]*") || file.matches("(/var)?/run/.*")) {
            return false;
        }
        Path path = node.locate(file);
        return path != null && !Files.isReadable(path);
    }

    /**
     * Java 9 and later do not start if they cannot create the GC log, which Kafka's script puts in
     * LOG_DIR, or else in the release. The running process shows whether the script still does that.
     */
    private void checkGcLog() throws IOException {
        String running = node.systemProperties().getOrDefault("kafka.logs.dir", "");
        boolean isTurnedOff = unit.has("EXTRA_ARGS") && !unit.words("EXTRA_ARGS").contains("-loggc");
        boolean isReplaced = !unit.get("KAFKA_GC_LOG_OPTS").isEmpty();
        if (isTurnedOff || isReplaced || !node.hasArgumentWith("-Xlog:gc*:file=" + running + "/")) {
            return;
        }
        Path directory = Paths.get(unit.get("LOG_DIR"));
        if (unit.get("LOG_DIR").isEmpty()) {
            boolean mayBeElsewhere = node.has("may_be_corrected") || node.has("script_sets_log_dir");
            if (mayBeElsewhere && !running.endsWith("/bin/../logs")) {
                return;
            }
            Path bin = script.getParent();
            directory = (Files.exists(bin) ? bin.toRealPath() : bin).resolveSibling("logs");
        }
        if (DirectoryAccess.isClosed(directory, node)) {
            response.sayReason("unusable_gc_dir", directory.toString());
        }
    }
}
