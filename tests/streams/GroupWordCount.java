import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Callable;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.KeyQueryMetadata;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;

/**
 * Two instances of an exactly-once word count with group.protocol=streams. Argument: HOST:PORT.
 *
 * <p>At some steps it prints `step NAME` and waits for a line of input, so that the script `groups` can act on the broker.
 */
public final class GroupWordCount {
    private static final String GROUP = "word-count";
    private static final String POISON = "poison";
    private static final BufferedReader SCRIPT = new BufferedReader(new InputStreamReader(System.in));

    private final String broker;
    private final Admin admin;
    private final KafkaProducer<String, String> producer;
    private final KafkaConsumer<String, Long> output;
    private final Map<String, Long> written = new HashMap<>();
    private final Map<String, Long> counted = new HashMap<>();

    private GroupWordCount(String broker) {
        this.broker = broker;
        admin = Admin.create(Map.of("bootstrap.servers", broker));
        producer = new KafkaProducer<>(Map.of("bootstrap.servers", broker), new StringSerializer(), new StringSerializer());
        output = new KafkaConsumer<>(Map.of("bootstrap.servers", broker, "isolation.level", "read_committed", "auto.offset.reset", "earliest"),
            new StringDeserializer(), new LongDeserializer());
    }

    public static void main(String[] arguments) {
        try {
            new GroupWordCount(arguments[0]).run();
        } catch (Exception | AssertionError error) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
        Runtime.getRuntime().halt(0);
    }

    private void run() throws Exception {
        admin.createTopics(List.of(new NewTopic("lines", 4, (short) 1), new NewTopic("counts", 1, (short) 1))).all().get();
        AlterConfigOp standby = new AlterConfigOp(new ConfigEntry("streams.num.standby.replicas", "1"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, GROUP), List.of(standby))).all().get();
        output.assign(List.of(new TopicPartition("counts", 0)));
        KafkaStreams first = start(1);
        write(500);
        awaitCounts();
        KafkaStreams second = start(2);
        write(500);
        awaitShared(first, second);
        awaitCounts();
        until("both instances route a key to the same active and standby hosts", () -> {
            KeyQueryMetadata route = first.queryMetadataForKey("store", "w0", new StringSerializer());
            return route.standbyHosts().size() == 1 && !route.standbyHosts().contains(route.activeHost())
                && route.equals(second.queryMetadataForKey("store", "w0", new StringSerializer()));
        });
        step("stable");

        write(2000);
        step("busy");
        write(500);
        awaitCounts();

        check(first.close(Duration.ofSeconds(60)), "the first instance does not close");
        write(500);
        awaitCounts();

        KafkaStreams third = start(3);
        awaitShared(second, third);
        producer.send(new ProducerRecord<>("lines", POISON)).get();
        until("one failure stops both instances", () -> second.state() == KafkaStreams.State.ERROR && third.state() == KafkaStreams.State.ERROR);
        until("the group is empty", () -> state() == GroupState.EMPTY);
        System.out.println("counted " + counted.values().stream().mapToLong(Long::longValue).sum() + " words, each once");
        step("stopped");
    }

    private KafkaStreams start(int instance) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.<String, String>stream("lines").flatMapValues(GroupWordCount::words).groupBy((key, word) -> word, Grouped.as("words"))
            .count(Materialized.as("store")).toStream().to("counts", Produced.with(Serdes.String(), Serdes.Long()));
        Properties config = new Properties();
        config.putAll(Map.of("bootstrap.servers", broker, "application.id", GROUP, "group.protocol", "streams",
            "processing.guarantee", "exactly_once_v2", "statestore.cache.max.bytes", "0", "state.dir", "state-" + instance,
            // Only advertised; nothing connects to it.
            "application.server", "127.0.0.1:" + instance,
            "default.key.serde", Serdes.StringSerde.class.getName(), "default.value.serde", Serdes.StringSerde.class.getName()));
        KafkaStreams streams = new KafkaStreams(builder.build(), config);
        streams.setUncaughtExceptionHandler(error -> {
            System.err.println("instance " + instance + " failed: " + error);
            return StreamThreadExceptionResponse.SHUTDOWN_APPLICATION;
        });
        streams.start();
        return streams;
    }

    private static List<String> words(String line) {
        if (line.equals(POISON)) {
            throw new IllegalArgumentException(POISON);
        }
        return List.of(line.split(" "));
    }

    private void write(int lines) {
        for (int line = 0; line < lines; line++) {
            List<String> words = List.of("w" + line % 7, "w" + line % 31);
            words.forEach(word -> written.merge(word, 1L, Long::sum));
            producer.send(new ProducerRecord<>("lines", line % 4, null, String.join(" ", words)));
        }
        producer.flush();
    }

    /** Without a cache, the output for each word must be 1, 2, 3 and so on. */
    private void awaitCounts() throws Exception {
        until("all words are counted", () -> {
            for (ConsumerRecord<String, Long> record : output.poll(Duration.ofMillis(100))) {
                long expected = counted.merge(record.key(), 1L, Long::sum);
                check(record.value() == expected, record.key() + " has count " + record.value() + " instead of " + expected);
            }
            return counted.equals(written);
        });
    }

    private void awaitShared(KafkaStreams one, KafkaStreams other) throws Exception {
        until("each instance has 4 active tasks and 2 standbys", () -> hasHalf(one) && hasHalf(other) && state() == GroupState.STABLE);
    }

    private static boolean hasHalf(KafkaStreams streams) {
        return streams.state() == KafkaStreams.State.RUNNING
            && streams.metadataForLocalThreads().stream().anyMatch(it -> it.activeTasks().size() == 4 && it.standbyTasks().size() == 2);
    }

    private GroupState state() throws Exception {
        return admin.describeStreamsGroups(List.of(GROUP)).all().get().get(GROUP).groupState();
    }

    private static void step(String name) throws Exception {
        System.out.println("step " + name);
        check(SCRIPT.readLine() != null, "the script has ended");
    }

    private static void until(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + Duration.ofSeconds(150).toNanos();
        while (!condition.call()) {
            check(System.nanoTime() < deadline, "timed out waiting until " + what);
            Thread.sleep(100);
        }
    }

    private static void check(boolean condition, String failure) {
        if (!condition) {
            throw new AssertionError(failure);
        }
    }
}
