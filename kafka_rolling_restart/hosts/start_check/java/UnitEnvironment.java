import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The variables that a unit passes to Kafka's start script. systemd leaves "$NAME" in them as it is. */
final class UnitEnvironment {
    /** Java itself reads options from these. */
    static final String[] READ_BY_JAVA = {"JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS", "_JAVA_OPTIONS"};

    private static final Pattern FROM_BUSCTL = Pattern.compile(" \"(\\w+)=((?:[^\"\\\\]++|\\\\.)*+)\"");
    /** The value is in double quotes, in single quotes, or the rest of the line. */
    private static final Pattern IN_FILE = Pattern.compile(
            "(?m)^[ \t]*(\\w+)[ \t]*=[ \t]*(?:\"([^\"]*)\"[ \t]*$|'([^']*)'[ \t]*$|(.*))");
    private static final String USED_NAME =
            "KAFKA_\\w*OPTS|\\w*JAVA\\w*_OPTIONS|JAVA_HOME|PATH|LOG_DIR|GC_LOG_ENABLED|EXTRA_ARGS";
    private static final String QUOTES_AND_ESCAPES = "\"'\\";
    /** This stands for a comment line. The shell cannot pass it to us. */
    private static final String COMMENT = "\0";

    private final Map<String, String> variables = new HashMap<>();

    /**
     * The first line has systemd's default variables and the unit's Environment=, as busctl prints
     * them. The unit's environment files follow. The last value of a variable applies.
     */
    UnitEnvironment(String text) {
        String[] parts = (text + "\n").split("\n", 2);
        for (Matcher item = FROM_BUSCTL.matcher(parts[0]); item.find(); ) {
            variables.put(item.group(1), item.group(2));
        }
        String withoutComments = parts[1].replaceAll("(?m)^[ \t]*[#;].*", COMMENT);
        String logicalLines = withoutComments.replace("\\\n", "");
        for (Matcher line = IN_FILE.matcher(logicalLines); line.find(); ) {
            String quoted = line.group(2) != null ? line.group(2) : line.group(3);
            variables.put(line.group(1), quoted != null ? quoted : line.group(4).replaceAll("\\s+$", ""));
        }
    }

    /** Return false if a value has escapes or inner quotes, whose meaning depends on systemd's version. */
    boolean isCertain() {
        return namesWithAnyOf(QUOTES_AND_ESCAPES).isEmpty();
    }

    /** Return the variables with such a value, or with a comment line that systemd may keep in the value. */
    Set<String> doubtfulNames() {
        return namesWithAnyOf(QUOTES_AND_ESCAPES + COMMENT);
    }

    private Set<String> namesWithAnyOf(String characters) {
        Set<String> names = new TreeSet<>();
        for (Map.Entry<String, String> variable : variables.entrySet()) {
            boolean hasAny = variable.getValue().chars().anyMatch(character -> characters.indexOf(character) >= 0);
            if (hasAny && variable.getKey().matches(USED_NAME)) {
                names.add(variable.getKey());
            }
        }
        return names;
    }

    /** Return a copy without the variables whose names match. */
    UnitEnvironment without(Predicate<String> isLeftOut) {
        UnitEnvironment copy = new UnitEnvironment("");
        copy.variables.putAll(variables);
        copy.variables.keySet().removeIf(isLeftOut);
        return copy;
    }

    boolean has(String name) {
        return variables.containsKey(name);
    }

    /** Return a value without its comment lines, or "" if the variable is not set. */
    String get(String name) {
        return variables.getOrDefault(name, "").replace(COMMENT, "");
    }

    /** Split a value as Kafka's script does. */
    List<String> words(String name) {
        List<String> words = new ArrayList<>(Arrays.asList(get(name).split("\\s+")));
        words.removeIf(String::isEmpty);
        return words;
    }
}
