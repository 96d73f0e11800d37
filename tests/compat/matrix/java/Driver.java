import java.lang.reflect.Method;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Properties;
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
    driver.createTopic();
    driver.produce();
    driver.consumeInGroup();
    for (String topic : Arrays.copyOfRange(args, 2, args.length)) {
      driver.readToEnd(topic);
    }
  }

  private Properties properties() {
    Properties properties = new Properties();
    properties.put("bootstrap.servers", bootstrap);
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
      consumer.subscribe(List.of(name));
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
      consumer.assign(List.of(new TopicPartition(topic, 0)));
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

  private static void print(ConsumerRecord<?, ?> record) {
    String value = Objects.toString(record.value(), "");
    System.out.println(record.topic() + " " + record.offset() + " " + value);
  }
}
