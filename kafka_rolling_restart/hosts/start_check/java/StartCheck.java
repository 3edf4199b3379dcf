import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.security.cert.Certificate;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;

/**
 * Asks Kafka whether a node would start, with the node's own Java and Kafka's own jars:
 *
 * <ol>
 *   <li>Read the settings, print them, and resolve config providers.
 *   <li>Check that the classes exist which the settings name.
 *   <li>Build Kafka's configuration.
 *   <li>Check the log directories.
 *   <li>Set up the TLS and SASL of each listener.
 *   <li>On a controller, check that the authorizer accepts the nodes.
 * </ol>
 *
 * It opens no connection and writes no file. A false refusal is worse than a miss, so a node is
 * "broken" only if Kafka rejects something that the check is sure of.
 */
public final class StartCheck {
    // After a format of the directory below a mount point, the node starts without its data.
    private static final String CHECK_MOUNT =
        " (check that its disk is mounted: only a new one needs `kafka-storage.sh format`)";
    private static final String CLASS_SETTING =
            ".*([.]class|[.]classes|[.]class[.]name|[.]reporters|[.]assignors|security[.]providers)";

    final Node node;
    final Response response;
    /** For each trust store that was printed, the name of its first listener. */
    final Map<List<Certificate>, String> trustStores = new HashMap<>();
    int trustedBytes;
    Settings settings;
    /** The KafkaConfig. */
    Object config;

    interface Step {
        void run() throws Exception;
    }

    private StartCheck(Node node, Response response) {
        this.node = node;
        this.response = response;
    }

    /**
     * The input is the properties file. The arguments are the directory of the node's process in
     * /proc, the flags, its next working directory, and its next arguments if they are known.
     */
    public static void main(String[] arguments) throws Exception {
        Response response = new Response(new PrintStream(System.out, true, "UTF-8"));
        System.setOut(new PrintStream(new ByteArrayOutputStream()));
        System.setErr(System.out);
        Node node = new Node(arguments);
        // JAAS files and Java's default trust store depend on them. Some would load other code.
        String allowed = node.has("owner")
                ? "(?i)(?!.*(log4j|logback|logging|[.]login[.]config)).+"
                : "javax[.]net[.]ssl[.]trustStore.*";
        node.systemProperties().forEach((name, value) -> {
            if (name.matches(allowed)) {
                System.setProperty(name, value);
            }
        });
        // A logging configuration on the class path would open the broker's own log.
        System.setProperty("log4j.defaultInitOverride", "true");
        System.setProperty("log4j2.loggerContextFactory", "org.apache.logging.log4j.simple.SimpleLoggerContextFactory");
        response.say("begun");
        new StartCheck(node, response).run(System.in);
        response.say("finished");
        Runtime.getRuntime().halt(0);
    }

    private void run(InputStream file) {
        boolean isBuilt = step("broken", "", "", () -> read(file))
                && step("broken", "", ".*", this::resolve)
                && step("broken", "", "(?!.*(ssl|sasl)[.]).*", this::build);
        if (isBuilt) {
            step("broken", "", "", this::checkLogDirectories);
        }
        if (isBuilt && !node.has("stopped")) { // its JVM options and secret overrides are gone
            step("broken", "", Settings.JAAS_FILE, this::checkZooKeeperLogin);
            step("broken", "", "", this::checkListeners);
        }
    }

    /**
     * Run a step, and return whether it succeeded. If Kafka rejects something, print the key and the
     * reason. The pattern matches the settings that the step depends on.
     */
    boolean step(String key, String subject, String pattern, Step step) {
        try {
            step.run();
            return true;
        } catch (UnsupportedClassVersionError tooOld) {
            response.sayReason("java_too_old", tooOld.getMessage());
        } catch (Throwable thrown) {
            if (Reflection.isRejection(thrown)) {
                sayFailure(key, pattern, subject + response.describe(thrown));
            } else {
                response.sayReason("unchecked", "the check failed: " + response.describe(thrown));
            }
        }
        return false;
    }

