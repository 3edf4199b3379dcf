import java.util.Map;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes a snappy record and a zstd record to each partition, and prints the codec of each write
 * that fails. The arguments are the bootstrap servers and the topic.
 */
public class CompressedWrites {
    public static void main(String[] arguments) throws InterruptedException {
        String topic = arguments[1];
        for (String codec : new String[] {"snappy", "zstd"}) {
            Map<String, Object> settings = Map.of("bootstrap.servers", arguments[0], "compression.type", codec);
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                for (var partition : producer.partitionsFor(topic)) {
                    try {
                        producer.send(new ProducerRecord<>(topic, partition.partition(), "key", "value")).get();
                    } catch (ExecutionException error) {
                        System.out.println(codec);
                    }
                }
            }
        }
    }
}
