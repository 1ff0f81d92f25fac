import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicIdPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Runs share consumers on threads and logs what each one does, for queues.py.
 *
 * <p>Arguments: BOOTSTRAP GROUP TOPIC THREADS WORK_MS EVENT_FILE. A record's value starts with what to do with it: accept, reject,
 * release, or retry (release its first delivery). Each event is one line, written before the step that it announces, so that it
 * survives kill -9. Times are those of the host's monotonic clock, in nanoseconds.
 *
 * <pre>
 * delivered ID TIME PARTITION OFFSET DELIVERY_COUNT WALL_CLOCK_MS ACQUIRED_AFTER
 * ACCEPT|RELEASE|REJECT ID TIME
 * confirmed ID TIME
 * </pre>
 */
public final class ShareWorkers {
    private static final int POLL_RECORDS = 10;

    private final String name;
    private final long workMillis;
    private final FileOutputStream events;
    private long polls;

    private ShareWorkers(String name, long workMillis, FileOutputStream events) {
        this.name = name;
        this.workMillis = workMillis;
        this.events = events;
    }

    public static void main(String[] arguments) throws IOException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        FileOutputStream events = new FileOutputStream(arguments[5], true);
        for (int index = 0; index < Integer.parseInt(arguments[3]); index++) {
            String name = ProcessHandle.current().pid() + "-" + index;
            Map<String, Object> options = Map.of(
                "bootstrap.servers", arguments[0], "group.id", arguments[1], "client.id", name, "max.poll.records", POLL_RECORDS,
                "share.acknowledgement.mode", "explicit", "share.acquire.mode", index % 2 == 0 ? "record_limit" : "batch_optimized",
                "request.timeout.ms", 8000, "default.api.timeout.ms", 10000, "enable.metrics.push", false);
            ShareWorkers worker = new ShareWorkers(name, Long.parseLong(arguments[4]), events);
            new Thread(() -> worker.run(options, arguments[2]), name).start();
        }
    }

    private void run(Map<String, Object> options, String topic) {
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            long acquiredAfter = System.nanoTime();
            while (true) {
                long start = System.nanoTime();
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofMillis(200));
                if (!records.isEmpty()) {
                    process(consumer, records, acquiredAfter);
                }
                // A poll that is not full has emptied the client's buffer.
                if (records.count() < POLL_RECORDS) {
                    acquiredAfter = start;
                }
            }
        } catch (InterruptedException interrupted) {
            throw new IllegalStateException(interrupted);
        }
    }

    private void process(KafkaShareConsumer<String, String> consumer, ConsumerRecords<String, String> records, long acquiredAfter)
            throws InterruptedException {
        polls++;
        for (ConsumerRecord<String, String> record : records) {
            log("delivered", record, record.partition(), record.offset(), record.deliveryCount().get(), System.currentTimeMillis(), acquiredAfter);
        }
        for (ConsumerRecord<String, String> record : records) {
            Thread.sleep(workMillis);
            AcknowledgeType type = switch (record.value().split(" ")[0]) {
                case "reject" -> AcknowledgeType.REJECT;
                case "release" -> AcknowledgeType.RELEASE;
                case "retry" -> record.deliveryCount().get() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
                default -> AcknowledgeType.ACCEPT;
            };
            log(type.name(), record);
            consumer.acknowledge(record, type);
        }
        Map<Integer, Optional<KafkaException>> results = new HashMap<>();
        for (Map.Entry<TopicIdPartition, Optional<KafkaException>> result : consumer.commitSync().entrySet()) {
            results.put(result.getKey().partition(), result.getValue());
            result.getValue().ifPresent(error -> System.err.println(name + ": " + result.getKey() + ": " + error));
        }
        for (ConsumerRecord<String, String> record : records) {
            if (Optional.empty().equals(results.get(record.partition()))) {
                log("confirmed", record);
            }
        }
    }

    private void log(String event, ConsumerRecord<String, String> record, Object... fields) {
        StringBuilder line = new StringBuilder(event).append(' ').append(name).append('/').append(polls).append('/');
        line.append(record.partition()).append('/').append(record.offset()).append(' ').append(System.nanoTime());
        for (Object field : fields) {
            line.append(' ').append(field);
        }
        try {
            events.write(line.append('\n').toString().getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
