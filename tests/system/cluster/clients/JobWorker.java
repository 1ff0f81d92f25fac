import java.time.Duration;
import java.util.List;
import java.util.Map;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A worker with default options, for work_queues.py. Arguments: BOOTSTRAP QUEUE. */
public final class JobWorker {
    private JobWorker() {}

    public static void main(String[] arguments) throws InterruptedException {
        Map<String, Object> options = Map.of("bootstrap.servers", arguments[0], "group.id", arguments[1]);
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(arguments[1]));
            while (true) {
                for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofSeconds(1))) {
                    String[] job = record.value().split(" ");
                    System.out.println("start " + job[0]);
                    Thread.sleep(Math.round(Double.parseDouble(job[1]) * 1000));
                    System.out.println("done " + job[0]);
                }
            }
        }
    }
}
