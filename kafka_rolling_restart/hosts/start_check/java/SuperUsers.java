import java.util.Arrays;
import java.util.Locale;
import java.util.regex.Pattern;

/**
 * Finds out whether the authorizer of a controller would accept the cluster's own nodes without an
 * ACL. Only the conclusion is printed, so super.users stays on the host.
 */
final class SuperUsers {
    private static final String AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    private static final String DEFAULT_BUILDER =
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder";
    private static final String SUPER_USERS = "super.users";
    // The other commas belong to the subject of a certificate, as in User:CN=kafka,OU=ops.
    private static final Pattern COMMA_AS_SEPARATOR = Pattern.compile("(?i),\\s*User:");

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
        String conclusion = value("authorizer.class.name").equals(AUTHORIZER) ? conclude() : "";
        if (!conclusion.isEmpty()) {
            response.say("super_users", conclusion);
            response.say("super_users_commas", countCommas());
        }
    }

    private String conclude() {
        String[] users = value(SUPER_USERS).split("\\s*;\\s*");
        boolean areNodesListed = areNodesAnonymous() && Arrays.asList(users).contains("User:ANONYMOUS");
        if (countCommas() > 0 && !areNodesListed && settings.isCertain(SUPER_USERS)) {
            return settings.mayAllowEveryone() ? "comma_with_allow_everyone" : "comma";
        }
        if (Boolean.parseBoolean(value(Settings.ALLOW_EVERYONE))) {
            return "";
        }
        if (!settings.isCertain(Settings.ALLOW_EVERYONE) || !settings.isCertain(SUPER_USERS)) {
            return "unverified";
        }
        if (areNodesAnonymous()) {
            return areNodesListed ? "" : "without_anonymous";
        }
        return String.join("", users).isEmpty() ? "empty" : "unverified";
    }

    private int countCommas() {
        return COMMA_AS_SEPARATOR.split(value(SUPER_USERS), -1).length - 1;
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

    private String ofListener(String name) {
        return value(settings.values.containsKey(prefix + name) ? prefix + name : name);
    }

    private String value(String name) {
        return settings.values.getOrDefault(name, "").trim();
    }
}
