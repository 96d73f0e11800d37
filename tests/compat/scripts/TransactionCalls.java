import java.io.DataInputStream;
import java.io.DataOutputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.function.Function;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.message.AddOffsetsToTxnRequestData;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.AddPartitionsToTxnTopic;
import org.apache.kafka.common.message.AddPartitionsToTxnRequestData.AddPartitionsToTxnTopicCollection;
import org.apache.kafka.common.message.CreateTopicsRequestData;
import org.apache.kafka.common.message.CreateTopicsRequestData.CreatableTopic;
import org.apache.kafka.common.message.CreateTopicsRequestData.CreatableTopicCollection;
import org.apache.kafka.common.message.DescribeTransactionsRequestData;
import org.apache.kafka.common.message.EndTxnRequestData;
import org.apache.kafka.common.message.FindCoordinatorRequestData;
import org.apache.kafka.common.message.InitProducerIdRequestData;
import org.apache.kafka.common.message.ProduceRequestData;
import org.apache.kafka.common.message.ProduceRequestData.PartitionProduceData;
import org.apache.kafka.common.message.ProduceRequestData.TopicProduceData;
import org.apache.kafka.common.message.ProduceRequestData.TopicProduceDataCollection;
import org.apache.kafka.common.message.TxnOffsetCommitRequestData;
import org.apache.kafka.common.message.TxnOffsetCommitRequestData.TxnOffsetCommitRequestPartition;
import org.apache.kafka.common.message.TxnOffsetCommitRequestData.TxnOffsetCommitRequestTopic;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.AddOffsetsToTxnRequest;
import org.apache.kafka.common.requests.AddOffsetsToTxnResponse;
import org.apache.kafka.common.requests.AddPartitionsToTxnRequest;
import org.apache.kafka.common.requests.AddPartitionsToTxnResponse;
import org.apache.kafka.common.requests.CreateTopicsRequest;
import org.apache.kafka.common.requests.DescribeTransactionsRequest;
import org.apache.kafka.common.requests.DescribeTransactionsResponse;
import org.apache.kafka.common.requests.EndTxnRequest;
import org.apache.kafka.common.requests.EndTxnResponse;
import org.apache.kafka.common.requests.FindCoordinatorRequest;
import org.apache.kafka.common.requests.FindCoordinatorResponse;
import org.apache.kafka.common.requests.InitProducerIdRequest;
import org.apache.kafka.common.requests.InitProducerIdResponse;
import org.apache.kafka.common.requests.ProduceRequest;
import org.apache.kafka.common.requests.ProduceResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.TxnOffsetCommitRequest;
import org.apache.kafka.common.requests.TxnOffsetCommitResponse;

/**
 * The calls of transactional producers of all ages, in and out of turn.
 *
 * TransactionCalls HOST:PORT. Prints "answer CALL -> ANSWER" for each, with producer ids in the order in which they came up, and "done".
 * What a client would try again is tried again.
 */
public final class TransactionCalls {
    private static final Set<Errors> AGAIN = EnumSet.of(
            Errors.CONCURRENT_TRANSACTIONS, Errors.NOT_ENOUGH_REPLICAS, Errors.NOT_COORDINATOR,
            Errors.COORDINATOR_LOAD_IN_PROGRESS, Errors.COORDINATOR_NOT_AVAILABLE);
    private static final int TRIES = 500;
    private static final int TIMEOUT_MS = 60_000;
    /** Shorter than what the test waits for an abort. */
    private static final int SHORT_MS = 1_500;
    private static final Producer STRANGER = new Producer(999_999, 0);

    private final Socket socket;
    private final List<Long> ids = new ArrayList<>();
    private int calls;
    private String part = "";
    private int step;

    private record Producer(long id, int epoch) {
        Producer at(int change) {
            return new Producer(id, epoch + change);
        }
    }

    private TransactionCalls(String address) throws Exception {
        String[] parts = address.split(":");
        socket = new Socket(parts[0], Integer.parseInt(parts[1]));
        socket.setTcpNoDelay(true);
    }

    public static void main(String[] arguments) throws Exception {
        TransactionCalls calls = new TransactionCalls(arguments[0]);
        calls.prepare();
        calls.oneEpochForAll();
        calls.fencing();
        calls.goingOn();
        calls.anEpochForEach();
        calls.verification();
        calls.offsets();
        calls.timeOuts();
        System.out.println("done");
    }

