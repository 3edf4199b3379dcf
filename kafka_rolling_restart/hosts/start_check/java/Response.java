import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.file.FileSystemException;
import java.security.cert.Certificate;
import java.security.cert.CertificateEncodingException;
import java.util.ArrayList;
import java.util.Base64;
import java.util.Comparator;
import java.util.List;
import java.util.regex.Pattern;

/**
 * Prints the lines that response.py reads. Kafka's exceptions quote passwords, so all text from
 * Kafka or from a setting goes through {@link #masked}.
 */
final class Response {
    private static final String MASK = "***";
    private static final int MAX_REASON_CHARS = 500;
    // Shorter secrets are masked only as whole words, or a path such as /etc/*** would reveal one.
    private static final int DISTINCTIVE_CHARS = 12;
    // The group is kept. What follows it is a secret in a place where no secret belongs, as after
    // two lines were joined, or a word of a JAAS entry that does not parse.
    private static final Pattern MISPLACED_SECRET = Pattern.compile(
            "(?i)(-----BEGIN|(?:passw|secret|token|jaas|credential|[.]key)[\\w.]*\\s*="
                    + "|for key '|control flag(?: '|, )|(?:found|property) \\[|expand property )"
                    + ".*?(?= for configuration | in JAAS config|$)");

    private final PrintStream out;
    private final List<String> secrets = new ArrayList<>();

    Response(PrintStream out) {
        this.out = out;
    }

    static boolean containsSecret(String value) {
        boolean isUrlWithPassword = value.matches("(?s).*://[^/\\s]+@.*");
        return isUrlWithPassword || MISPLACED_SECRET.matcher(oneLine(value)).find();
    }

    void addSecret(String value) {
        if (!oneLine(value).isEmpty()) {
            secrets.add(oneLine(value));
            secrets.sort(Comparator.comparing(String::length).reversed());
        }
    }

    /** Print a key with words that are known to contain no secret. */
    void say(String key, Object... words) {
        StringBuilder line = new StringBuilder("check_").append(key);
        for (Object word : words) {
            line.append(' ').append(word);
        }
        out.println(oneLine(line.toString()));
    }

    void sayReason(String key, String reason) {
        String text = masked(reason);
        say(key, text.substring(0, Math.min(text.length(), MAX_REASON_CHARS)));
    }

    void sayCertificate(String key, Certificate certificate) throws CertificateEncodingException {
        say(key, Base64.getEncoder().encodeToString(certificate.getEncoded()));
    }

    /** Return the messages of an exception and its causes, without repetitions or secrets. */
    String describe(Throwable thrown) {
        List<String> parts = new ArrayList<>();
        for (Throwable cause = thrown; cause != null; cause = cause.getCause()) {
            if (cause instanceof InvocationTargetException) {
                continue;
            }
            String message = cause.getMessage() == null ? "" : masked(cause.getMessage());
            message = message.replaceAll("(?:[a-z]\\w*[.])+\\w+Exception: ", "");
            message = message.replaceAll("[.]$", "");
            // Kafka reports a failed handshake with itself in the form for an invalid setting
            message = message.replaceFirst("^Invalid value (.*) for configuration (A client SSL.*)", "$2: $1");
            // their messages are only the name of a file, a method or a class
            if (message.isEmpty() || cause instanceof FileSystemException || cause instanceof Error
                    || cause instanceof ReflectiveOperationException) {
                message = (cause.getClass().getSimpleName() + " " + message).trim();
            }
            if (!String.join(": ", parts).contains(message)) {
                parts.add(message);
            }
        }
        return String.join(": ", parts);
    }

    private String masked(String text) {
        String result = oneLine(text);
        for (String secret : secrets) {
            String pattern = Pattern.quote(secret);
            if (secret.length() < DISTINCTIVE_CHARS) {
                pattern = "(?<![\\w./-])" + pattern + "(?![\\w/-]|[.]\\w)";
            }
            result = result.replaceAll("(?i)" + pattern, MASK);
        }
        return MISPLACED_SECRET.matcher(result).replaceAll("$1" + MASK);
    }

    private static String oneLine(String text) {
        return text.replaceAll("[\\s\\p{Cntrl}\\u0085\\u2028\\u2029]+", " ").trim();
    }
}
