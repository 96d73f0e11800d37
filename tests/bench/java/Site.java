import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;

/**
 * The loads of Java clients with their default options.
 *
 * <pre>
 * Site BOOTSTRAP TOPIC fill RECORDS
 * Site BOOTSTRAP TOPIC stream RAMP_SECONDS SECONDS RECORDS_PER_SECOND
 * Site BOOTSTRAP TOPIC commit RAMP_SECONDS SECONDS COMMITS_PER_SECOND
 * </pre>
 *
 * A measured load prints "begin" after its ramp, "end" after its last operation, and then the
 * latency of each measured operation in microseconds. Latency counts from the time at which an
 * operation was due. Commits have no schedule if their rate is 0.
 */
public final class Site {
  private static final byte[] VALUE = new byte[1024];
  private static final long NANOS = 1_000_000_000;
  private static final long DRAIN_SECONDS = 120;

  /** Shorter sleeps would take the processor from the brokers. */
  private static final long SHORTEST_SLEEP_NANOS = 500_000;

  private final String bootstrap;
  private final String topic;

  private Site(String bootstrap, String topic) {
    this.bootstrap = bootstrap;
    this.topic = topic;
  }

  public static void main(String[] args) {
    try {
      run(args);
    } catch (Exception error) {
      // Java's source launcher fails to print Kafka's exceptions, because they have no stack trace.
      error.printStackTrace();
      System.exit(1);
    }
  }

  private static void run(String[] args) throws Exception {
    new Random(1).nextBytes(VALUE);
    var site = new Site(args[0], args[1]);
    double[] n = Arrays.stream(args).skip(3).mapToDouble(Double::parseDouble).toArray();
    long[] latencies =
        switch (args[2]) {
          case "fill" -> site.fill((int) n[0]);
          case "stream" -> site.stream(n[0], n[1], n[2]);
          case "commit" -> site.commit(n[0], n[1], n[2]);
          default -> throw new IllegalArgumentException("unknown load " + args[2]);
        };
    var lines = new StringBuilder();
    Arrays.stream(latencies).forEach(nanos -> lines.append(nanos / 1000).append('\n'));
    System.out.print(lines);
  }

  /** Writes one record in each batch, as a moderate rate over many partitions does. */
  private long[] fill(int records) {
    try (var producer = producer("batch.size", "2048")) {
      for (int key = 0; key < records; key++) {
        producer.send(new ProducerRecord<>(topic, key, VALUE), (sent, error) -> check(error));
      }
    }
    return new long[0];
  }

  private long[] stream(double ramp, double seconds, double rate) throws Exception {
    int first = (int) (ramp * rate);
    long[] latencies = new long[first + (int) (seconds * rate)];
    var consumed = CompletableFuture.runAsync(consumer(latencies.length));
    try (var producer = producer("client.id", "site")) {
      producer.partitionsFor(topic);
      long start = System.nanoTime();
      for (int i = 0; i < latencies.length; i++) {
        int key = i;
        long due = sleepUntil(start + (long) (key * NANOS / rate));
        if (key == first) {
          System.out.println("begin");
        }
        producer.send(
            new ProducerRecord<>(topic, key, VALUE),
            (sent, error) -> {
              check(error);
              latencies[key] = System.nanoTime() - due;
            });
      }
    }
    consumed.get(DRAIN_SECONDS, TimeUnit.SECONDS);
    System.out.println("end");
    return Arrays.copyOfRange(latencies, first, latencies.length);
  }

  /** Positions a consumer at the end of the topic, and returns the task that reads from there. */
  private Runnable consumer(int records) {
    Map<String, Object> config = Map.of("bootstrap.servers", bootstrap);
    var consumer =
        new KafkaConsumer<>(config, new IntegerDeserializer(), new ByteArrayDeserializer());
    List<TopicPartition> partitions =
        consumer.partitionsFor(topic).stream()
            .map(info -> new TopicPartition(topic, info.partition()))
            .toList();
    consumer.assign(partitions);
    consumer.seekToEnd(partitions);
    partitions.forEach(consumer::position);
    return () -> {
      try (consumer) {
        for (int read = 0; read < records; ) {
          read += consumer.poll(Duration.ofSeconds(1)).count();
        }
      }
    };
  }

  /** Each transaction writes one record to every partition. */
  private long[] commit(double ramp, double seconds, double rate) {
    try (var producer = producer("transactional.id", topic)) {
      producer.initTransactions();
      commitFor(producer, ramp, rate);
      System.out.println("begin");
      long[] latencies = commitFor(producer, seconds, rate);
      System.out.println("end");
      return latencies;
    }
  }

  private long[] commitFor(KafkaProducer<Integer, byte[]> producer, double seconds, double rate) {
    int partitions = producer.partitionsFor(topic).size();
    var latencies = LongStream.builder();
    long start = System.nanoTime();
    for (long count = 0; System.nanoTime() - start < seconds * NANOS; count++) {
      long due = rate == 0 ? System.nanoTime() : sleepUntil(start + (long) (count * NANOS / rate));
      producer.beginTransaction();
      for (int partition = 0; partition < partitions; partition++) {
        producer.send(new ProducerRecord<>(topic, partition, partition, VALUE));
      }
      producer.commitTransaction();
      latencies.add(System.nanoTime() - due);
    }
    return latencies.build().toArray();
  }

  private KafkaProducer<Integer, byte[]> producer(String option, String value) {
    Map<String, Object> config = Map.of("bootstrap.servers", bootstrap, option, value);
    return new KafkaProducer<>(config, new IntegerSerializer(), new ByteArraySerializer());
  }

  private static long sleepUntil(long due) {
    for (long left; (left = due - System.nanoTime()) > 0; ) {
      LockSupport.parkNanos(Math.max(left, SHORTEST_SLEEP_NANOS));
    }
    return due;
  }

  private static void check(Exception error) {
    if (error != null) {
      System.err.println("a record was not acknowledged: " + error);
      Runtime.getRuntime().halt(1);
    }
  }
}
