import java.io.FileReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Six applications in one JVM, each with its own client and mostly Kafka's default settings.
 * The first argument is a properties file that says how to connect, and the others name the
 * applications to run.
 */
public class MixedTraffic {
    interface Application {
        void run() throws Exception;
    }

    static final Properties CONNECTION = new Properties();
    static final Map<String, Boolean> WORKING = new ConcurrentHashMap<>();
    // With this size, the sticky partitioner stays on one partition for about 30 records.
    static final String VALUE = "x".repeat(500);

    public static void main(String[] arguments) throws Exception {
        try (var file = new FileReader(arguments[0])) {
            CONNECTION.load(file);
        }
        Map<String, Application> applications = new HashMap<>();
        applications.put("orders", () -> produce("orders", true, 100));
        applications.put("clicks", () -> produce("clicks", true, 20));
        applications.put("logs", () -> produce("logs", false, 1000));
        applications.put("payments", () -> produceInTransactions("payments"));
        applications.put("billing", () -> consume("billing", List.of("orders", "payments"), 5_000));
        applications.put("archive", () -> consume("archive", List.of("orders", "logs"), 60_000));
        for (String name : List.of(arguments).subList(1, arguments.length)) {
            keepRunning(name, applications.get(name));
        }
    }

    /** Run an application, and start it again when it fails, as a service manager would. */
    static void keepRunning(String name, Application application) {
        new Thread(() -> {
            while (true) {
                try {
                    application.run();
                } catch (Exception error) {
                    System.out.println(name + " failed: " + error);
                    sleep(1000);
                }
            }
        }, name).start();
    }

    static void produce(String topic, boolean hasKeys, long pauseMs) {
        try (var producer = producer(Map.of("client.id", topic))) {
            for (long number = 0; ; number++) {
                String key = hasKeys ? Long.toString(number) : null;
                producer.send(new ProducerRecord<>(topic, key, VALUE), (metadata, error) -> {
                    if (error == null) {
                        reportWorking(topic);
                    }
                });
                sleep(pauseMs);
            }
        }
    }

    static void produceInTransactions(String topic) {
        var producer = producer(Map.of("client.id", topic, "transactional.id", topic));
        try {
            producer.initTransactions();
            for (long number = 0; ; number++) {
                producer.beginTransaction();
                for (int part = 0; part < 4; part++) {
                    producer.send(new ProducerRecord<>(topic, number + "-" + part, VALUE));
                }
                producer.commitTransaction();
                reportWorking(topic);
                sleep(700);
            }
        } finally {
            producer.close(Duration.ZERO);  // close() waits for an open transaction without limit
        }
    }

    static void consume(String group, List<String> topics, int commitIntervalMs) {
        Properties settings = connectionWith(Map.of(
            "group.id", group,
            "auto.commit.interval.ms", Integer.toString(commitIntervalMs),
            "isolation.level", "read_committed"));
        var text = new StringDeserializer();
        try (var consumer = new KafkaConsumer<>(settings, text, text)) {
            consumer.subscribe(topics);
            while (true) {
                if (!consumer.poll(Duration.ofSeconds(1)).isEmpty()) {
                    reportWorking(group);
                }
                sleep(300);  // fewer fetches leave more CPU for the brokers
            }
        }
    }

    static KafkaProducer<String, String> producer(Map<String, String> settings) {
        var text = new StringSerializer();
        return new KafkaProducer<>(connectionWith(settings), text, text);
    }

    static Properties connectionWith(Map<String, String> settings) {
        Properties all = new Properties();
        all.putAll(CONNECTION);
        all.putAll(settings);
        return all;
    }

    static void reportWorking(String name) {
        if (WORKING.put(name, true) == null) {
            System.out.println(name + " is working");
        }
    }

    static void sleep(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
