import java.lang.reflect.Method;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Objects;
import java.util.Properties;
import java.util.concurrent.Future;
import org.apache.kafka.clients.admin.AdminClient;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The matrix driver for the Java client. It is compiled once and runs with every release. */
public final class Driver {
  private static final int PARTITIONS = 3;
  private static final int RECORDS = 20;
  private static final long POLL_MS = 100;

  private final String bootstrap;
  private final String name;

  private Driver(String bootstrap, String name) {
    this.bootstrap = bootstrap;
    this.name = name;
  }

  public static void main(String[] args) throws Exception {
    Driver driver = new Driver(args[0], args[1]);
    List<String> rest = Arrays.asList(args).subList(2, args.length);
    if (!rest.isEmpty() && rest.get(0).equals("--write")) {
      for (String codec : rest.subList(1, rest.size())) {
        driver.write(codec);
      }
    } else {
      driver.run(rest);
    }
  }

  private void run(List<String> topics) throws Exception {
    if (!isRelease("0.8", "0.9", "0.10")) {
      createTopic();
    }
    produce();
    if (isRelease("0.8")) {
      SimpleReader reader = new SimpleReader(bootstrap, name);
      for (int partition = 0; partition < PARTITIONS; partition++) {
        reader.commit(name, partition, reader.read(name, partition));
      }
      topics.forEach(topic -> reader.read(topic, 0));
      // The Scala consumer's metrics keep a thread running.
      System.exit(0);
    }
    consumeInGroup();
    for (String topic : topics) {
      readToEnd(topic);
    }
  }

  private boolean isRelease(String... releases) {
    return Arrays.stream(releases).anyMatch(release -> name.startsWith("java-" + release + "."));
  }

  private Properties properties() {
    Properties properties = new Properties();
    properties.put("bootstrap.servers", bootstrap);
    for (String key : System.getProperties().stringPropertyNames()) {
      if (key.startsWith("client.")) {
        properties.put(key.substring("client.".length()), System.getProperty(key));
      }
    }
    return properties;
  }

  private void createTopic() throws Exception {
    try (AdminClient admin = AdminClient.create(properties())) {
      admin.createTopics(List.of(new NewTopic(name, PARTITIONS, (short) 1))).all().get();
    }
  }

  private void produce() throws Exception {
    StringSerializer text = new StringSerializer();
    try (KafkaProducer<String, String> producer = new KafkaProducer<>(properties(), text, text)) {
      for (int number = 0; number < RECORDS; number++) {
        String value = Integer.toString(number);
        producer.send(new ProducerRecord<>(name, value, value)).get();
      }
    }
  }

  private void write(String codec) throws Exception {
    Properties properties = properties();
    properties.put("compression.type", codec);
    properties.put("linger.ms", "50");
    StringSerializer text = new StringSerializer();
    try (KafkaProducer<String, String> producer = new KafkaProducer<>(properties, text, text)) {
      List<Future<?>> results = new ArrayList<>();
      for (String key : List.of("0", "1", "2")) {
        String value = name + "/" + key + "/" + "x".repeat(100);
        results.add(producer.send(new ProducerRecord<>("exchange-" + codec, key, value)));
      }
      for (Future<?> result : results) {
        result.get();
      }
    }
  }

  private KafkaConsumer<String, String> consumer() {
    Properties properties = properties();
    properties.put("group.id", name);
    properties.put("auto.offset.reset", "earliest");
    properties.put("enable.auto.commit", "false");
    properties.put("isolation.level", "read_committed");
    properties.put("fetch.max.wait.ms", Long.toString(POLL_MS));
    return new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
  }

  private void consumeInGroup() throws Exception {
    try (KafkaConsumer<String, String> consumer = consumer()) {
      call(consumer, "subscribe", List.of(name));
      for (int seen = 0; seen < RECORDS; ) {
        for (ConsumerRecord<?, ?> record : poll(consumer)) {
          print(record);
          seen++;
        }
      }
      consumer.commitSync();
    }
  }

  private void readToEnd(String topic) throws Exception {
    try (KafkaConsumer<String, String> consumer = consumer()) {
      call(consumer, "assign", List.of(new TopicPartition(topic, 0)));
      while (true) {
        for (ConsumerRecord<?, ?> record : poll(consumer)) {
          print(record);
          if ("end".equals(record.value())) {
            return;
          }
        }
      }
    }
  }

  /** Release 2.0 added poll(Duration), and release 4.0 removed poll(long). */
  private static ConsumerRecords<?, ?> poll(KafkaConsumer<?, ?> consumer) throws Exception {
    try {
      Method poll = KafkaConsumer.class.getMethod("poll", Duration.class);
      return (ConsumerRecords<?, ?>) poll.invoke(consumer, Duration.ofMillis(POLL_MS));
    } catch (NoSuchMethodException olderRelease) {
      return consumer.poll(POLL_MS);
    }
  }

  /** Release 0.10 changed the parameter of these methods from a list to a collection. */
  private void call(KafkaConsumer<?, ?> consumer, String method, List<?> items) throws Exception {
    Class<?> parameter = isRelease("0.9") ? List.class : Collection.class;
    KafkaConsumer.class.getMethod(method, parameter).invoke(consumer, items);
  }

  private void print(ConsumerRecord<?, ?> record) {
    long timestamp = isRelease("0.9") ? -1 : record.timestamp();
    print(record.topic(), record.offset(), timestamp, record.key(), record.value());
  }

  static void print(String topic, long offset, long timestamp, Object key, Object value) {
    String contents = Objects.toString(key, "") + " " + Objects.toString(value, "");
    System.out.println(topic + " " + offset + " " + timestamp + " " + contents);
  }
}
