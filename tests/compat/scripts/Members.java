import java.io.OutputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Members of a consumer group (KIP-848) or a share group, which run until the standard input ends.
 *
 * <p>Members BOOTSTRAP TOPIC GROUP consumer|share NAME... Each line of the output is "EVENT MEMBER
 * TIME NUMBER", with the time of the monotonic clock in nanoseconds. The number is a partition for
 * the events assigned, revoked and lost, and a record's value for processed, released and
 * confirmed. An exception that reaches the application ends the program with status 1.
 */
public final class Members {
  private static final Duration POLL = Duration.ofMillis(100);
  private static final int RELEASE_EVERY = 10;
  private static final int REJECT_EVERY = 7;

  private static volatile boolean stopping;

  private final Properties properties = new Properties();
  private final List<String> topics;
  private final String name;

  private Members(String[] args, String name) {
    this.topics = List.of(args[1]);
    this.name = name;
    properties.put("bootstrap.servers", args[0]);
    properties.put("group.id", args[2]);
    properties.put("client.id", name);
    properties.put("key.deserializer", StringDeserializer.class);
    properties.put("value.deserializer", StringDeserializer.class);
  }

  public static void main(String[] args) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler(
        (thread, thrown) -> {
          thrown.printStackTrace();
          Runtime.getRuntime().halt(1);
        });
    for (String name : List.of(args).subList(4, args.length)) {
      Members member = new Members(args, name);
      new Thread(args[3].equals("share") ? member::share : member::consume).start();
    }
    System.in.transferTo(OutputStream.nullOutputStream());
    stopping = true;
  }

  private void report(String event, long time, Object number) {
    System.out.println(event + " " + name + " " + time + " " + number);
  }

  private void report(String event, Collection<TopicPartition> partitions) {
    partitions.forEach(partition -> report(event, System.nanoTime(), partition.partition()));
  }

  private void consume() {
    properties.put("group.protocol", "consumer");
    properties.put("auto.offset.reset", "earliest");
    properties.put("auto.commit.interval.ms", "200");
    try (KafkaConsumer<String, String> consumer = new KafkaConsumer<>(properties)) {
      consumer.subscribe(topics, new Listener());
      while (!stopping) {
        consumer.poll(POLL).forEach(record -> report("processed", System.nanoTime(), record.value()));
      }
    }
  }

  private final class Listener implements ConsumerRebalanceListener {
    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
      report("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
      report("revoked", partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
      report("lost", partitions);
    }
  }

  /**
   * A record can wait in the client's buffer while its leader changes and another member receives
   * it. The time of a delivery is therefore the last time at which that buffer was empty.
   */
  private void share() {
    properties.put("share.acknowledgement.mode", "explicit");
    try (KafkaShareConsumer<String, String> consumer = new KafkaShareConsumer<>(properties)) {
      consumer.subscribe(topics);
      long bufferEmptyAt = System.nanoTime();
      while (!stopping) {
        long now = System.nanoTime();
        ConsumerRecords<String, String> records = consumer.poll(Duration.ZERO);
        if (records.isEmpty()) {
          bufferEmptyAt = now;
          records = consumer.poll(POLL);
        }
        acknowledge(consumer, records, bufferEmptyAt);
      }
    }
  }

  /** Releases some records at their first delivery, rejects some, and accepts the others. */
  private void acknowledge(
      KafkaShareConsumer<String, String> consumer,
      ConsumerRecords<String, String> records,
      long deliveredAt) {
    Map<Integer, List<Integer>> finished = new HashMap<>();
    for (ConsumerRecord<String, String> record : records) {
      int value = Integer.parseInt(record.value());
      if (value % RELEASE_EVERY == 0 && record.deliveryCount().orElseThrow() == 1) {
        report("released", deliveredAt, value);
        consumer.acknowledge(record, AcknowledgeType.RELEASE);
      } else {
        report("processed", deliveredAt, value);
        boolean rejects = value % REJECT_EVERY == 0;
        consumer.acknowledge(record, rejects ? AcknowledgeType.REJECT : AcknowledgeType.ACCEPT);
        finished.computeIfAbsent(record.partition(), unused -> new ArrayList<>()).add(value);
      }
    }
    for (var result : consumer.commitSync().entrySet()) {
      if (result.getValue().isEmpty()) {
        for (int value : finished.getOrDefault(result.getKey().partition(), List.of())) {
          report("confirmed", System.nanoTime(), value);
        }
      }
    }
  }
}
