import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** The steady driver for the Java client. scripts/moves_felt.py describes its input and output. */
public final class Steady implements ConsumerRebalanceListener {
  private Steady() {}

  public static void main(String[] args) throws Exception {
    String bootstrap = args[0];
    String name = args[1];
    Thread consumer = new Thread(() -> consume(bootstrap, name));
    consumer.setDaemon(true);
    consumer.start();

    StringSerializer text = new StringSerializer();
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap);
    var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    try (var producer = new KafkaProducer<>(settings, text, text)) {
      input.lines().forEach(value -> write(producer, name + "-out", value));
    }
  }

  private static void write(KafkaProducer<String, String> producer, String topic, String value) {
    producer.send(
        new ProducerRecord<>(topic, value),
        (metadata, error) ->
            System.out.println(
                error == null ? "written " + value : "failed " + value + " " + error));
  }

  private static void consume(String bootstrap, String name) {
    StringDeserializer text = new StringDeserializer();
    Map<String, Object> settings = Map.of("bootstrap.servers", bootstrap, "group.id", name);
    try (var consumer = new KafkaConsumer<>(settings, text, text)) {
      consumer.subscribe(List.of(name + "-in"), new Steady());
      while (true) {
        for (var record : consumer.poll(Duration.ofSeconds(1))) {
          System.out.println("read " + record.value());
        }
      }
    }
  }

  @Override
  public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
    System.out.println("assigned");
  }

  @Override
  public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}
}
