import java.lang.reflect.InvocationTargetException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.regex.Pattern;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLException;
import javax.security.auth.login.AppConfigurationEntry;

/** Sets up the TLS and SASL of one listener with Kafka's classes, as its next start would. */
final class Listener {
    private static final String SECURITY = "org.apache.kafka.common.security.";
    // Only 64 KiB of a response are kept, and a copy of Java's cacerts has several times as much.
    private static final int MAX_TRUSTED_BYTES = 18000;

    private final StartCheck check;
    private final Response response;
    private final String name;
    private final String prefix;
    private final String protocol;
    /** False for a broker's connection to the controllers, which uses their listener's settings. */
    private final boolean isServer;

    Listener(StartCheck check, String name, String protocol, boolean isServer) {
        this.check = check;
        this.response = check.response;
        this.name = name;
        this.prefix = "listener.name." + name.toLowerCase(Locale.ROOT) + ".";
        this.protocol = protocol;
        this.isServer = isServer;
    }

    void check() {
        if (protocol.startsWith("SASL_")) {
            String saslSettings = settings("(\\S+[.])?sasl[.].*|" + Settings.JAAS_FILE);
            check.step("broken", "listener " + name + ": ", saslSettings, this::checkSasl);
        }
        if (protocol.endsWith("SSL")) {
            response.say("listener", name, isServer ? "server" : "client");
            check.step("rejection", "", settings("ssl[.].*"), this::checkTls);
        }
    }

    /** Return a pattern for the settings that apply to this listener. */
    private String settings(String names) {
        return "(" + Pattern.quote(prefix) + ")?(?!listener[.]name[.])(" + names + ")";
    }

    /** Return the name of the setting that applies to this listener. */
    private String nameOf(String setting) {
        return check.settings.values.containsKey(prefix + setting) ? prefix + setting : setting;
    }

    private Map<String, Object> configs() throws Exception {
        return Reflection.call(check.config, "valuesWithPrefixOverride", prefix);
    }

    // Kafka's channel builders would log in, so JaasContext is called directly.
    private void checkSasl() throws Exception {
        Map<String, Object> configs = configs();
        // Such properties allow login modules, but they are set only for the node's user.
        boolean hasOwnRules = check.node.systemProperties().keySet().stream()
                .anyMatch(property -> property.startsWith("org.apache.kafka."));
        if (hasOwnRules && !check.node.has("owner")) {
            check.settings.unresolved.put(Settings.JAAS_FILE, Settings.DENIED);
        }
        Class<?> listenerName = Class.forName("org.apache.kafka.common.network.ListenerName");
        Object listener = Reflection.call(listenerName, "normalised", name);
        Class<?> jaasContext = Class.forName(SECURITY + "JaasContext");
        String mechanisms = isServer ? "sasl.enabled.mechanisms" : "sasl.mechanism.controller.protocol";
        for (String mechanism : Settings.items(configs.get(mechanisms))) {
            String ofMechanism = mechanism.toLowerCase(Locale.ROOT) + ".";
            if (configs.get(ofMechanism + "sasl.jaas.config") == null) {
                check.settings.useJaasFile();
            } else {
                check.settings.doubtful.remove(Settings.JAAS_FILE);
            }
            Object context = Reflection.call(jaasContext, "loadServerContext", listener, mechanism, configs);
            List<AppConfigurationEntry> entries = Reflection.call(context, "configurationEntries");
            for (AppConfigurationEntry entry : entries) {
                check.requireClass("the JAAS entry of listener " + name, entry.getLoginModuleName());
                checkKeytab(entry.getOptions());
            }
            check.requireClasses(Pattern.quote(prefix + ofMechanism) + ".*");
        }
    }

    /** A keytab that is missing only warns, because a ticket cache may stand in for it. */
    private void checkKeytab(Map<String, ?> options) {
        if (!"true".equals(options.get("useKeyTab")) || options.get("keyTab") == null) {
            return;
        }
        String keytab = options.get("keyTab").toString().replaceFirst("^(?i)file:", "");
        Path file = keytab.contains("${") ? null : check.node.locate(keytab);
        if (file != null && !Files.isReadable(file)) {
            response.sayReason("doubt", "listener " + name + ": cannot read the keytab " + keytab);
        }
    }

    private void checkTls() throws Exception {
        Map<String, Object> configs = configs();
        if (usesPlugin(configs)) {
            response.say("unchecked", "listener " + name + " uses a TLS plugin, or special security settings");
            return;
        }
        if (lacksDefaultTrustStore(configs)) {
            check.settings.unresolved.put(nameOf("ssl.truststore.location"), Settings.DENIED);
        }
        locateStore(configs, "key");
        locateStore(configs, "trust");
        if (check.isUnresolved(settings("ssl[.].*"))) {
            return;
        }
        Object interBroker = Reflection.call(check.config, "interBrokerListenerName");
        boolean isInterBroker = isServer && name.equals(Reflection.call(interBroker, "value"));
        Object factory;
        try {
            factory = configure(configs, isInterBroker);
        } catch (InvocationTargetException rejection) {
            if (isInterBroker) { // its certificate may show the cause better than the handshake
                describeStores(configure(configs, false));
            }
            throw rejection;
        }
        describeStores(factory);
    }

