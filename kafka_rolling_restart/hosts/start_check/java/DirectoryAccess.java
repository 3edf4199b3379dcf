import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/** Finds directories that the node's user cannot use, such as a log directory that root has formatted. */
final class DirectoryAccess {
    private DirectoryAccess() {}

    static void report(Path directory, Node node, Response response) throws IOException {
        if (!node.has("same_groups") || !directory.isAbsolute()) {
            return;
        }
        Path existing = nearestExisting(directory);
        String key = existing.equals(directory) ? judgeExisting(directory) : judgeMissing(existing);
        if (!key.isEmpty() && node.findsTheSame(directory, existing)) {
            response.sayReason(key, directory.toString());
        }
    }

    /** Return whether the node's user can neither write to a directory, nor create it. */
    static boolean isClosed(Path directory, Node node) throws IOException {
        if (!node.has("same_groups") || !directory.isAbsolute()) {
            return false;
        }
        Path existing = nearestExisting(directory);
        return !Files.isWritable(existing) && node.findsTheSame(directory, existing);
    }

    private static Path nearestExisting(Path directory) {
        Path existing = directory;
        while (!Files.exists(existing)) {
            existing = existing.getParent();
        }
        return existing;
    }

    /** Kafka replaces meta.properties instead of writing to it, but opens .lock for writing. */
    private static String judgeExisting(Path directory) {
        Path meta = directory.resolve("meta.properties");
        Path lock = directory.resolve(".lock");
        boolean isUsable = Files.isReadable(directory) && Files.isWritable(directory)
                && (Files.notExists(meta) || Files.isReadable(meta))
                && (Files.notExists(lock) || Files.isWritable(lock));
        return isUsable ? "" : "unwritable_dir";
    }

    /** Kafka creates a missing directory below its nearest ancestor. */
    private static String judgeMissing(Path ancestor) {
        if (!Files.isExecutable(ancestor)) {
            return "unreachable_dir";
        }
        return Files.isWritable(ancestor) ? "" : "uncreatable_dir";
    }
}
