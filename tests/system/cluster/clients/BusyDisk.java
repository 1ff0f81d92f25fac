import java.io.*;
import java.util.*;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The default Java producer of `busy-disk`. It has the verbs `steady` and `flood` of busy_disk_clients.py. */
public class BusyDisk {
    static final byte[] VALUE = new byte[10_000];
    static final AtomicReference<Exception> failure = new AtomicReference<>();
    static KafkaProducer<byte[], byte[]> producer;

    static String steady(String topic, int seconds, int rate) {
        long[] waits = new long[seconds * rate];
        long began = System.nanoTime();
        for (int n = 0; n < waits.length; n++) {
            LockSupport.parkNanos(began + n * 1_000_000_000L / rate - System.nanoTime());
            int number = n;
            long sent = System.nanoTime();
            producer.send(new ProducerRecord<>(topic, VALUE), (metadata, error) -> {
                failure.compareAndSet(null, error);
                waits[number] = System.nanoTime() - sent;
            });
        }
        producer.flush();
        Arrays.sort(waits);
        return waits[waits.length / 2] / 1e6 + " " + waits[waits.length * 99 / 100] / 1e6 + " " + waits[waits.length - 1] / 1e6;
    }

    static String flood(String topic, int seconds, long records) {
        long began = System.nanoTime();
        long sent = 0;
        for (; sent < records && System.nanoTime() - began < seconds * 1e9; sent++)
            producer.send(new ProducerRecord<>(topic, Long.toString(sent).getBytes(), VALUE), (metadata, error) -> failure.compareAndSet(null, error));
        producer.flush();
        return Double.toString(sent * VALUE.length * 1e3 / (System.nanoTime() - began));
    }

    public static void main(String[] arguments) throws Exception {
        new Random(1).nextBytes(VALUE);
        producer = new KafkaProducer<>(Map.of("bootstrap.servers", arguments[0]), new ByteArraySerializer(), new ByteArraySerializer());
        System.out.println("ready");
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] word = line.split(" ");
            int seconds = Integer.parseInt(word[2]);
            String result = word[0].equals("steady") ? steady(word[1], seconds, Integer.parseInt(word[3])) : flood(word[1], seconds, Long.parseLong(word[3]));
            if (failure.get() != null) throw failure.get();
            System.out.println(result);
        }
    }
}
