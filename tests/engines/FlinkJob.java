import java.time.Duration;
import java.util.Locale;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.MapFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.CheckpointListener;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.configuration.RestartStrategyOptions;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.runtime.state.FunctionInitializationContext;
import org.apache.flink.runtime.state.FunctionSnapshotContext;
import org.apache.flink.streaming.api.checkpoint.CheckpointedFunction;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/** Copies the topic `input` to `output` in upper case, exactly once, and fails once in an open transaction. Argument: HOST:PORT. */
public final class FlinkJob {
    private static final AtomicBoolean HAS_FAILED = new AtomicBoolean();

    public static void main(String[] arguments) throws Exception {
        Configuration configuration = new Configuration();
        configuration.set(RestartStrategyOptions.RESTART_STRATEGY, "fixed-delay");
        configuration.set(RestartStrategyOptions.RESTART_STRATEGY_FIXED_DELAY_ATTEMPTS, 1);
        configuration.set(RestartStrategyOptions.RESTART_STRATEGY_FIXED_DELAY_DELAY, Duration.ZERO);
        for (String option : new String[] {"jobmanager.bind-host", "taskmanager.bind-host", "rest.bind-address", "rest.address"}) {
            configuration.setString(option, "127.0.0.1");
        }
        StreamExecutionEnvironment flink = StreamExecutionEnvironment.createLocalEnvironment(2, configuration);
        flink.enableCheckpointing(1000);
        KafkaSource<String> source = KafkaSource.<String>builder().setBootstrapServers(arguments[0]).setTopics("input").setGroupId("flink")
            .setStartingOffsets(OffsetsInitializer.earliest()).setBounded(OffsetsInitializer.latest())
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        KafkaSink<String> sink = KafkaSink.<String>builder().setBootstrapServers(arguments[0])
            .setRecordSerializer(KafkaRecordSerializationSchema.builder().setTopic("output").setValueSerializationSchema(new SimpleStringSchema()).build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE).setTransactionalIdPrefix("flink")
            // Flink's default of one hour exceeds the broker's transaction.max.timeout.ms.
            .setProperty("transaction.timeout.ms", "600000").build();
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "input").map(new UpperCase()).sinkTo(sink);
        flink.execute();
        if (!HAS_FAILED.get()) {
            throw new IllegalStateException("the input ended before the injected failure");
        }
    }

    private static final class UpperCase implements MapFunction<String, String>, CheckpointedFunction, CheckpointListener {
        private boolean hasCheckpoint;
        private int sinceSnapshot;

        @Override
        public String map(String value) throws InterruptedException {
            if (!HAS_FAILED.get()) {
                // Slow until the failure, so that a checkpoint completes first and the uncommitted records reach the broker.
                Thread.sleep(30);
                if (++sinceSnapshot > 20 && hasCheckpoint && HAS_FAILED.compareAndSet(false, true)) {
                    throw new IllegalStateException("injected failure");
                }
            }
            return value.toUpperCase(Locale.ROOT);
        }

        @Override
        public void snapshotState(FunctionSnapshotContext context) {
            sinceSnapshot = 0;
        }

        @Override
        public void initializeState(FunctionInitializationContext context) {
        }

        @Override
        public void notifyCheckpointComplete(long checkpoint) {
            hasCheckpoint = true;
        }
    }
}
