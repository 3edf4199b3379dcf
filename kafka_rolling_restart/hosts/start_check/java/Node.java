import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.nio.file.attribute.FileTime;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** The node's running process, and what the check can see of its surroundings. */
final class Node {
    /** Its directory in /proc. If the node is stopped, that does not exist. */
    private final Path process;
    private final List<String> flags;
    /** The working directory of its next start. */
    private final Path directory;
    private final List<String> commandLine;
    /** Kafka's arguments at the next start: those that start_check.sh passes, or else the running ones. */
    private final List<String> arguments;
    final Map<String, String> environment = new HashMap<>();

    /** The arguments are those of {@link StartCheck#main}. */
    Node(String[] words) {
        process = Paths.get(words[0]);
        flags = Arrays.asList(words[1].split(" "));
        directory = Paths.get(words[2]);
        commandLine = readList("cmdline");
        arguments = words.length > 3 ? Arrays.asList(words).subList(3, words.length) : commandLine;
        for (String variable : readList("environ")) {
            String[] pair = variable.split("=", 2);
            environment.put(pair[0], pair[pair.length - 1]);
        }
    }

    private List<String> readList(String name) {
        try {
            byte[] content = Files.readAllBytes(process.resolve(name));
            return Arrays.asList(new String(content, StandardCharsets.UTF_8).split("\0"));
        } catch (IOException unreadable) {
            return new ArrayList<>();
        }
    }

    /** See `run_check` in start_check.sh for the flags. */
    boolean has(String flag) {
        return flags.contains(flag);
    }

    /** Return the first word of its command line. That is just "java" if no JAVA_HOME was set. */
    String program() {
        return commandLine.isEmpty() ? "" : commandLine.get(0);
    }

    boolean hasArgumentWith(String prefix) {
        return commandLine.stream().anyMatch(word -> word.startsWith(prefix));
    }

    /** Return the overrides of the next start as NAME=VALUE. The last one for a name applies. */
    List<String> overrides() {
        List<String> words = new ArrayList<>(arguments);
        if (has("keep_overrides")) {
            words.addAll(0, commandLine);
        }
        List<String> overrides = new ArrayList<>();
        String previous = "";
        for (String word : words) {
            if (previous.equals("--override") || word.startsWith("--override=")) {
                String override = word.replaceFirst("^--override=", "");
                // An unchanged override of the unit keeps its position relative to those of a wrapper.
                if (!has("keep_overrides") || !overrides.contains(override)) {
                    overrides.add(override);
                }
            }
            previous = word;
        }
        return overrides;
    }

    Map<String, String> systemProperties() {
        List<String> options = new ArrayList<>();
        for (String variable : new String[] {"JAVA_TOOL_OPTIONS", "JDK_JAVA_OPTIONS"}) {
            options.addAll(Arrays.asList(environment.getOrDefault(variable, "").split("\\s+")));
        }
        options.addAll(commandLine);
        Map<String, String> properties = new HashMap<>();
        for (String option : options) {
            String[] pair = option.split("=", 2);
            if (option.startsWith("-D") && pair.length == 2) {
                properties.put(pair[0].substring(2), pair[1]);
            }
        }
        return properties;
    }

    /**
     * Return the path at which the check finds what the next start will find at a location, which
     * may be nothing. Return null if the check cannot tell.
     */
    Path locate(String location) {
        try {
            Path path = Paths.get(location);
            if (!path.isAbsolute()) {
                path = directory.toRealPath().resolve(path);
            }
            // a unit may have mounts that only its process sees
            Path inProcess = Paths.get(process + "/root" + path);
            if (!Files.exists(path) && Files.exists(inProcess)) {
                return inProcess;
            }
            if (Files.notExists(path)) {
                return mayBePrivate(path) ? null : path;
            }
            if (!Files.isReadable(path)) {
                return has("same_groups") ? path : null;
            }
            // A container still sees a mounted file after it was replaced on the host.
            return Files.getAttribute(path, "unix:nlink").equals(0) ? null : path;
        } catch (IOException | InvalidPathException unknown) {
            return null;
        }
    }

    /**
     * Return whether the running process certainly gets no further along a path than the check, which
     * gets as far as {@code reached}. It may have its own mounts, or capabilities that hide its root.
     */
    boolean findsTheSame(Path path, Path reached) throws IOException {
        Path root = process.resolve("root");
        for (Path part = path; part != null; part = part.getParent()) {
            Path inProcess = Paths.get(root + part.toString());
            if (Files.exists(inProcess)) {
                return Files.isSameFile(inProcess, reached);
            }
        }
        return false;
    }

    /**
     * Return whether a relative path certainly leads to nothing. A start script may leave the unit's
     * working directory, so the path must also be missing from that of the running process.
     */
    boolean lacksRelative(Path path) {
        return Stream.of(directory, process.resolve("cwd"))
                .allMatch(base -> Files.isDirectory(base) && Files.notExists(base.resolve(path)));
    }

    /** Return when the properties file last changed (ms), or now if the check cannot tell. */
    long propertiesChangedMs() throws IOException {
        for (String argument : arguments) {
            Path file = argument.matches("[^-].*[.]properties") ? locate(argument) : null;
            if (file != null && Files.exists(file)) {
                return changedMs(file);
            }
        }
        return System.currentTimeMillis();
    }

    /** Return the ctime, which nobody can set: a package gives a new file an old modification time. */
    static long changedMs(Path file) throws IOException {
        return ((FileTime) Files.getAttribute(file, "unix:ctime")).toMillis();
    }

    /** Return whether a unit may have its own files there, as with PrivateTmp= or LoadCredential=. */
    private boolean mayBePrivate(Path path) {
        boolean seesProcess = Files.isDirectory(process.resolve("root"));
        return !seesProcess && path.toString().matches("(?s)/(tmp|var/tmp|run)/.*");
    }

    /** Return whether the next start of a container may have another file than the check sees. */
    boolean mayBeRemounted(Path path) throws IOException {
        if (!has("container")) {
            return false;
        }
        String mounts = String.join("\n", Files.readAllLines(Paths.get("/proc/self/mountinfo")));
        return !Files.exists(path) || mounts.contains(" " + path + " ");
    }
}
