import java.time.Duration;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Function;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;

/** The matrix driver for the Java client in a consumer group (KIP-848) or a share group. */
public final class GroupReader {
  private static final Duration POLL = Duration.ofMillis(100);

  private GroupReader() {}

  public static void main(String[] args) {
    String protocol = args[2].substring("--".length());
    List<String> topics = Arrays.asList(args).subList(3, args.length);
    Properties properties = new Properties();
    properties.put("bootstrap.servers", args[0]);
    properties.put("group.id", args[1] + "-" + protocol);
    properties.put("key.deserializer", StringDeserializer.class);
    properties.put("value.deserializer", StringDeserializer.class);
    properties.put("fetch.max.wait.ms", Long.toString(POLL.toMillis()));
    if (protocol.equals("share")) {
      share(properties, topics);
    } else {
      consume(properties, topics);
    }
  }

  private static void consume(Properties properties, List<String> topics) {
    properties.put("group.protocol", "consumer");
    properties.put("auto.offset.reset", "earliest");
    properties.put("enable.auto.commit", "false");
    properties.put("isolation.level", "read_committed");
    try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(properties)) {
      consumer.subscribe(topics);
      readToEnd(topics, consumer::poll);
      consumer.commitSync();
    }
  }

  private static void share(Properties properties, List<String> topics) {
    try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(properties)) {
      consumer.subscribe(topics);
      readToEnd(
          topics,
          timeout -> {
            // While it joins, the poll of release 4.1 spins and fills the heap with events
            // (KAFKA-20309), so the driver waits between the polls instead.
            ConsumerRecords<String, String> records = consumer.poll(Duration.ZERO);
            if (records.isEmpty()) {
              LockSupport.parkNanos(timeout.toNanos());
            }
            for (Optional<KafkaException> error : consumer.commitSync().values()) {
              if (error.isPresent()) {
                throw error.get();
              }
            }
            return records;
          });
    }
  }

  private static void readToEnd(
      List<String> topics, Function<Duration, ConsumerRecords<String, String>> poll) {
    Set<String> unfinished = new HashSet<>(topics);
    while (!unfinished.isEmpty()) {
      for (ConsumerRecord<String, String> record : poll.apply(POLL)) {
        Driver.print(
            record.topic(), record.offset(), record.timestamp(), record.key(), record.value());
        if ("end".equals(record.value())) {
          unfinished.remove(record.topic());
        }
      }
    }
  }
}
