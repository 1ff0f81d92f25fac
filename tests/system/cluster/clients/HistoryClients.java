import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;

import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The Java clients of history.py. They print the events that history_checks.py describes.
 *
 * <p>Arguments: BOOTSTRAP SEED. The first line of the standard input stops the writers, and its end stops the process.
 */
public final class HistoryClients {
    private static final int PARTITIONS = 3;
    private static final int TRANSACTION_TIMEOUT_MS = 15_000;
    private static final Duration POLL = Duration.ofMillis(200);
    private static String bootstrap;
    private static volatile boolean writing = true;

    private interface Work {
        void run(String name, Random random) throws Exception;
    }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        long seed = Long.parseLong(arguments[1]);
        List<Thread> writers = new ArrayList<>(List.of(spawn("java-plain", seed, HistoryClients::writePlain)));
        for (int index = 0; index < 4; index++) {
            writers.add(spawn("java-txn" + index, seed, HistoryClients::writeTransactions));
        }
        spawn("java-copier", seed, HistoryClients::copy);
        spawn("java-rack2", seed, HistoryClients::readInRack);
        spawn("java-share0", seed, HistoryClients::share);
        spawn("java-share1", seed, HistoryClients::share);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        input.readLine();
        writing = false;
        for (Thread writer : writers) {
            writer.join();
        }
        event("finished", "java");
        input.readLine();
        Runtime.getRuntime().halt(0);
    }

    private static Thread spawn(String name, long seed, Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run(name, new Random(seed + name.hashCode()));
            } catch (Exception error) {
                event("failed", name, error);
            }
        }, name);
        thread.start();
        return thread;
    }

    private static synchronized void event(Object... fields) {
        StringBuilder line = new StringBuilder();
        for (Object field : fields) {
            line.append(field == null ? "-" : field.toString().replace('\n', ' ')).append('\t');
        }
        System.out.println(line.toString().strip());
    }

    private static Map<String, Object> options(String name, Map<String, Object> more) {
        Map<String, Object> options = new HashMap<>(Map.of(
            "bootstrap.servers", bootstrap, "client.id", name, "request.timeout.ms", 4000, "metadata.max.age.ms", 5000,
            "socket.connection.setup.timeout.ms", 2000, "enable.metrics.push", false));
        options.putAll(more);
        return options;
    }

    private static KafkaProducer<String, String> producer(String name, Map<String, Object> more) {
        return new KafkaProducer<>(options(name, more), new StringSerializer(), new StringSerializer());
    }

    private static KafkaProducer<String, String> transactional(String name) {
        return producer(name, Map.of("transactional.id", name, "transaction.timeout.ms", TRANSACTION_TIMEOUT_MS,
            "max.block.ms", 12_000, "delivery.timeout.ms", 12_000));
    }

    private static KafkaConsumer<String, String> consumer(String name, Map<String, Object> more) {
        Map<String, Object> options = options(name, more);
        options.putAll(Map.of("isolation.level", "read_committed", "enable.auto.commit", false));
        return new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer());
    }

    private static void writePlain(String name, Random random) throws InterruptedException {
        try (KafkaProducer<String, String> producer = producer(name, Map.of("delivery.timeout.ms", Integer.MAX_VALUE, "max.block.ms", 600_000))) {
            for (long number = 0; writing; number++) {
                String value = name + ":" + number;
                producer.send(new ProducerRecord<>("plain", random.nextInt(PARTITIONS), null, value), (stored, error) -> {
                    if (error == null) {
                        event("acknowledged", "plain", stored.partition(), stored.hasOffset() ? stored.offset() : null, value, stored.timestamp());
                    } else {
                        event("failed", name, error);
                    }
                });
                Thread.sleep(random.nextInt(30));
            }
        }
    }

    /** Keeps its producer after an abort, because transactions of version 2 must reject its delayed requests. */
    private static void writeTransactions(String name, Random random) throws InterruptedException {
        long number = 0;
        while (writing) {
            KafkaProducer<String, String> producer = transactional(name);
            try {
                producer.initTransactions();
                while (writing && transact(producer, name, name + ":" + number++, random)) {
                    Thread.sleep(random.nextInt(150));
                }
            } catch (KafkaException | IllegalStateException error) {
                event("counted", "Java transactions ended by " + error.getClass().getSimpleName());
            } finally {
                producer.close(Duration.ZERO);
            }
        }
    }

    /** Returns false if it has abandoned the transaction. */
    private static boolean transact(KafkaProducer<String, String> producer, String name, String label, Random random)
        throws InterruptedException {
        producer.beginTransaction();
        int key = random.nextInt(9);
        String state = random.nextInt(3) == 0 ? null : label;
        event("update", label, name + "-" + key, state);
        producer.send(new ProducerRecord<>("table", key % PARTITIONS, name + "-" + key, state));
        for (int index = 0; index < 3; index++) {
            event("write", label, label + ":" + index);
            producer.send(new ProducerRecord<>("txn", random.nextInt(PARTITIONS), null, label + ":" + index));
        }
        producer.flush();
        int choice = random.nextInt(200);
        if (choice < 5) {
            return false;
        } else if (choice < 40) {
            producer.abortTransaction();
            return true;
        } else if (choice == 40) {
            Thread.sleep(TRANSACTION_TIMEOUT_MS + 4000);
        }
        event("outcome", label, "unknown");
        producer.commitTransaction();
        event("outcome", label, "committed");
        return true;
    }

    /** Copies `txn` to `copy` exactly once, and starts again from the committed offsets after any error. */
    private static void copy(String name, Random random) {
        while (true) {
            KafkaProducer<String, String> producer = transactional(name);
            Map<String, Object> group = Map.of("group.id", name, "group.instance.id", name, "auto.offset.reset", "earliest");
            try (KafkaConsumer<String, String> consumer = consumer(name, group)) {
                producer.initTransactions();
                consumer.subscribe(List.of("txn"));
                while (true) {
                    ConsumerRecords<String, String> records = consumer.poll(POLL);
                    if (records.isEmpty()) {
                        continue;
                    }
                    producer.beginTransaction();
                    records.forEach(record -> producer.send(new ProducerRecord<>("copy", record.partition(), null, record.value())));
                    producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata());
                    if (writing && random.nextInt(100) == 0) {
                        break;
                    }
                    producer.commitTransaction();
                }
            } catch (KafkaException | IllegalStateException error) {
                event("counted", "Java copies ended by " + error.getClass().getSimpleName());
            } finally {
                producer.close(Duration.ZERO);
            }
        }
    }

    private static void readInRack(String name, Random random) {
        try (KafkaConsumer<String, String> consumer = consumer(name, Map.of("client.rack", "rack2", "auto.offset.reset", "none"))) {
            List<TopicPartition> partitions = new ArrayList<>();
            for (String topic : List.of("plain", "txn", "copy")) {
                for (int index = 0; index < PARTITIONS; index++) {
                    partitions.add(new TopicPartition(topic, index));
                }
            }
            consumer.assign(partitions);
            partitions.forEach(partition -> consumer.seek(partition, 0));
            while (true) {
                consumer.poll(POLL).forEach(record -> report("read", name, record));
            }
        }
    }

    private static void share(String name, Random random) {
        Map<String, Object> options = options(name, Map.of("group.id", "queue"));
        try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(options, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("plain", "txn"));
            while (true) {
                try {
                    consumer.poll(POLL).forEach(record -> report("delivered", "share group", record));
                } catch (KafkaException error) {
                    event("counted", "Java share polls ended by " + error.getClass().getSimpleName());
                }
            }
        }
    }

    private static void report(String kind, String reader, ConsumerRecord<String, String> record) {
        event(kind, reader, record.topic(), record.partition(), record.offset(), record.value());
    }
}