    void sayFailure(String key, String pattern, String reason) {
        if (isUnresolved(pattern)) { // the failure may come from a value that the check lacks
            return;
        }
        boolean isDoubtful = settings.doubtful.stream().anyMatch(name -> name.matches(pattern));
        response.sayReason(isDoubtful ? "doubt" : key, reason);
    }

    /** Return whether one of these settings is not known, and print why. */
    boolean isUnresolved(String pattern) {
        for (Map.Entry<String, String> entry : settings.unresolved.entrySet()) {
            if (entry.getKey().matches(pattern)) {
                sayUnresolved(entry.getValue());
                return true;
            }
        }
        return false;
    }

    private void sayUnresolved(String reason) {
        response.sayReason(reason.equals(Settings.DENIED) ? "denied" : "unchecked", reason);
    }

    private void read(InputStream file) throws Exception {
        try {
            settings = new Settings(file, node, response);
        } catch (IllegalArgumentException malformed) { // Kafka uses the same parser
            response.say("broken", "the properties file has a malformed \\uxxxx escape");
            throw malformed;
        }
        settings.describe();
    }

    private void resolve() throws Exception {
        settings.resolve();
        if (settings.mayAllowEveryone()) { // it belongs to a plugin, so its value was not printed
            response.say("may_allow_everyone");
        }
    }

    private void build() throws Exception {
        Properties properties = new Properties();
        properties.putAll(settings.values);
        // plugins for tiered storage and for a listener are loaded only if they are used
        requireClasses("(?!remote[.]log[.]|listener[.]name[.]).*");
        for (String name : settings.values.keySet()) {
            // Kafka would run code of these classes, or report a missing one a second time
            boolean isPlugin = name.matches(CLASS_SETTING) && !name.startsWith("remote.log.");
            if (isPlugin || settings.typeOf(name).equals("CLASS")) {
                properties.remove(name);
            }
        }
        config = Reflection.call(Class.forName("kafka.server.KafkaConfig"), "fromProps", properties, false);
        settings.unresolved.values().forEach(this::sayUnresolved);
    }

    /** Check the classes of the settings that match a pattern. */
    void requireClasses(String pattern) throws Exception {
        for (Map.Entry<String, String> setting : settings.values.entrySet()) {
            String name = setting.getKey();
            boolean isUsed = name.matches(pattern) && !settings.typeOf(name).isEmpty();
            if (isUsed && name.matches(CLASS_SETTING) && !settings.provided.contains(name)) {
                for (String className : Settings.items(setting.getValue())) {
                    requireClass(name, className);
                }
            }
        }
    }

    /** A missing plugin is not fatal, because the next start may have another class path. */
    void requireClass(String subject, String className) {
        if (!className.contains(".") || Reflection.exists(className)) {
            return;
        }
        String reason = "Class " + className + " could not be found, for " + subject;
        if (className.matches("(org[.]apache[.])?kafka[.].*") && !node.has("fewer_classes")) {
            response.sayReason("broken", reason);
        } else {
            response.sayReason(node.has("owner") ? "doubt" : "denied", reason);
        }
    }

    private Object value(String name) throws Exception {
        return Reflection.<Map<String, Object>>call(config, "values").get(name);
    }

    private void checkLogDirectories() throws Exception {
        List<String> directories = Settings.items(value("log.dirs"));
        if (directories.isEmpty()) {
            directories = Settings.items(value("log.dir"));
        }
        List<String> roles = Settings.items(value("process.roles"));
        boolean isKraft = !roles.isEmpty();
        if ((!isKraft || roles.contains("broker")) && !node.has("stopped")) {
            StrayDirectories.report(directories, node, response);
        }
        List<String> metadata = Settings.items(isKraft ? value("metadata.log.dir") : null);
        directories.addAll(metadata);
        int id = (Integer) value(isKraft ? "node.id" : "broker.id");
        for (String directory : directories) {
            Path path = Paths.get(directory);
            String problem = findProblem(path, id, isKraft && node.has("needs_format"));
            // a dedicated controller with a metadata directory of its own only reads the others
            boolean isWritten = roles.contains("broker") || metadata.isEmpty() || metadata.contains(directory);
            if (!problem.isEmpty()) {
                String pattern = "(metadata[.])?log[.]dirs?|(node|broker)[.]id";
                sayFailure("broken", pattern, "the log directory " + path + " " + problem);
            } else if (isWritten) {
                DirectoryAccess.report(path, node, response);
            }
        }
    }

