import java.io.FileReader;
import java.time.Duration;
import java.util.List;
import java.util.Properties;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** `Application ADDRESS OPTIONS TOPIC` produces until its input ends, and consumes until it has read all that it has produced. */
public class Application {
    static final Set<String> unread = ConcurrentHashMap.newKeySet();
    static volatile boolean finishing;

    public static void main(String[] arguments) throws Exception {
        var options = new Properties();
        options.load(new FileReader(arguments[1]));
        options.put("bootstrap.servers", arguments[0]);
        options.put("group.id", arguments[2] + "-readers");
        options.put("auto.offset.reset", "earliest");
        options.put("session.timeout.ms", "10000");
        var producer = new Thread(() -> produce(options, arguments[2]));
        producer.start();
        new Thread(Application::awaitEndOfInput).start();
        try (var consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[2]));
            while (producer.isAlive() || !unread.isEmpty()) {
                for (var record : consumer.poll(Duration.ofMillis(200))) {
                    unread.remove(record.value());
                    System.out.println("consumed " + record.value());
                }
            }
        } catch (RuntimeException error) {
            System.out.println("failed " + error);
        }
        System.out.println("finished " + arguments[2]);
    }

    static void awaitEndOfInput() {
        try {
            System.in.readAllBytes();
        } catch (java.io.IOException error) {
            System.out.println("failed " + error);
        }
        finishing = true;
    }

    static void produce(Properties options, String topic) {
        try (var producer = new KafkaProducer<>(options, new StringSerializer(), new StringSerializer())) {
            while (!finishing) {
                var value = UUID.randomUUID().toString();
                unread.add(value);
                producer.send(new ProducerRecord<>(topic, value, value),
                    (sent, error) -> System.out.println(error == null ? "acknowledged " + value : "failed " + error));
                Thread.sleep(50);
            }
        } catch (InterruptedException | RuntimeException error) {
            System.out.println("failed " + error);
        }
    }
}
