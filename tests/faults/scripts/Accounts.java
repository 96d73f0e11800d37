import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringSerializer;

/** The Java producer of accounts.py, with the same argument and records, and with the commands "run" and "stop". */
public final class Accounts {
    private static final int PARTITIONS = 3;
    /** Longer than any outage of a test. */
    private static final int PATIENCE_MS = 300_000;
    private static final int COMMITS_PER_RUN = 20;

    private static final Map<String, Integer> commits = new ConcurrentHashMap<>();
    private static volatile String suffix = "";
    private static volatile boolean isStopped;

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        var transfers = new Thread(() -> transferUntilStopped(arguments[0]));
        transfers.start();
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = commands.readLine()) != null; System.out.println("done " + committed())) {
            if (line.equals("stop")) {
                isStopped = true;
                transfers.join();
                continue;
            }
            suffix = line.substring("run".length()).trim();
            for (int wanted = committed() + COMMITS_PER_RUN; committed() < wanted; ) {
                Thread.sleep(20);
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private static int committed() {
        return commits.getOrDefault(suffix, 0);
    }

    /** Uses one producer for its whole life, so it fails after a fatal error. */
    private static void transferUntilStopped(String bootstrap) {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", bootstrap, "transactional.id", "accounts-java", "linger.ms", 0,
                "max.block.ms", PATIENCE_MS, "transaction.timeout.ms", PATIENCE_MS, "delivery.timeout.ms", PATIENCE_MS);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        var random = new Random(1);
        producer.initTransactions();
        for (int number = 0; !isStopped; number++) {
            String target = suffix;
            String name = "java-" + number + " ";
            int amount = 1 + random.nextInt(1_000);
            producer.beginTransaction();
            try {
                producer.send(new ProducerRecord<>("debits" + target, random.nextInt(PARTITIONS), null, name + amount));
                producer.send(new ProducerRecord<>("credits" + target, random.nextInt(PARTITIONS), null, name + -amount));
                producer.flush();
                if (number % 5 > 0) {
                    producer.commitTransaction();
                    commits.merge(target, 1, Integer::sum);
                    continue;
                }
            } catch (KafkaException error) {
                System.err.println("aborts a transaction: " + error + ", caused by " + error.getCause());
            }
            producer.abortTransaction();
        }
    }
}
