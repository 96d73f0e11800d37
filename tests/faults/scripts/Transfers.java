import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Executes the orders of bank.py exactly once. The arguments, the commands and the records are those of transfers.py.
 *
 * The program has one producer and one consumer for its whole life, so it fails if either has a fatal error.
 */
public final class Transfers {
    private static final int PARTITIONS = 4;
    /** Longer than any outage of a test. */
    private static final int PATIENCE_MS = 600_000;

    public static void main(String[] arguments) throws IOException {
        Map<String, Object> reads = Map.of(
                "bootstrap.servers", arguments[0], "group.id", "tellers", "auto.offset.reset", "earliest",
                "max.poll.records", 20, "enable.auto.commit", false, "isolation.level", "read_committed",
                "session.timeout.ms", 15_000, "heartbeat.interval.ms", 500, "default.api.timeout.ms", PATIENCE_MS);
        Map<String, Object> writes = Map.of(
                "bootstrap.servers", arguments[0], "transactional.id", "teller-java", "max.block.ms", PATIENCE_MS,
                "transaction.timeout.ms", PATIENCE_MS, "delivery.timeout.ms", PATIENCE_MS);
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        try (KafkaProducer<String, String> producer =
                        new KafkaProducer<>(writes, new StringSerializer(), new StringSerializer());
                KafkaConsumer<String, String> consumer =
                        new KafkaConsumer<>(reads, new StringDeserializer(), new StringDeserializer())) {
            producer.initTransactions();
            consumer.subscribe(List.of("orders"));
            int remaining = 0;
            while (true) {
                if (commands.ready()) {
                    String command = commands.readLine();
                    if (command.equals("stop")) {
                        return;
                    }
                    remaining = Integer.parseInt(command.substring("run ".length()));
                }
                ConsumerRecords<String, String> orders = consumer.poll(Duration.ofMillis(100));
                if (!orders.isEmpty() && execute(producer, consumer, orders) && remaining > 0 && --remaining == 0) {
                    System.out.println("ran");
                }
            }
        }
    }

    /** Returns whether the transaction was committed. After a fatal error, the abort throws. */
    private static boolean execute(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer,
            ConsumerRecords<String, String> orders) {
        producer.beginTransaction();
        try {
            Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
            for (ConsumerRecord<String, String> order : orders) {
                String[] words = order.value().split(" ");
                producer.send(entry(words[0], words[1], "-" + words[3]));
                producer.send(entry(words[0], words[2], words[3]));
                next.put(new TopicPartition(order.topic(), order.partition()), new OffsetAndMetadata(order.offset() + 1));
            }
            producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
            producer.commitTransaction();
            return true;
        } catch (KafkaException error) {
            System.err.println("Transfers.java aborts a transaction: " + error + ", caused by " + error.getCause());
            producer.abortTransaction();
            // The assignment changes only within poll(), so the consumer still owns all of these partitions.
            consumer.committed(consumer.assignment())
                    .forEach((partition, committed) -> consumer.seek(partition, committed == null ? 0 : committed.offset()));
            return false;
        }
    }

    private static ProducerRecord<String, String> entry(String order, String account, String amount) {
        return new ProducerRecord<>("ledger", Integer.parseInt(account) % PARTITIONS, null, order + " " + account + " " + amount);
    }
}