    /** Return whether the stores need code that may open connections, or is not on the class path. */
    private boolean usesPlugin(Map<String, Object> configs) {
        for (String setting : new String[] {"ssl.engine.factory.class", "security.providers", "ssl.provider"}) {
            String value = check.settings.values.getOrDefault(nameOf(setting), "").trim();
            if (!value.isEmpty() && !value.equals(SECURITY + "ssl.DefaultSslEngineFactory")) {
                return true;
            }
        }
        if (!check.node.has("owner") && check.node.systemProperties().containsKey("java.security.properties")) {
            return true;
        }
        String types = configs.get("ssl.keystore.type") + " " + configs.get("ssl.truststore.type");
        return !types.matches("(?i)(JKS|PKCS12|JCEKS|PEM) (JKS|PKCS12|JCEKS|PEM)");
    }

    /** Return whether the listener uses a trust store of the JVM that only the node's user finds. */
    private boolean lacksDefaultTrustStore(Map<String, Object> configs) {
        String location = System.getProperty("javax.net.ssl.trustStore");
        if (location == null || configs.get("ssl.truststore.location") != null || check.node.has("owner")) {
            return false;
        }
        return !location.startsWith("/") || !Files.isReadable(Paths.get(location));
    }

    private void locateStore(Map<String, Object> configs, String role) throws Exception {
        String setting = "ssl." + role + "store.location";
        String location = (String) configs.get(setting);
        if (location == null || location.isEmpty() || check.settings.unresolved.containsKey(nameOf(setting))) {
            return;
        }
        Path file = check.settings.locate(nameOf(setting), location);
        if (file == null) {
            return;
        }
        configs.put(setting, file.toString());
        if (Files.exists(file)) {
            response.say(role + "_changed", Node.changedMs(file));
        }
        if (!check.settings.provided.contains(nameOf(setting))) {
            check.settings.sayFile(file);
        }
    }

    /** Open the stores. On the inter-broker listener, Kafka also shakes hands with itself. */
    private Object configure(Map<String, Object> configs, boolean isInterBroker) throws Exception {
        String modes = "org.apache.kafka.common.network.ConnectionMode";
        if (!Reflection.exists(modes)) { // before Kafka 3.9
            modes = "org.apache.kafka.common.network.Mode";
        }
        Object mode = Reflection.call(Class.forName(modes), "valueOf", isServer ? "SERVER" : "CLIENT");
        // with SASL, only the listener's own setting makes it ask for a certificate
        boolean ignoresClientAuth = protocol.startsWith("SASL_") && !nameOf("ssl.client.auth").startsWith(prefix);
        Object factory = Reflection.create(
                SECURITY + "ssl.SslFactory", mode, ignoresClientAuth ? "none" : null, isInterBroker);
        Reflection.call(factory, "configure", configs);
        return factory;
    }

    private void describeStores(Object factory) throws Exception {
        Certificate[] chain = {};
        if (isServer) {
            chain = shakeHands(Reflection.call(factory, "createSslEngine", "localhost", 0));
        } else {
            KeyStore keys = store(factory, "keystore");
            for (String alias : aliases(keys)) {
                chain = keys.isKeyEntry(alias) ? keys.getCertificateChain(alias) : chain;
            }
        }
        for (Certificate certificate : chain) {
            response.sayCertificate("certificate", certificate);
        }
        describeTrustStore(store(factory, "truststore"));
    }

    private Certificate[] shakeHands(SSLEngine server) throws Exception {
        if (server.getNeedClientAuth()) {
            response.say("requires_client_certificate");
        }
        Handshake client = new Handshake();
        try {
            client.completeWith(server);
        } catch (SSLException failure) {
            check.sayFailure("handshake_failure", settings("ssl[.].*"), response.describe(failure));
        }
        return client.chain;
    }

    /** Print each distinct trust store once, and which of them this listener has. */
    private void describeTrustStore(KeyStore store) throws Exception {
        List<Certificate> trusted = new ArrayList<>();
        int bytes = 0;
        for (String alias : aliases(store)) {
            Certificate certificate = store.getCertificate(alias);
            if (certificate != null) {
                trusted.add(certificate);
                bytes += certificate.getEncoded().length;
            }
        }
        if (store == null) {
            return;
        }
        String firstListener = check.trustStores.get(trusted);
        if (firstListener != null) {
            response.say("trusts_like", firstListener);
        } else if (check.trustedBytes + bytes > MAX_TRUSTED_BYTES) {
            response.say("trusts_many");
        } else {
            check.trustStores.put(trusted, name);
            check.trustedBytes += bytes;
            response.say("trusts_like", name);
            for (Certificate certificate : trusted) {
                response.sayCertificate("trusted", certificate);
            }
        }
    }

    /** Return a store that Kafka has opened; null if there is none, or before Kafka 2.6. */
    private static KeyStore store(Object factory, String method) throws Exception {
        try {
            return Reflection.call(Reflection.call(factory, "sslEngineFactory"), method);
        } catch (NoSuchMethodException tooOld) {
            return null;
        }
    }

    private static List<String> aliases(KeyStore store) throws Exception {
        return store == null ? Collections.emptyList() : Collections.list(store.aliases());
    }
}
