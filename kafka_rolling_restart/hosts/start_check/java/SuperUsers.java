import java.util.Arrays;
import java.util.Locale;

/**
 * Finds out whether the authorizer of a controller would accept the cluster's own nodes without an
 * ACL. Only the conclusion is printed, so super.users stays on the host.
 */
final class SuperUsers {
    private static final String AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    private static final String DEFAULT_BUILDER =
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
    private static final String ALLOW_EVERYONE = "allow.everyone.if.no.acl.found";
    private static final String SUPER_USERS = "super.users";

    private final Settings settings;
    private final String prefix;
    private final String protocol;

    /** The listener is the one over which the controllers connect to each other. */
    SuperUsers(Settings settings, String listener, String protocol) {
        this.settings = settings;
        this.prefix = "listener.name." + listener.toLowerCase(Locale.ROOT) + ".";
        this.protocol = protocol;
    }

    /** Print a value of `SuperUsers` in model/next_settings.py, unless the nodes are accepted. */
    void report(Response response) {
        if (!value("authorizer.class.name").equals(AUTHORIZER) || Boolean.parseBoolean(value(ALLOW_EVERYONE))) {
            return;
        }
        String[] users = value(SUPER_USERS).split("\\s*;\\s*");
        if (!isCertain(ALLOW_EVERYONE) || !isCertain(SUPER_USERS)) {
            response.say("super_users", "unverified");
        } else if (areNodesAnonymous()) {
            if (!Arrays.asList(users).contains("User:ANONYMOUS")) {
                response.say("super_users", "without_anonymous");
            }
        } else {
            response.say("super_users", String.join("", users).isEmpty() ? "empty" : "unverified");
        }
    }

    private boolean areNodesAnonymous() {
        String builder = ofListener("principal.builder.class");
        if (!builder.isEmpty() && !builder.equals(DEFAULT_BUILDER)) {
            return false;
        }
        // a TLS plugin decides for itself whether it asks for a certificate
        boolean asksForCertificate = !ofListener("ssl.client.auth").matches("(?i)(none)?")
                || !ofListener("ssl.engine.factory.class").isEmpty();
        return protocol.equals("PLAINTEXT") || (protocol.equals("SSL") && !asksForCertificate);
    }

    /** Return false if a config provider may give the next start another value than the check has. */
    private boolean isCertain(String name) {
        boolean isUnresolved = settings.provided.contains(name) && value(name).contains("${");
        return !isUnresolved && !settings.doubtful.contains(name);
    }

    private String ofListener(String name) {
        return value(settings.values.containsKey(prefix + name) ? prefix + name : name);
    }

    private String value(String name) {
        return settings.values.getOrDefault(name, "").trim();
    }
}
