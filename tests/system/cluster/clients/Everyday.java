import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * What applications do every day, with Java's clients and 1 KiB records of JSON. `everyday` writes one line for each run:
 * WORKLOAD SECONDS REPLICAS PID,... DEVICE_COUNTERS OPTION=VALUE,... [TOPIC_OPTION=VALUE]
 * This program responds with the fields of a Result.
 */
public class Everyday {
    record Broker(short replicas, String[] pids, Path deviceCounters, String options, Map<String, String> topicOptions) {}
    record Result(double rate, double p50, double p99, double cpu, double diskWrites, double diskBytes) {}
    interface Step { void run(long n) throws Exception; }

    static final byte[][] VALUES = new byte[4096][];
    static final int BACKLOG = 200_000;
    static int seconds;
    final Broker broker;
    final String topic = "everyday" + System.nanoTime();
    final List<Long> waits = Collections.synchronizedList(new ArrayList<>());
    final Admin admin;
    double[] before;

    Everyday(Broker broker) {
        this.broker = broker;
        admin = Admin.create(options());
    }

    Map<String, Object> options(String... pairs) {
        Map<String, Object> options = new HashMap<>();
        for (String pair : (broker.options + "," + String.join(",", pairs)).split(","))
            if (!pair.isEmpty()) options.put(pair.split("=", 2)[0], pair.split("=", 2)[1]);
        return options;
    }

    KafkaProducer<byte[], byte[]> producer(String... pairs) { return new KafkaProducer<>(options(pairs), new ByteArraySerializer(), new ByteArraySerializer()); }

    void create(int partitions) throws Exception {
        admin.createTopics(List.of(new NewTopic(topic, partitions, broker.replicas).configs(broker.topicOptions))).all().get();
        try (var producer = producer()) {
            List<Future<?>> sent = new ArrayList<>();
            for (int p = 0; p < partitions; p++) sent.add(producer.send(new ProducerRecord<>(topic, p, null, VALUES[0])));
            for (var future : sent) future.get();
        }
    }

    void fill() {
        try (var producer = producer()) {
            for (int n = 0; n < BACKLOG; n++) producer.send(new ProducerRecord<>(topic, VALUES[0]));
        }
    }

