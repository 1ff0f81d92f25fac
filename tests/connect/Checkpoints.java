import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import org.apache.kafka.connect.mirror.RemoteClusterUtils;

/** Prints what Kafka's RemoteClusterUtils finds in a target cluster. Arguments: bootstrap servers, source alias, group. */
public class Checkpoints {
    public static void main(String[] arguments) throws Exception {
        Map<String, Object> target = new HashMap<>(Map.of("bootstrap.servers", arguments[0]));
        System.out.println("upstream " + RemoteClusterUtils.upstreamClusters(target).contains(arguments[1]));
        System.out.println("hops " + RemoteClusterUtils.replicationHops(target, arguments[1]));
        RemoteClusterUtils.translateOffsets(target, arguments[1], arguments[2], Duration.ofSeconds(60))
                .forEach((partition, committed) -> System.out.println(partition + " " + committed.offset()));
    }
}
