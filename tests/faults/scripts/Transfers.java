import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;

/**
 * The Java clients of bank.py: tellers in a classic, a consumer and a streams group, and followers in a share group and without a
 * group. The arguments, the commands and the records are those of transfers.py.
 */
public final class Transfers {
    private static final int PARTITIONS = 4;
    /** Longer than any outage of a test. */
    private static final int PATIENCE_MS = 600_000;
    private static final Duration POLL = Duration.ofMillis(500);
    /** The consumer fetches ahead during this time. */
    private static final Duration WORK = Duration.ofMillis(700);
    private static final List<String> ORDERS = List.of("orders");
    private static final List<String> FOLLOWERS = List.of("assigned", "share");

    /** The numbers of the orders that each client has handled. */
    private static final Map<String, Set<String>> handled = new HashMap<>();
    private static String bootstrap;

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        start("classic", numbers -> tell("classic", numbers));
        start("consumer", numbers -> tell("consumer", numbers));
        start("streams", Transfers::stream);
        start("assigned", numbers -> {
            var consumer = new KafkaConsumer<String, String>(settings(Map.of("auto.offset.reset", "earliest")));
            consumer.assign(IntStream.range(0, PARTITIONS).mapToObj(index -> new TopicPartition("orders", index)).toList());
            follow(consumer::poll, numbers);
        });
        start("share", numbers -> {
            var consumer = new KafkaShareConsumer<String, String>(settings(Map.of("group.id", "share-java")));
            consumer.subscribe(ORDERS);
            follow(consumer::poll, numbers);
        });
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; System.out.println("done")) {
            List<String> words = List.of(line.split(" "));
            if (words.get(0).equals("run")) {
                Map<String, Integer> before = new HashMap<>();
                handled.forEach((name, numbers) -> before.put(name, numbers.size()));
                untilNone("clients without progress", handled.keySet(), name -> handled.get(name).size() > before.get(name));
            } else {
                for (String name : FOLLOWERS) {
                    untilNone("orders skipped by " + name, words.subList(1, words.size()), handled.get(name)::contains);
                }
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static void untilNone(String what, Collection<String> items, Function<String, Boolean> isDone) throws Exception {
        var left = new ArrayList<>(items);
        for (int attempt = 0; !left.isEmpty(); attempt++) {
            if (attempt == 1_200) {
                throw new AssertionError(what + ": " + left);
            }
            Thread.sleep(100);
            left.removeIf(isDone::apply);
        }
    }

    private static void start(String name, Consumer<Set<String>> client) {
        Set<String> numbers = ConcurrentHashMap.newKeySet();
        handled.put(name, numbers);
        new Thread(() -> client.accept(numbers), name).start();
    }

    private static Map<String, Object> settings(Map<String, Object> own) {
        Map<String, Object> all = new HashMap<>(own);
        all.putAll(Map.of("bootstrap.servers", bootstrap,
                "key.serializer", StringSerializer.class, "key.deserializer", StringDeserializer.class,
                "value.serializer", StringSerializer.class, "value.deserializer", StringDeserializer.class));
        return all;
    }

    private static void follow(Function<Duration, ConsumerRecords<String, String>> poll, Set<String> numbers) {
        while (true) {
            poll.apply(POLL).forEach(order -> numbers.add(number(order.value())));
            LockSupport.parkNanos(WORK.toNanos());
        }
    }

    private static void stream(Set<String> numbers) {
        var builder = new StreamsBuilder();
        builder.<String, String>stream(ORDERS)
                .peek((key, order) -> numbers.add(number(order)))
                .flatMapValues(order -> entries("streams", order))
                .selectKey((key, entry) -> entry)
                .to("ledger");
        var streams = new KafkaStreams(builder.build(), new StreamsConfig(Map.of(
                "bootstrap.servers", bootstrap, "application.id", "streams", "group.protocol", "streams",
                "processing.guarantee", "exactly_once_v2", "commit.interval.ms", WORK.toMillis(),
                "default.key.serde", Serdes.StringSerde.class, "default.value.serde", Serdes.StringSerde.class)));
        // Kafka Streams ends a thread whose transaction must be aborted.
        streams.setUncaughtExceptionHandler(error -> StreamThreadExceptionResponse.REPLACE_THREAD);
        streams.start();
    }

    /** Uses one producer and one consumer for its whole life, so it fails if either has a fatal error. */
    private static void tell(String group, Set<String> numbers) {
        var producer = new KafkaProducer<String, String>(settings(Map.of(
                "transactional.id", group + "-java", "max.block.ms", PATIENCE_MS,
                "transaction.timeout.ms", PATIENCE_MS, "delivery.timeout.ms", PATIENCE_MS)));
        var consumer = new KafkaConsumer<String, String>(settings(Map.of(
                "group.id", group, "group.protocol", group, "auto.offset.reset", "earliest", "enable.auto.commit", false,
                "isolation.level", "read_committed", "default.api.timeout.ms", PATIENCE_MS)));
        producer.initTransactions();
        consumer.subscribe(ORDERS);
        while (true) {
            ConsumerRecords<String, String> orders = consumer.poll(POLL);
            if (orders.isEmpty()) {
                continue;
            }
            var membership = consumer.groupMetadata();
            producer.beginTransaction();
            try {
                for (ConsumerRecord<String, String> order : orders) {
                    entries(group, order.value()).forEach(entry -> producer.send(new ProducerRecord<>("ledger", entry, entry)));
                }
                LockSupport.parkNanos(WORK.toNanos());
                producer.sendOffsetsToTransaction(orders.nextOffsets(), membership);
                producer.commitTransaction();
                orders.forEach(order -> numbers.add(number(order.value())));
            } catch (KafkaException error) {
                System.err.println(group + " aborts a transaction: " + error + ", caused by " + error.getCause());
                producer.abortTransaction();
                rewind(consumer);
            }
        }
    }

    private static void rewind(KafkaConsumer<String, String> consumer) {
        consumer.committed(consumer.assignment()).forEach((partition, committed) -> {
            try {
                consumer.seek(partition, committed == null ? 0 : committed.offset());
            } catch (IllegalStateException lost) {
                // A fenced member of a consumer group loses its partitions in the background. They restart at their committed offsets.
                System.err.println("cannot rewind: " + lost);
            }
        });
    }

    private static String number(String order) {
        return order.split(" ")[0];
    }

    private static List<String> entries(String group, String order) {
        String[] words = order.split(" ");
        return List.of(String.join(" ", words[0], words[1], "-" + words[3], group), String.join(" ", words[0], words[2], words[3], group));
    }
}
