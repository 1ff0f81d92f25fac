// The Java consumers of live_seeks.py, which describes their input and output. The argument is the bootstrap servers.

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.CooperativeStickyAssignor;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

public class SeekConsumers {
    public static void main(String[] arguments) {
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            String[] words = input.nextLine().split(" ");
            new Thread(() -> run(arguments[0], words[0], words[1], words[2])).start();
        }
        System.exit(0);
    }

    static void run(String bootstrap, String client, String mode, String name) {
        String group = client + "." + mode;
        Map<String, Object> options = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", group));
        if (mode.equals("manual")) options.put("enable.auto.commit", false);
        if (mode.equals("static")) options.put("group.instance.id", name);
        if (client.equals("java-cooperative")) options.put("partition.assignment.strategy", CooperativeStickyAssignor.class.getName());
        if (client.equals("java-848")) options.put("group.protocol", "consumer");
        Consumer<String, String> consumer = new KafkaConsumer<>(options, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(group));
        while (true) {
            try {
                if (poll(consumer, group) && mode.equals("manual")) consumer.commitSync();
            } catch (KafkaException | IllegalStateException | InterruptedException error) {
                System.out.println(group + " error " + error.toString().replace('\n', ' '));
            }
        }
    }

    /** Returns whether it has received records. */
    static boolean poll(Consumer<String, String> consumer, String group) throws InterruptedException {
        var records = consumer.poll(Duration.ofSeconds(1));
        for (var partition : records.partitions()) {
            for (var record : records.records(partition)) {
                boolean fails = record.value().equals("poison");
                System.out.println(group + (fails ? " failed " : " done ") + record.partition() + " " + record.offset());
                Thread.sleep(fails ? 300 : 1000 * Long.parseLong(record.value()));
                if (fails) {
                    consumer.seek(partition, record.offset());
                    break;
                }
            }
        }
        return !records.isEmpty();
    }
}