    void configureGroup(String name, String value) throws Exception {
        var change = new AlterConfigOp(new ConfigEntry(name, value), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, topic), List.of(change))).all().get();
    }

    double[] counters() throws Exception {
        long ticks = 0;
        for (String pid : broker.pids) {
            String[] process = Files.readString(Path.of("/proc", pid, "stat")).replaceAll(".*\\) ", "").split(" ");
            ticks += Long.parseLong(process[11]) + Long.parseLong(process[12]);
        }
        String[] disk = Files.readString(broker.deviceCounters).trim().split(" +");
        return new double[] {System.nanoTime() / 1e9, ticks / 100.0, Long.parseLong(disk[4]), Long.parseLong(disk[6]) * 512.0};
    }

    boolean running() { return System.nanoTime() / 1e9 - before[0] < seconds; }

    Result finish(long count) throws Exception {
        double[] after = counters();
        double took = after[0] - before[0];
        if (waits.isEmpty()) waits.add((long) (took * 1e9));
        Collections.sort(waits);
        return new Result(count / took, waits.get(waits.size() / 2) / 1e6, waits.get(waits.size() * 99 / 100) / 1e6,
            (after[1] - before[1]) / count * 1e6, (after[2] - before[2]) / took, (after[3] - before[3]) / took / 1e6);
    }

    Result oneAtATime(Step step) throws Exception {
        step.run(0);
        before = counters();
        while (running()) {
            long start = System.nanoTime();
            step.run(waits.size());
            waits.add(System.nanoTime() - start);
        }
        return finish(waits.size());
    }

    /** Sends 1 KiB records at a rate, or at full speed if it is 0. More than six partitions get keys. */
    Result stream(int partitions, int rate, String... pairs) throws Exception {
        create(partitions);
        try (var producer = producer(pairs)) {
            producer.send(new ProducerRecord<>(topic, VALUES[0])).get();
            AtomicLong failed = new AtomicLong();
            before = counters();
            long start = System.nanoTime(), sent = 0;
            for (; running(); sent++) {
                long due = rate == 0 ? System.nanoTime() : start + sent * 1_000_000_000L / rate;
                while (due - System.nanoTime() > 500_000) Thread.sleep(1);
                long at = Math.min(due, System.nanoTime());
                boolean sampled = sent % 7 == 0;
                producer.send(new ProducerRecord<>(topic, partitions > 6 ? Long.toString(sent).getBytes() : null, VALUES[(int) (sent % VALUES.length)]), (metadata, error) -> {
                    if (error != null) failed.incrementAndGet();
                    else if (sampled) waits.add(System.nanoTime() - at);
                });
            }
            producer.flush();
            if (failed.get() > 0) throw new IllegalStateException(failed + " records failed");
            return finish(sent);
        }
    }

    /** Default producers with keys, each on a thread of its own and at full speed. */
    Result fleet(int partitions, int count) throws Exception {
        create(partitions);
        List<KafkaProducer<byte[], byte[]>> producers = new ArrayList<>();
        for (int n = 0; n < count; n++) producers.add(producer());
        for (var producer : producers) producer.send(new ProducerRecord<>(topic, VALUES[0])).get();
        AtomicLong acknowledged = new AtomicLong();
        List<FutureTask<Long>> threads = new ArrayList<>();
        before = counters();
        for (var producer : producers) threads.add(new FutureTask<>(() -> {
            long sent = 0;
            for (; running(); sent++) {
                long at = sent % 7 == 0 ? System.nanoTime() : 0;
                producer.send(new ProducerRecord<>(topic, Long.toString(sent).getBytes(), VALUES[(int) (sent % VALUES.length)]), (metadata, error) -> {
                    if (error == null) acknowledged.incrementAndGet();
                    if (at != 0) waits.add(System.nanoTime() - at);
                });
            }
            producer.close();
            return sent;
        }));
        threads.forEach(thread -> new Thread(thread).start());
        long sent = 0;
        for (var thread : threads) sent += thread.get();
        if (acknowledged.get() != sent) throw new IllegalStateException((sent - acknowledged.get()) + " records failed");
        return finish(sent);
    }

    /** One consumer that commits without waiting, with up to 100 commits in flight. */
    Result asynchronousCommits() throws Exception {
        create(1);
        var partition = new TopicPartition(topic, 0);
        try (var consumer = new KafkaConsumer<>(options("group.id=" + topic, "enable.auto.commit=false"), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.commitSync(Map.of(partition, new OffsetAndMetadata(1)));
            before = counters();
            for (long sent = 0; running() || waits.size() < sent; ) {
                if (!running() || sent - waits.size() >= 100) {
                    consumer.poll(Duration.ofMillis(1));
                    continue;
                }
                long at = System.nanoTime();
                consumer.commitAsync(Map.of(partition, new OffsetAndMetadata(++sent)), (offsets, error) -> {
                    if (error != null) throw new IllegalStateException(error);
                    waits.add(System.nanoTime() - at);
                });
            }
            return finish(waits.size());
        }
    }

    Result run(String workload) throws Exception {
        String[] word = workload.split("-");
        var first = new TopicPartition(topic, 0);
        switch (word[0]) {
            case "full", "tls": return stream(Integer.parseInt(word[1]), 0);
            case "batch": return stream(Integer.parseInt(word[1]), 0, "batch.size=" + 1024 * Integer.parseInt(word[2]));
            case "fleet": return fleet(Integer.parseInt(word[1]), Integer.parseInt(word[2]));
            case "async": return asynchronousCommits();
            case "steady": return stream(Integer.parseInt(word[1]), Integer.parseInt(word[2]));
            case "lz4", "zstd", "gzip", "snappy": return stream(6, 0, "compression.type=" + word[0]);
            case "consume":
                create(6);
                fill();
                try (var consumer = new KafkaConsumer<>(options(), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                    consumer.assign(consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList());
                    before = counters();
                    long count = 0;
                    while (running()) {
                        consumer.seekToBeginning(consumer.assignment());
                        for (long end = count + BACKLOG * 3 / 4; count < end; ) count += consumer.poll(Duration.ofMillis(100)).count();
                    }
                    return finish(count);
                }
            case "send":
                create(6);
                try (var producer = producer("linger.ms=0")) { return oneAtATime(n -> producer.send(new ProducerRecord<>(topic, VALUES[0])).get()); }
            case "beside": {
                var bulk = new FutureTask<>(() -> measure(broker, "batch-6-256"));
                new Thread(bulk).start();
                Result result = run("send");
                bulk.get();
                return result;
            }
            case "commit":
                create(1);
                try (var consumer = new KafkaConsumer<>(options("group.id=" + topic), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                    return oneAtATime(n -> consumer.commitSync(Map.of(first, new OffsetAndMetadata(n))));
                }
            case "transaction":
                create(6);
                try (var producer = producer("transactional.id=" + topic, "linger.ms=0");
                     var consumer = new KafkaConsumer<>(options("group.id=" + topic), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                    producer.initTransactions();
                    return oneAtATime(n -> {
                        producer.beginTransaction();
                        for (int p = 0; p < 6; p++) producer.send(new ProducerRecord<>(topic, p, null, VALUES[p]));
                        producer.sendOffsetsToTransaction(Map.of(first, new OffsetAndMetadata(n)), consumer.groupMetadata());
                        producer.commitTransaction();
                    });
                }
            case "queue":
                create(6);
                configureGroup("share.auto.offset.reset", "earliest");
                if (workload.equals("queue-work")) configureGroup("share.work.queue.enable", "true");
                fill();
                try (var consumer = new KafkaShareConsumer<>(options("group.id=" + topic), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                    consumer.subscribe(List.of(topic));
                    if (consumer.poll(Duration.ofSeconds(30)).isEmpty()) throw new IllegalStateException("no record came");
                    before = counters();
                    long count = 0;
                    while (count < BACKLOG * 0.95 && running()) count += consumer.poll(Duration.ofMillis(100)).count();
                    return finish(count);
                }
            default: throw new IllegalArgumentException(workload);
        }
    }

    static Result measure(Broker broker, String workload) throws Exception {
        var run = new Everyday(broker);
        try (Admin admin = run.admin) {
            Result result = run.run(workload);
            admin.deleteTopics(List.of(run.topic)).all().get();
            return result;
        }
    }

    public static void main(String[] a) throws Exception {
        Random random = new Random(1);
        Arrays.setAll(VALUES, n -> {
            var text = new StringBuilder();
            while (text.length() < 1024) text.append("{\"order\":" + random.nextInt() + ",\"status\":\"shipped\",\"cents\":" + random.nextInt(9999) + "},");
            return text.substring(0, 1024).getBytes();
        });
        System.out.println("ready");
        for (var lines = new Scanner(System.in); lines.hasNextLine(); ) {
            String[] field = lines.nextLine().split(" ");
            seconds = Integer.parseInt(field[1]);
            Map<String, String> topicOptions = field.length > 6 ? Map.of(field[6].split("=")[0], field[6].split("=")[1]) : Map.of();
            Result r = measure(new Broker(Short.parseShort(field[2]), field[3].split(","), Path.of(field[4]), field[5], topicOptions), field[0]);
            System.out.printf("%f %f %f %f %f %f%n", r.rate, r.p50, r.p99, r.cpu, r.diskWrites, r.diskBytes);
        }
    }
}
