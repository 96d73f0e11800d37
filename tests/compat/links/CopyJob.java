import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * A Flink job that copies "events" to "copies" exactly once. Its offsets are only in its
 * checkpoints.
 *
 * <p>CopyJob BOOTSTRAP DIRECTORY SINK_UID [CHECKPOINT]. At the end of its input, it stops with a
 * savepoint and prints the path.
 */
public final class CopyJob {
  private CopyJob() {}

  public static void main(String[] arguments) throws Exception {
    String bootstrap = arguments[0];
    String directory = "file://" + arguments[1];
    Configuration options =
        Configuration.fromMap(
            Map.of(
                "parallelism.default", "1",
                "execution.checkpointing.interval", "2s",
                "execution.checkpointing.dir", directory,
                "execution.state-recovery.ignore-unclaimed-state", "true",
                "restart-strategy.type", "fixed-delay",
                "restart-strategy.fixed-delay.attempts", "100",
                "rest.bind-address", "127.0.0.1",
                "jobmanager.bind-host", "127.0.0.1",
                "taskmanager.bind-host", "127.0.0.1",
                "io.tmp.dirs", arguments[1]));
    if (arguments.length > 3) {
      options.setString("execution.state-recovery.path", arguments[3]);
    }
    KafkaSource<String> source =
        KafkaSource.<String>builder()
            .setBootstrapServers(bootstrap)
            .setTopics("events")
            .setValueOnlyDeserializer(new SimpleStringSchema(StandardCharsets.UTF_8))
            .build();
    KafkaSink<String> sink =
        KafkaSink.<String>builder()
            .setBootstrapServers(bootstrap)
            .setRecordSerializer(
                KafkaRecordSerializationSchema.builder()
                    .setTopic("copies")
                    .setValueSerializationSchema(new SimpleStringSchema(StandardCharsets.UTF_8))
                    .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("copy")
            .setProperty("transaction.timeout.ms", "90000")
            .build();
    StreamExecutionEnvironment job = StreamExecutionEnvironment.getExecutionEnvironment(options);
    job.fromSource(source, WatermarkStrategy.noWatermarks(), "events")
        .uid("events")
        .sinkTo(sink)
        .uid(arguments[2]);
    JobClient running = job.executeAsync();
    System.in.readAllBytes();
    System.out.println(
        running.stopWithSavepoint(false, directory, SavepointFormatType.CANONICAL).get());
    System.exit(0);
  }
}
