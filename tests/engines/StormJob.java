import java.io.File;
import java.net.InetSocketAddress;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.storm.Config;
import org.apache.storm.LocalCluster;
import org.apache.storm.kafka.bolt.KafkaBolt;
import org.apache.storm.kafka.spout.KafkaSpout;
import org.apache.storm.kafka.spout.KafkaSpoutConfig;
import org.apache.storm.shade.org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.storm.shade.org.apache.zookeeper.server.ZooKeeperServer;
import org.apache.storm.topology.BasicOutputCollector;
import org.apache.storm.topology.OutputFieldsDeclarer;
import org.apache.storm.topology.TopologyBuilder;
import org.apache.storm.topology.base.BaseBasicBolt;
import org.apache.storm.tuple.Fields;
import org.apache.storm.tuple.Tuple;

/** Copies the topic `input` to `output` in upper case, until the spout has committed all records. Arguments: HOST:PORT RECORDS. */
public final class StormJob {
    public static void main(String[] arguments) throws Exception {
        Properties producer = new Properties();
        producer.put("bootstrap.servers", arguments[0]);
        producer.put("key.serializer", StringSerializer.class.getName());
        producer.put("value.serializer", StringSerializer.class.getName());
        KafkaSpoutConfig<String, String> spout =
            KafkaSpoutConfig.builder(arguments[0], "input").setProp("group.id", "storm").setOffsetCommitPeriodMs(500).build();
        TopologyBuilder topology = new TopologyBuilder();
        topology.setSpout("input", new KafkaSpout<>(spout), 2);
        topology.setBolt("upper-case", new UpperCase()).shuffleGrouping("input");
        topology.setBolt("output", new KafkaBolt<String, String>().withProducerProperties(producer).withTopicSelector("output"))
            .shuffleGrouping("upper-case");
        Config config = new Config();
        // A tuple that times out is replayed, which would duplicate its output on a slow machine.
        config.setMessageTimeoutSecs(600);
        try (LocalCluster cluster = localCluster();
                Admin admin = Admin.create(Map.of("bootstrap.servers", arguments[0]))) {
            cluster.submitTopology("upper-case", config, topology.createTopology());
            while (committed(admin) < Long.parseLong(arguments[1])) {
                Thread.sleep(200);
            }
        }
        System.exit(0);
    }

    /** The ZooKeeper that LocalCluster would start listens on every interface, so this one starts its own on loopback. */
    private static LocalCluster localCluster() throws Exception {
        ServerCnxnFactory zookeeper = ServerCnxnFactory.createFactory(new InetSocketAddress("127.0.0.1", 0), 0);
        zookeeper.startup(new ZooKeeperServer(new File("zookeeper"), new File("zookeeper"), 2000));
        return new LocalCluster.Builder().withSupervisors(1).withDaemonConf(Map.of(Config.STORM_LOCAL_HOSTNAME, "127.0.0.1",
            Config.STORM_ZOOKEEPER_SERVERS, List.of("127.0.0.1"), Config.STORM_ZOOKEEPER_PORT, zookeeper.getLocalPort())).build();
    }

    private static long committed(Admin admin) throws Exception {
        return admin.listConsumerGroupOffsets("storm").partitionsToOffsetAndMetadata().get().values().stream().mapToLong(OffsetAndMetadata::offset).sum();
    }

    private static final class UpperCase extends BaseBasicBolt {
        @Override
        public void execute(Tuple tuple, BasicOutputCollector collector) {
            collector.emit(List.of(tuple.getStringByField("value").toUpperCase(Locale.ROOT)));
        }

        @Override
        public void declareOutputFields(OutputFieldsDeclarer declarer) {
            declarer.declare(new Fields("message"));
        }
    }
}
