import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import kafka.api.FetchRequestBuilder;
import kafka.api.PartitionOffsetRequestInfo;
import kafka.common.OffsetAndMetadata;
import kafka.common.TopicAndPartition;
import kafka.javaapi.FetchResponse;
import kafka.javaapi.OffsetCommitRequest;
import kafka.javaapi.OffsetRequest;
import kafka.javaapi.consumer.SimpleConsumer;
import kafka.message.Message;
import kafka.message.MessageAndOffset;

/** Reads with the Scala SimpleConsumer, because the Java client of release 0.8 has no consumer. */
final class SimpleReader {
  private static final long LATEST = -1;
  private static final long EARLIEST = -2;
  private static final int TIMEOUT_MS = 60_000;
  private static final int BUFFER_BYTES = 1 << 20;

  private final SimpleConsumer consumer;
  private final String name;

  SimpleReader(String bootstrap, String name) {
    String[] address = bootstrap.split(":");
    int port = Integer.parseInt(address[1]);
    this.consumer = new SimpleConsumer(address[0], port, TIMEOUT_MS, BUFFER_BYTES, name);
    this.name = name;
  }

  /** Prints all records of a partition, and returns its end offset. */
  long read(String topic, int partition) {
    long offset = offset(topic, partition, EARLIEST);
    long end = offset(topic, partition, LATEST);
    while (offset < end) {
      FetchRequestBuilder request = new FetchRequestBuilder().clientId(name);
      FetchResponse response =
          consumer.fetch(request.addFetch(topic, partition, offset, BUFFER_BYTES).build());
      if (response.hasError()) {
        throw new IllegalStateException(
            "Fetch failed with error " + response.errorCode(topic, partition));
      }
      for (MessageAndOffset entry : response.messageSet(topic, partition)) {
        Message message = entry.message();
        message.ensureValid();
        Driver.print(topic, entry.offset(), -1, text(message.key()), text(message.payload()));
        offset = entry.nextOffset();
      }
    }
    return end;
  }

  /** Commits without joining the group. The only broker is the coordinator. */
  void commit(String topic, int partition, long offset) throws InterruptedException {
    Map<TopicAndPartition, OffsetAndMetadata> offsets =
        Map.of(new TopicAndPartition(topic, partition), new OffsetAndMetadata(offset, "", -1));
    // The coordinator may still be loading. The matrix checks the committed offsets afterwards.
    for (int attempt = 0; attempt < 100; attempt++) {
      if (!consumer
          .commitOffsets(new OffsetCommitRequest(name, offsets, 0, name, (short) 1))
          .hasError()) {
        return;
      }
      Thread.sleep(100);
    }
  }

  private long offset(String topic, int partition, long time) {
    Map<TopicAndPartition, PartitionOffsetRequestInfo> query =
        Map.of(new TopicAndPartition(topic, partition), new PartitionOffsetRequestInfo(time, 1));
    return consumer.getOffsetsBefore(new OffsetRequest(query, (short) 0, name))
        .offsets(topic, partition)[0];
  }

  private static String text(ByteBuffer bytes) {
    return bytes == null ? null : StandardCharsets.UTF_8.decode(bytes).toString();
  }
}
