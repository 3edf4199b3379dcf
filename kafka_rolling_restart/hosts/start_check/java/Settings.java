import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.zip.DeflaterOutputStream;

/** The settings of the next start: the properties file, the overrides, and config providers. */
final class Settings {
    /** The reason for an unresolved setting if the login cannot act as the node's user. */
    static final String DENIED = "the check lacks privileges";
    static final String JAAS_FILE = "java.security.auth.login.config";
    static final String ALLOW_EVERYONE = "allow.everyone.if.no.acl.found";
    private static final String PROVIDERS = "org.apache.kafka.common.config.provider.";
    // the syntax of Kafka's ConfigTransformer: ${provider:[path:]key}
    private static final Pattern VARIABLE = Pattern.compile("\\$\\{([^}]*?):(?:([^}]*?):)?([^}]*?)\\}");
    // The lines of an inline key become names if their backslashes are lost. They have no dot.
    private static final Pattern PLAUSIBLE_NAME = Pattern.compile("[A-Za-z][\\w-]{0,60}[._][\\w.-]{1,120}");

    /** The values by name. {@link #resolve} replaces their variables. */
    final Map<String, String> values = new TreeMap<>();
    /** Why the check does not know the value, or the file, of a setting. */
    final Map<String, String> unresolved = new TreeMap<>();
    /** The settings whose value or file may be different at the next start. */
    final Set<String> doubtful = new TreeSet<>();
    /** The settings that have a value from a config provider. */
    final Set<String> provided = new TreeSet<>();

    /** For a setting that the file has several times, a value that is ignored. */
    private final Map<String, String> ignored = new TreeMap<>();
    private final Node node;
    private final Response response;
    private Map<String, Object> definitions = Collections.emptyMap();

    Settings(InputStream file, Node node, Response response) throws IOException {
        this.node = node;
        this.response = response;
        new Properties() {
            @Override
            public synchronized Object put(Object name, Object value) {
                set((String) name, (String) value);
                return null;
            }
        }.load(file);
        for (String override : node.overrides()) {
            String[] pair = override.split("=", 2);
            values.put(pair[0], pair.length == 2 ? pair[1] : "");
        }
    }

    private void set(String name, String value) {
        String earlier = values.put(name, value);
        if (earlier != null && !earlier.trim().equals(value.trim())) {
            ignored.put(name, earlier);
        }
    }

    /** Return the items of a list, which Kafka parses into a List or keeps as a String. */
    static List<String> items(Object value) {
        List<String> items = new ArrayList<>();
        if (value instanceof List) {
            ((List<?>) value).forEach(item -> items.add(item.toString()));
        } else if (value != null) {
            items.addAll(Arrays.asList(value.toString().trim().split("\\s*,\\s*")));
        }
        items.removeIf(String::isEmpty);
        return items;
    }

    /** Print the settings that Kafka knows, and those of the next start. */
    void describe() throws Exception {
        definitions = Reflection.call(configDef(), "configKeys");
        for (String name : values.keySet()) {
            describe(name);
        }
        response.say("definitions", compressedDefinitions());
        response.say("properties_changed", node.propertiesChangedMs());
        Properties build = new Properties();
        try (InputStream in = ClassLoader.getSystemResourceAsStream("kafka/kafka-version.properties")) {
            if (in != null) {
                build.load(in);
            }
        }
        response.say("version", build.getProperty("version", ""));
        sayMachineName();
    }

    /** Print the name that Kafka 3 advertises if an upgrade from Kafka 2 has left it no other. */
    private void sayMachineName() {
        boolean mayBeUpgrade = values.containsKey("zookeeper.connect") && !definitions.containsKey("host.name");
        boolean lacksHost = values.getOrDefault("listeners", "://:").contains("://:");
        if (!mayBeUpgrade || !lacksHost || values.containsKey("advertised.listeners")) {
            return; // the lookup may be slow
        }
        try {
            response.say("machine_name", InetAddress.getLocalHost().getCanonicalHostName());
        } catch (UnknownHostException unresolvable) {
            // Without a name, the plan warns about the old line.
        }
    }

    /** Return a line with the name, type and default of each setting. Some builds have thousands. */
    private String compressedDefinitions() throws Exception {
        Class<?> configDef = Class.forName("org.apache.kafka.common.config.ConfigDef");
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (PrintStream out = new PrintStream(new DeflaterOutputStream(bytes), false, "UTF-8")) {
            for (Object key : new TreeMap<>(definitions).values()) {
                Object value = Reflection.<Boolean>call(key, "hasDefault") ? field(key, "defaultValue") : null;
                Object type = field(key, "type");
                String text = value == null ? "" : Reflection.call(configDef, "convertToString", value, type);
                out.println(field(key, "name") + " " + type + " " + text);
            }
        }
        return Base64.getEncoder().encodeToString(bytes.toByteArray());
    }

    private static Object configDef() throws Exception {
        try {
            return Reflection.call(Class.forName("kafka.server.KafkaConfig"), "configDef");
        } catch (NoSuchMethodException privateBefore39) {
            Class<?> companion = Class.forName("kafka.server.KafkaConfig$");
            for (Field field : companion.getDeclaredFields()) {
                if (field.getName().endsWith("configDef")) {
                    field.setAccessible(true);
                    return field.get(companion.getField("MODULE$").get(null));
                }
            }
            throw privateBefore39;
        }
    }

