import org.apache.spark.sql.SparkSession;
import org.apache.spark.sql.streaming.Trigger;

/** Structured Streaming: copies the topic `input` to `output` in upper case, in several micro-batches. Argument: HOST:PORT. */
public final class SparkJob {
    public static void main(String[] arguments) throws Exception {
        SparkSession spark = SparkSession.builder().master("local[2]").config("spark.ui.enabled", "false")
            .config("spark.driver.host", "127.0.0.1").config("spark.driver.bindAddress", "127.0.0.1").getOrCreate();
        spark.readStream().format("kafka").option("kafka.bootstrap.servers", arguments[0]).option("subscribe", "input")
            .option("startingOffsets", "earliest").option("maxOffsetsPerTrigger", "2000").load()
            .selectExpr("upper(cast(value AS string)) AS value")
            .writeStream().format("kafka").option("kafka.bootstrap.servers", arguments[0]).option("topic", "output")
            .option("checkpointLocation", "checkpoints").trigger(Trigger.AvailableNow()).start().awaitTermination();
        spark.stop();
    }
}
