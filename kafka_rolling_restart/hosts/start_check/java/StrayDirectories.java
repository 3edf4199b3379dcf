import java.io.File;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.file.DirectoryIteratorException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;

/** Finds directories in log.dirs that are not named like a partition. A broker does not start with one. */
final class StrayDirectories {
    private static final int MAX_LISTED = 10;
    private static final String[] LOG_CLASSES = {
        "org.apache.kafka.storage.internals.log.UnifiedLog", "kafka.log.UnifiedLog", "kafka.log.Log"
    };

    private StrayDirectories() {}

    static void report(List<String> logDirectories, Node node, Response response) {
        Method parser = findParser();
        Set<String> paths = new TreeSet<>();
        for (String logDirectory : logDirectories) {
            Path location = node.locate(logDirectory);
            if (parser == null || location == null) {
                continue;
            }
            try (DirectoryStream<Path> entries = Files.newDirectoryStream(location)) {
                for (Path entry : entries) {
                    if (isRejected(parser, entry.toFile()) && Files.isDirectory(entry)) {
                        paths.add(new File(logDirectory, entry.getFileName().toString()).getPath());
                    }
                }
            } catch (IOException | DirectoryIteratorException unreadable) {
                continue; // a missing log directory is judged by the caller
            }
        }
        paths.stream().limit(MAX_LISTED)
                .forEach(path -> response.sayReason("stray_dir", path.replaceAll("[^ -~]", "?")));
        if (paths.size() > MAX_LISTED) {
            response.say("stray_dir", "and", paths.size() - MAX_LISTED, "more");
        }
    }

    /** Return Kafka's parser of directory names, or null if this version has it elsewhere. */
    private static Method findParser() {
        for (String className : LOG_CLASSES) {
            try {
                return Class.forName(className).getMethod("parseTopicPartitionName", File.class);
            } catch (ReflectiveOperationException | LinkageError otherVersion) {
                continue;
            }
        }
        return null;
    }

    private static boolean isRejected(Method parser, File entry) {
        if (entry.getName().equals("remote-log-index-cache")) { // the only name that LogManager skips
            return false;
        }
        try {
            parser.invoke(null, entry);
            return false;
        } catch (ReflectiveOperationException thrown) {
            return Reflection.isRejection(thrown);
        }
    }
}