    private void oneEpochForAll() throws Exception {
        begin("one epoch");
        Producer producer = init("a", 3, null, TIMEOUT_MS);
        end("a", 1, producer, true);
        end("a", 1, producer, false);
        add("a", 0, producer, 0);
        state("a");
        send("a", 9, producer, 0, 0);
        end("a", 1, producer, true);
        state("a");
        end("a", 1, producer, true);
        end("a", 1, producer, false);
        end("a", 2, producer.at(1), true);
        end("a", 2, STRANGER, true);
        add("a", 0, producer, 1);
        end("a", 1, producer, false);
        state("a");
        end("a", 1, producer, false);
        end("a", 1, producer, true);
    }

    private void fencing() throws Exception {
        begin("fencing");
        Producer old = init("b", 3, null, TIMEOUT_MS);
        Producer next = init("b", 3, null, TIMEOUT_MS);
        add("b", 0, old, 0);
        add("b", 2, old, 0);
        add("b", 2, STRANGER, 0);
        add("b", 0, next, 0);
        init("b", 4, null, TIMEOUT_MS);
        state("b");
        end("b", 1, next, true);
        end("b", 3, next, true);
    }

    private void goingOn() throws Exception {
        begin("going on");
        Producer first = init("c", 4, null, TIMEOUT_MS);
        Producer second = init("c", 4, first, TIMEOUT_MS);
        init("c", 4, first, TIMEOUT_MS);
        init("c", 4, first.at(-1), TIMEOUT_MS);
        init("c", 3, STRANGER, TIMEOUT_MS);
        Producer third = init("c", 4, second, TIMEOUT_MS);
        init("c", 4, null, 99_999_999);
        add("c", 3, third, 0);
        init("c", 4, third, TIMEOUT_MS);
        state("c");
        Producer last = init("c", 4, null, TIMEOUT_MS);
        add("c", 3, last, 0);
        init("c", 4, last.at(-3), TIMEOUT_MS);
        state("c");
    }

    private void anEpochForEach() throws Exception {
        begin("an epoch for each");
        Producer first = init("d", 5, null, TIMEOUT_MS);
        end("d", 5, first, true);
        Producer second = end("d", 5, first, false);
        state("d");
        end("d", 5, first, false);
        end("d", 5, first, true);
        end("d", 5, second, true);
        send("d", 12, second, 0, 0);
        Producer third = end("d", 5, second, true);
        state("d");
        end("d", 5, second, true);
        end("d", 5, second, false);
        end("d", 5, third, true);
        Producer fourth = end("d", 5, third, false);
        end("d", 5, first, true);
        send("d", 12, third, 0, 0);
        send("d", 12, fourth, 0, 1);
        init("d", 5, fourth, TIMEOUT_MS);
        state("d");
        Producer fifth = init("d", 5, null, TIMEOUT_MS);
        send("d", 12, fifth, 0, 1);
        init("d", 5, null, TIMEOUT_MS);
        end("d", 5, fifth, true);
    }

    private void verification() throws Exception {
        begin("verification");
        Producer producer = init("e", 4, null, TIMEOUT_MS);
        send("e", 9, producer, 0, 2);
        send("e", 11, producer, 0, 2);
        add("e", 3, producer, 2);
        send("e", 9, producer, 0, 2);
        send("e", 9, producer, 1, 1);
        send("e", 9, producer.at(1), 0, 1);
        send("e", 12, producer.at(1), 0, 1);
        send("e", 12, STRANGER, 0, 1);
        send("nobody", 9, producer, 0, 1);
        send("nobody", 12, producer, 0, 1);
        end("e", 3, producer, true);
        state("e");
        send("e", 9, producer, 1, 2);
        state("nobody");
    }

    private void offsets() throws Exception {
        begin("offsets");
        Producer producer = init("f", 4, null, TIMEOUT_MS);
        commit("f", 3, producer, "g", -1, "");
        commit("f", 4, producer, "g", -1, "");
        addOffsets("f", 0, producer, "g");
        commit("f", 3, producer, "g", -1, "");
        commit("f", 3, producer, "g", 3, "m");
        commit("f", 3, producer.at(1), "g", -1, "");
        end("f", 3, producer, true);
        Producer next = init("f", 5, null, TIMEOUT_MS);
        commit("f", 5, next, "h", -1, "");
        commit("f", 5, next, "h", 1, "m");
        end("f", 5, next, true);
        state("f");
        addOffsets("f", 4, next, "g");
        addOffsets("f", 1, next, "g");
    }