    private void describe(String name) throws Exception {
        String value = values.get(name);
        String type = typeOf(name);
        if (type.isEmpty() && !name.startsWith("config.providers")) {
            if (name.matches("(?i).*(passw|secret|token|jaas|credential|key).*")) {
                response.addSecret(value);
            }
            if (PLAUSIBLE_NAME.matcher(name).matches() || name.equals("port")) { // of Kafka 2
                response.say("unknown", name);
            }
        } else if (type.equals("PASSWORD") || Response.containsSecret(value)) {
            response.addSecret(value);
            response.say("hidden", name);
        } else if (type.isEmpty() || VARIABLE.matcher(value).find()) {
            response.say("hidden", name);
        } else {
            response.say("value", name, value);
        }
        if (!type.isEmpty() && ignored.containsKey(name)) {
            String earlier = ignored.get(name);
            boolean isSecret = type.equals("PASSWORD") || Response.containsSecret(earlier);
            response.say("repeated", name, isSecret ? "" : earlier);
        }
    }

    /** Return the type of a setting, or "" if Kafka does not know it. */
    String typeOf(String name) throws Exception {
        String ofListener = name.replaceFirst("^listener[.]name[.][^.A-Z]+[.]", "");
        Object key = definitions.get(ofListener);
        if (key == null && !ofListener.equals(name)) { // it may be for one SASL mechanism
            key = definitions.get(ofListener.substring(ofListener.indexOf('.') + 1));
        }
        return key == null ? "" : field(key, "type").toString();
    }

    private static Object field(Object object, String name) throws Exception {
        return object.getClass().getField(name).get(object);
    }

    /**
     * Replace the variables of Kafka's own config providers. Another provider may open connections,
     * so it is not run.
     */
    void resolve() throws Exception {
        // without this setting, Kafka itself runs no provider
        List<String> providers = items(values.remove("config.providers"));
        for (Map.Entry<String, String> setting : values.entrySet()) {
            StringBuffer resolved = new StringBuffer();
            Matcher variable = VARIABLE.matcher(setting.getValue());
            while (variable.find()) {
                if (providers.contains(variable.group(1))) {
                    provided.add(setting.getKey());
                    String value = lookUp(setting.getKey(), variable);
                    variable.appendReplacement(resolved, Matcher.quoteReplacement(value));
                }
            }
            setting.setValue(variable.appendTail(resolved).toString());
        }
    }

    /** Return the value of a variable, or the variable itself if it has none, as Kafka does. */
    private String lookUp(String name, Matcher variable) throws Exception {
        String prefix = "config.providers." + variable.group(1);
        String className = values.getOrDefault(prefix + ".class", "").trim();
        String path = variable.group(2) == null ? "" : variable.group(2);
        Object provider;
        if (!node.has("owner")) {
            unresolved.put(name, DENIED);
            return variable.group();
        } else if (className.equals(PROVIDERS + "EnvVarConfigProvider") && !node.environment.isEmpty()) {
            provider = Reflection.create(className, node.environment);
            doubtful.add(name);
        } else if (className.matches(Pattern.quote(PROVIDERS) + "(File|Directory)ConfigProvider")) {
            provider = Reflection.create(className);
            Path file = locate(name, path);
            if (file == null) {
                return variable.group();
            }
            path = file.toString();
            sayFile(className.contains("Directory") ? file.resolve(variable.group(3)) : file);
        } else {
            unresolved.put(name, "the check does not run the config provider '" + variable.group(1) + "'");
            return variable.group();
        }
        Reflection.call(provider, "configure", Collections.emptyMap());
        Object data = Reflection.call(provider, "get", path, Collections.singleton(variable.group(3)));
        String value = Reflection.<Map<String, String>>call(data, "data").get(variable.group(3));
        if (value == null) { // Kafka would use the variable's own text, even as a password
            response.sayReason("doubt", "the config provider '" + variable.group(1) + "' has no value for " + name);
            return variable.group();
        }
        response.addSecret(value);
        return value;
    }

    /** Return false if a config provider may give the next start another value than the check has. */
    boolean isCertain(String name) {
        boolean isUnresolved = provided.contains(name) && values.get(name).contains("${");
        return !isUnresolved && !doubtful.contains(name);
    }

    /** Return false if an authorizer is sure to deny a request for a resource without ACLs. */
    boolean mayAllowEveryone() {
        return Boolean.parseBoolean(values.getOrDefault(ALLOW_EVERYONE, "").trim()) || !isCertain(ALLOW_EVERYONE);
    }

    /** Return where the file of a setting is, or null after marking the setting as unresolved. */
    Path locate(String name, String location) throws IOException {
        Path file = node.locate(location);
        if (file == null) {
            unresolved.put(name, node.has("access") ? "the check cannot see the file of " + name : DENIED);
        } else if (node.mayBeRemounted(file)) {
            doubtful.add(name);
        }
        return file;
    }

    /** Use the JAAS file of the running process. The next start may name another one. */
    void useJaasFile() throws Exception {
        String location = node.systemProperties().get(JAAS_FILE);
        Path file = null;
        if (location != null) {
            file = locate(JAAS_FILE, location.replaceFirst("^=?(file:)?", ""));
        }
        // without the JVM's other properties, a variable in the file has no value
        if (file == null || !Files.exists(file) || !node.has("owner")) {
            doubtful.add(JAAS_FILE);
        }
        if (file != null) {
            sayFile(file);
            System.setProperty(JAAS_FILE, file.toString());
        }
    }

    /** Have the check repeated if this file changes. */
    void sayFile(Path file) {
        if (Files.exists(file)) {
            response.say("file", file);
        }
    }
}