    /** Return why Kafka rejects a log directory, or "". */
    private String findProblem(Path directory, int id, boolean needsFormat) throws Exception {
        Path meta = directory.resolve("meta.properties");
        String problem = "";
        if (!directory.isAbsolute()) {
            if (needsFormat && node.has("access") && node.lacksRelative(meta)) {
                boolean isQuoted = directory.toString().matches("[\"'].*");
                problem = "is a relative path that is missing or not formatted"
                        + (isQuoted ? ", because Kafka reads the quotes as a part of it" : "");
            }
        } else if (Files.isRegularFile(directory)) {
            problem = "is not a directory";
        } else if (Files.isReadable(meta)) {
            Properties stored = new Properties();
            try (InputStream in = Files.newInputStream(meta)) {
                stored.load(in);
            }
            String storedId = stored.getProperty("node.id", stored.getProperty("broker.id", "")).trim();
            // without an id, a broker in ZooKeeper mode takes the stored one
            if (id >= 0 && storedId.matches("\\d+") && !storedId.equals(String.valueOf(id))) {
                problem = "belongs to node " + storedId + " (meta.properties), but its id is set to " + id;
            }
        } else if (!node.has("access")) {
            response.say("log_dirs_denied");
        } else if (needsFormat && Files.notExists(directory)) {
            boolean mayBePrivate = !directory.equals(node.locate(directory.toString()));
            problem = mayBePrivate ? "" : "does not exist" + CHECK_MOUNT;
        } else if (needsFormat && Files.notExists(meta)) {
            problem = "is not formatted" + CHECK_MOUNT;
        }
        return problem;
    }

    /** In ZooKeeper mode, Kafka parses the JAAS file to find out whether it has a Client section. */
    private void checkZooKeeperLogin() throws Exception {
        boolean hasJaasFile = node.systemProperties().containsKey(Settings.JAAS_FILE);
        if (hasJaasFile && Settings.items(value("process.roles")).isEmpty()) {
            settings.useJaasFile();
            Reflection.call(Class.forName("org.apache.kafka.common.security.JaasUtils"), "isZkSaslEnabled");
        }
    }

    private void checkListeners() throws Exception {
        Map<String, String> protocols = new HashMap<>();
        for (String entry : Settings.items(value("listener.security.protocol.map"))) {
            String[] pair = entry.toUpperCase(Locale.ROOT).split("\\s*:\\s*");
            protocols.put(pair[0], pair[pair.length - 1]);
        }
        List<String> names = new ArrayList<>();
        for (String endpoint : Settings.items(value("listeners"))) {
            String name = endpoint.split("://")[0].toUpperCase(Locale.ROOT);
            names.add(name);
            new Listener(this, name, protocols.getOrDefault(name, ""), true).check();
        }
        List<String> controllers = Settings.items(value("controller.listener.names"));
        String first = controllers.isEmpty() ? "" : controllers.get(0).toUpperCase(Locale.ROOT);
        if (!names.contains(first)) {
            new Listener(this, first, protocols.getOrDefault(first, ""), false).check();
        }
        if (Settings.items(value("process.roles")).contains("controller")) {
            // Kafka accepts a controller listener without an entry only if it defaults to PLAINTEXT.
            new SuperUsers(settings, first, protocols.getOrDefault(first, "PLAINTEXT")).report(response);
        }
    }
}