    private void timeOuts() throws Exception {
        begin("time-outs");
        Producer producer = init("h", 4, null, SHORT_MS);
        add("h", 3, producer, 0);
        untilAborted("h");
        add("h", 3, producer, 0);
        end("h", 3, producer, true);
        init("h", 4, producer, SHORT_MS);
        Producer next = init("h", 5, null, SHORT_MS);
        send("h", 12, next, 0, 2);
        untilAborted("h");
        end("h", 5, next, true);
        send("h", 12, next, 1, 2);
        init("h", 5, next, SHORT_MS);
    }

    private void begin(String name) {
        part = name;
        step = 0;
    }

    private void prepare() throws Exception {
        CreatableTopicCollection topics = new CreatableTopicCollection();
        topics.add(new CreatableTopic().setName("t").setNumPartitions(3).setReplicationFactor((short) 1));
        call(new CreateTopicsRequest.Builder(new CreateTopicsRequestData().setTimeoutMs(10_000).setTopics(topics))
                .build((short) 5));
        for (byte type : new byte[] {0, 1}) {
            FindCoordinatorRequestData find = new FindCoordinatorRequestData().setKeyType(type).setKey("any");
            this.<FindCoordinatorResponse>again(
                    () -> new FindCoordinatorRequest.Builder(find).build((short) 2), FindCoordinatorResponse::error);
        }
    }

    private Producer init(String id, int version, Producer expected, int timeoutMs) throws Exception {
        InitProducerIdRequestData data =
                new InitProducerIdRequestData().setTransactionalId(id).setTransactionTimeoutMs(timeoutMs);
        if (expected != null) {
            data.setProducerId(expected.id).setProducerEpoch((short) expected.epoch);
        }
        InitProducerIdResponse response = again(
                () -> new InitProducerIdRequest.Builder(data).build((short) version), InitProducerIdResponse::error);
        Producer producer = new Producer(response.data().producerId(), response.data().producerEpoch());
        say("init " + version + " " + name(expected), response.error() + " " + name(producer));
        return producer;
    }

    private void add(String id, int version, Producer producer, int partition) throws Exception {
        Function<AddPartitionsToTxnResponse, Errors> error = response -> Errors.forCode(response.data()
                .resultsByTopicV3AndBelow().iterator().next().resultsByPartition().iterator().next().partitionErrorCode());
        AddPartitionsToTxnResponse response = again(() -> {
            AddPartitionsToTxnTopicCollection topics = new AddPartitionsToTxnTopicCollection();
            topics.add(new AddPartitionsToTxnTopic().setName("t").setPartitions(List.of(partition)));
            AddPartitionsToTxnRequestData data = new AddPartitionsToTxnRequestData()
                    .setV3AndBelowTransactionalId(id)
                    .setV3AndBelowProducerId(producer.id)
                    .setV3AndBelowProducerEpoch((short) producer.epoch)
                    .setV3AndBelowTopics(topics);
            return new AddPartitionsToTxnRequest(data, (short) version);
        }, error);
        say("add " + version + " " + name(producer), error.apply(response));
    }

    private void addOffsets(String id, int version, Producer producer, String group) throws Exception {
        AddOffsetsToTxnRequestData data = new AddOffsetsToTxnRequestData()
                .setTransactionalId(id)
                .setProducerId(producer.id)
                .setProducerEpoch((short) producer.epoch)
                .setGroupId(group);
        Function<AddOffsetsToTxnResponse, Errors> error = response -> Errors.forCode(response.data().errorCode());
        AddOffsetsToTxnResponse response =
                again(() -> new AddOffsetsToTxnRequest.Builder(data).build((short) version), error);
        say("add offsets " + version + " " + name(producer), error.apply(response));
    }

    private void commit(String id, int version, Producer producer, String group, int generation, String member)
            throws Exception {
        TxnOffsetCommitRequestTopic topic = new TxnOffsetCommitRequestTopic()
                .setName("t")
                .setPartitions(List.of(new TxnOffsetCommitRequestPartition().setPartitionIndex(0).setCommittedOffset(5)));
        TxnOffsetCommitRequestData data = new TxnOffsetCommitRequestData()
                .setTransactionalId(id)
                .setGroupId(group)
                .setProducerId(producer.id)
                .setProducerEpoch((short) producer.epoch)
                .setGenerationIdOrMemberEpoch(generation)
                .setMemberId(member)
                .setTopics(List.of(topic));
        Function<TxnOffsetCommitResponse, Errors> error =
                response -> Errors.forCode(response.data().topics().get(0).partitions().get(0).errorCode());
        TxnOffsetCommitResponse response = again(() -> new TxnOffsetCommitRequest(data, (short) version), error);
        say("commit offsets " + version + " " + name(producer) + " " + generation, error.apply(response));
    }

    private Producer end(String id, int version, Producer producer, boolean commits) throws Exception {
        EndTxnRequestData data = new EndTxnRequestData()
                .setTransactionalId(id)
                .setProducerId(producer.id)
                .setProducerEpoch((short) producer.epoch)
                .setCommitted(commits);
        EndTxnResponse response = again(
                () -> new EndTxnRequest.Builder(data, true, version >= 5).build((short) version), EndTxnResponse::error);
        Producer next = new Producer(response.data().producerId(), response.data().producerEpoch());
        say((commits ? "commit " : "abort ") + version + " " + name(producer), response.error() + " " + name(next));
        return next;
    }

    private void send(String id, int version, Producer producer, int sequence, int partition) throws Exception {
        Function<ProduceResponse, Errors> error = response ->
                Errors.forCode(response.data().responses().iterator().next().partitionResponses().get(0).errorCode());
        ProduceResponse response = again(() -> {
            MemoryRecords records = MemoryRecords.withTransactionalRecords(
                    Compression.NONE, producer.id, (short) producer.epoch, sequence, new SimpleRecord("x".getBytes()));
            TopicProduceDataCollection topics = new TopicProduceDataCollection();
            topics.add(new TopicProduceData().setName("t").setPartitionData(
                    new ArrayList<>(List.of(new PartitionProduceData().setIndex(partition).setRecords(records)))));
            ProduceRequestData data = new ProduceRequestData()
                    .setTransactionalId(id)
                    .setAcks((short) -1)
                    .setTimeoutMs(10_000)
                    .setTopicData(topics);
            return new ProduceRequest.Builder((short) version, (short) version, data).build((short) version);
        }, error);
        say("send " + version + " " + name(producer) + " " + sequence, error.apply(response));
    }

    /** Where a transaction stands once it is not being ended any more. */
    private void state(String id) throws Exception {
        DescribeTransactionsResponse response = describe(id);
        for (int tries = 0; stateOf(response).startsWith("Prepare") && tries < TRIES; tries++) {
            Thread.sleep(20);
            response = describe(id);
        }
        var state = response.data().transactionStates().get(0);
        Producer producer = new Producer(state.producerId(), state.producerEpoch());
        say("state", Errors.forCode(state.errorCode()) + " " + stateOf(response) + " " + name(producer));
    }

    private void untilAborted(String id) throws Exception {
        for (int tries = 0; !stateOf(describe(id)).equals("CompleteAbort") && tries < TRIES; tries++) {
            Thread.sleep(50);
        }
        state(id);
    }

    private DescribeTransactionsResponse describe(String id) throws Exception {
        DescribeTransactionsRequestData data = new DescribeTransactionsRequestData().setTransactionalIds(List.of(id));
        return call(new DescribeTransactionsRequest.Builder(data).build((short) 0));
    }

    private static String stateOf(DescribeTransactionsResponse response) {
        return response.data().transactionStates().get(0).transactionState();
    }

    private interface Request {
        AbstractRequest make() throws Exception;
    }

    private <T extends AbstractResponse> T again(Request request, Function<T, Errors> error) throws Exception {
        T response = call(request.make());
        for (int tries = 0; AGAIN.contains(error.apply(response)) && tries < TRIES; tries++) {
            Thread.sleep(20);
            response = call(request.make());
        }
        return response;
    }

    @SuppressWarnings("unchecked")
    private <T extends AbstractResponse> T call(AbstractRequest request) throws Exception {
        RequestHeader header = new RequestHeader(request.apiKey(), request.version(), "calls", ++calls);
        ByteBuffer buffer = request.serializeWithHeader(header);
        DataOutputStream out = new DataOutputStream(socket.getOutputStream());
        byte[] bytes = new byte[buffer.remaining()];
        buffer.get(bytes);
        out.writeInt(bytes.length);
        out.write(bytes);
        out.flush();
        DataInputStream in = new DataInputStream(socket.getInputStream());
        return (T) AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header);
    }

    private String name(Producer producer) {
        if (producer == null || producer.id < 0) {
            return "-";
        }
        if (!ids.contains(producer.id)) {
            ids.add(producer.id);
        }
        return "p" + ids.indexOf(producer.id) + "/" + producer.epoch;
    }

    private void say(String call, Object answer) {
        System.out.println("answer " + part + " " + ++step + ", " + call + " -> " + answer);
    }
}
