"""Defaults, limits and invalid requests of the APIs that every client uses."""

import struct
import time
from collections.abc import Sequence

from brokers import KAFKA_4
from codec import CLIENT_ID, Message
from exchange import BROKER_RESOURCE, TOPIC_RESOURCE, UNKNOWN_ID, Exchange, error_names, succeeded
from formats import (
    CONTROL,
    GZIP,
    LZ4,
    SNAPPY,
    TIMESTAMP,
    TRANSACTIONAL,
    ZSTD,
    Record,
    batch,
    compress,
    encode_record,
    raw_batch,
)

RELEASES = [KAFKA_4]
# The scenarios need a broker that has no authorizer, creates topics on demand and has no other groups.
DEFAULT_OPTIONS = True

SET, DELETE, APPEND, SUBTRACT = range(4)
ANY = 1
TOPIC_CONFIGS = {
    "compacted": {"cleanup.policy": "compact"},
    "small": {"max.message.bytes": "1000"},
    "stamped": {"message.timestamp.type": "LogAppendTime"},
}
BROKER_OPTIONS = """
node.id process.roles broker.rack controller.quorum.bootstrap.servers controller.quorum.voters listeners
advertised.listeners listener.security.protocol.map socket.request.max.bytes queued.max.request.bytes
max.connections max.connections.per.ip connections.max.idle.ms max.incremental.fetch.session.cache.slots
fetch.max.bytes num.partitions default.replication.factor auto.create.topics.enable min.insync.replicas
message.max.bytes compression.type log.cleanup.policy log.retention.ms log.retention.minutes
log.retention.hours log.retention.bytes log.retention.check.interval.ms log.segment.bytes
log.message.timestamp.type log.message.timestamp.before.max.ms log.message.timestamp.after.max.ms
offsets.topic.num.partitions offsets.topic.replication.factor offsets.retention.minutes
offsets.retention.check.interval.ms offset.metadata.max.bytes group.initial.rebalance.delay.ms
group.min.session.timeout.ms group.max.session.timeout.ms group.max.size producer.id.expiration.ms
""".split()
THREE_RECORDS = b"".join(encode_record(Record(b"abc" * 9, b"k"), delta) for delta in range(3))
COMPRESSED = {
    "gzip": (GZIP, compress(GZIP, THREE_RECORDS, 2).hex()),
    "snappy": (
        SNAPPY,
        "82534e415050590000000001000000010000001d692444000000026b366162635e030010004400000286230000047a2300",
    ),
    "lz4": (
        LZ4,
        "04224d1860408222000000af44000000026b366162630300055f004400000223000f1f0423000750636162630000000000",
    ),
    "zstd": (ZSTD, "28b52ffd2069dd00008044000000026b366162630044000002040300a01146395ad02101"),
}


def exact(value: object, *omitted: str) -> object:
    """Quotes the values of a response, so that the transcript distinguishes null, zero and empty values."""
    if isinstance(value, dict):
        kept = [name for name in value if name not in omitted]
        return {name: value[name] if name == "ErrorCode" else exact(value[name], *omitted) for name in kept}
    return [exact(element, *omitted) for element in value] if isinstance(value, list) else repr(value)


def step(x: Exchange, label: str, api: str, version: int, *omitted: str, **request: object) -> Message:
    """Sends a request once, and records the exact response without the omitted fields."""
    response = x.connection.call(api, version, request)
    x.note(label, exact(response, *omitted))
    return response


def create_topic(x: Exchange, suffix: str = "plain", partitions: int = 1) -> str:
    return x.create_topic(suffix, partitions, {"retention.ms": "-1"} | TOPIC_CONFIGS.get(suffix, {})).name


def describe_configs(x: Exchange, kind: int, name: str, keys: list[str] | None = None) -> Message:
    resources = [{"ResourceType": kind, "ResourceName": name, "ConfigurationKeys": keys}]
    response = x.call(
        "DescribeConfigs", 3, Resources=resources, IncludeSynonyms=True, IncludeDocumentation=True
    )
    return dict(response["Results"][0])


def scenario_describe_configs(x: Exchange) -> None:
    for topic in ("plain", "compacted", "small"):
        configs = describe_configs(x, TOPIC_RESOURCE, create_topic(x, topic))["Configs"]
        for config in sorted(configs, key=lambda config: config["Name"]):
            config["Documented"] = bool(config["Documentation"])
            x.note(f"{topic} {config['Name']}", exact(config, "Name"))
    x.note_errors("an absent topic", describe_configs(x, TOPIC_RESOURCE, "absent"))
    x.note_errors("an invalid topic name", describe_configs(x, TOPIC_RESOURCE, "a b"))
    x.note_errors("another broker", describe_configs(x, BROKER_RESOURCE, "99"))
    x.note_errors("an invalid broker id", describe_configs(x, BROKER_RESOURCE, "one"))
    x.note("one key", describe_configs(x, TOPIC_RESOURCE, x.topic_name("plain"), ["retention.ms"]))
    configs = describe_configs(x, BROKER_RESOURCE, "1", BROKER_OPTIONS)["Configs"]
    for config in sorted(configs, key=lambda config: config["Name"]):
        x.note(f"type of the broker's {config['Name']}", config["ConfigType"])


def scenario_alter_configs(x: Exchange) -> None:
    topic = create_topic(x)

    def alter(label: str, *changes: tuple[str, int, str | None], name: str = topic, **fields: object) -> None:
        configs = [{"Name": key, "ConfigOperation": action, "Value": value} for key, action, value in changes]
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": name, "Configs": configs}
        x.note_errors(label, x.call("IncrementalAlterConfigs", 0, Resources=[resource], **fields))

    def value(key: str) -> object:
        return x.configs(TOPIC_RESOURCE, topic)[key]["Value"]

    alter("an absent topic", ("retention.ms", SET, "1"), name="absent")
    alter("a key twice", ("retention.ms", SET, "1"), ("retention.ms", SET, "2"))
    alter("an unknown operation", ("retention.ms", 9, "1"))
    alter("null", ("retention.ms", SET, None))
    alter("an invalid value", ("cleanup.policy", SET, "shred"))
    alter("validate only", ("retention.ms", SET, "123"), ValidateOnly=True)
    x.note("the value after the validation", value("retention.ms"))
    alter("append", ("cleanup.policy", APPEND, "compact"))
    alter("append again", ("cleanup.policy", APPEND, "compact"))
    x.until("the policy is appended once", lambda: value("cleanup.policy") == "delete,compact")
    alter("subtract", ("cleanup.policy", SUBTRACT, "compact"))
    x.until("the policy is subtracted", lambda: value("cleanup.policy") == "delete")
    alter("delete", ("cleanup.policy", DELETE, None))
    alter("delete an unknown key", ("retention.ms", DELETE, None), ("no.such.config", DELETE, None))


def scenario_acls(x: Exchange) -> None:
    filters = dict.fromkeys(["ResourceTypeFilter", "PatternTypeFilter", "Operation", "PermissionType"], ANY)
    step(x, "describe without an authorizer", "DescribeAcls", 1, **filters)


def produce(
    x: Exchange, records: bytes, topic: str, partition: int = 0, acks: int = -1, version: int = 8
) -> object:
    data = [{"Name": topic, "PartitionData": [{"Index": partition, "Records": records}]}]
    response = x.connection.call("Produce", version, {"Acks": acks, "TimeoutMs": 30_000, "TopicData": data})
    result = response["Responses"][0]["PartitionResponses"][0]
    if result["LogAppendTimeMs"] > 0:
        result["LogAppendTimeMs"] = "set"
    for error in result.get("RecordErrors", []):
        error["Explained"] = bool(error["BatchIndexErrorMessage"])
    # Kafka returns the log start offset with only some errors, and clients ignore it.
    return exact(result) if succeeded(result) else exact(result, "LogStartOffset")


def fetch(
    x: Exchange, label: str, topic: str | None, position: Message, version: int = 11, **fields: object
) -> int:
    """Records the offsets and the largest timestamp of each batch, and returns the session id."""
    partitions = [{"PartitionMaxBytes": 1 << 20} | position]
    topics = [{"Topic": topic, "TopicId": UNKNOWN_ID, "Partitions": partitions}] if topic else []
    response = x.call("Fetch", version, MaxWaitMs=100, MinBytes=1, Topics=topics, **fields)
    results = [result for found in response["Responses"] for result in found["Partitions"]]
    for result in results:
        data, batches = result["Records"] or b"", []
        while len(data) >= 61:
            base, length, last_delta, max_timestamp = struct.unpack_from(">qi11xi8xq", data)
            batches.append((base, base + last_delta, max_timestamp))
            data = data[12 + length :]
        result |= {"Records": batches, "TrailingBytes": len(data)}
    summary = {"ErrorCode": response["ErrorCode"], "Session": response["SessionId"] != 0, "Results": results}
    offsets = [] if succeeded(response) else ["HighWatermark", "LastStableOffset", "LogStartOffset"]
    x.note(label, exact(summary, "AbortedTransactions", *offsets))
    return int(response["SessionId"])


def scenario_log(x: Exchange) -> None:
    topic = create_topic(x, partitions=2)
    for part in (write_log, read_log, list_offsets, delete_records):
        part(x, topic)


def write_log(x: Exchange, plain: str) -> None:
    def send(label: str, records: bytes, topic: str = plain, **options: int) -> None:
        x.note(f"produce {label}", produce(x, records, topic, **options))

    small, compacted, stamped = (create_topic(x, suffix) for suffix in ("small", "compacted", "stamped"))
    record = Record(b"a")
    valid, payload = batch([record]), encode_record(record, 0)
    send("one record", valid)
    send("three records", batch([Record(b"b", timestamp=TIMESTAMP + 5_000)] * 3))
    send("in version 5", valid, version=5)
    send("to an absent topic", valid, "absent")
    send("to an absent partition", valid, partition=7)
    send("to an invalid topic name", valid, "a b")
    for acks in (2, -2, 1):
        send(f"with acks {acks}", valid, acks=acks)
    send("a wrong checksum", valid[:20] + bytes([valid[20] ^ 1]) + valid[21:])
    for magic in (1, 3):
        send(f"magic {magic}", valid[:16] + bytes([magic]) + valid[17:])
    send("two batches", valid + valid)
    send("no records", b"")
    send("an empty batch", raw_batch(b"", 0))
    send("a truncated batch", batch([Record(b"abc" * 100)])[:-10])
    send("a control batch", batch([record], CONTROL))
    send("without a transactional id", batch([record], TRANSACTIONAL, (9, 0, 0)))
    send("too large a count", raw_batch(payload, 2, last_delta=0))
    send("too large a last delta", raw_batch(payload, 1, last_delta=5))
    send("a first delta of 1", raw_batch(encode_record(record, 1), 1))
    send("a base offset of 77", struct.pack(">q", 77) + valid[8:])
    send("above the size limit", batch([Record(b"x" * 2_000)]), small)
    send("below the size limit", batch([Record(b"x" * 500)]), small)
    send("no key to a compacted topic", batch([Record(b"a", b"k"), record]), compacted)
    send("keys to a compacted topic", batch([Record(b"a", b"k"), Record(b"b", b"l")]), compacted)
    send("two hours ahead", batch([Record(b"a", timestamp=int(time.time() + 7_200) * 1_000)]))
    send("with log append time", valid, stamped)
    send("zstd in version 5", raw_batch(bytes.fromhex("28b52ffd2000010000"), 1, ZSTD), version=5)
    send("an unknown codec", batch([record], 6))


def read_log(x: Exchange, topic: str) -> None:
    # Offset 2 is inside a batch, and 7 is the end of the log.
    for offset in (0, 2, 7, 1_000, -1):
        fetch(x, f"fetch at {offset}", topic, {"FetchOffset": offset})
    fetch(x, "fetch one byte", topic, {"FetchOffset": 1, "PartitionMaxBytes": 1}, MaxBytes=1)
    fetch(x, "fetch 100 bytes", topic, {"PartitionMaxBytes": 100})
    fetch(x, "fetch committed records", topic, {}, IsolationLevel=1)
    fetch(x, "fetch an absent topic", "absent", {})
    fetch(x, "fetch an absent partition", topic, {"Partition": 9})
    fetch(x, "fetch with a newer leader epoch", topic, {"CurrentLeaderEpoch": 1_000})
    fetch(x, "fetch in an unknown session", topic, {}, SessionId=12345, SessionEpoch=1)
    session = fetch(x, "fetch in a new session", topic, {}, SessionEpoch=0)
    fetch(x, "fetch in the session", None, {}, SessionId=session, SessionEpoch=1)
    fetch(x, "fetch with a wrong session epoch", None, {}, SessionId=session, SessionEpoch=9)
    for version in (13, 16):
        fetch(x, f"fetch {version} of an unknown topic id", "absent", {}, version)


def list_offsets(x: Exchange, topic: str) -> None:
    def offset(label: str, name: str = topic, **fields: int) -> None:
        topics = [{"Name": name, "Partitions": [{"Timestamp": -1} | fields]}]
        step(x, f"offset {label}", "ListOffsets", 5, "LeaderEpoch", ReplicaId=-1, Topics=topics)

    def end(label: str, name: str = topic, **fields: int) -> None:
        step(x, f"end {label}", "OffsetForLeaderEpoch", 3, Topics=[{"Topic": name, "Partitions": [fields]}])

    for timestamp in (-1, -2, -3, -7, 0, TIMESTAMP, TIMESTAMP + 1, TIMESTAMP + 5_000, TIMESTAMP + 5_001):
        offset(f"at {timestamp}", Timestamp=timestamp)
    offset("at the current time", Timestamp=int(time.time() * 1_000))
    offset("of an absent topic", "absent")
    offset("of an absent partition", PartitionIndex=9)
    offset("with a newer leader epoch", CurrentLeaderEpoch=1_000)
    end("of an unknown epoch", LeaderEpoch=1_000)
    end("of no epoch", LeaderEpoch=-1)
    end("with a newer leader epoch", CurrentLeaderEpoch=1_000)
    end("of an absent topic", "absent")


def delete_records(x: Exchange, topic: str) -> None:
    def delete(label: str, name: str, **fields: int) -> None:
        topics = [{"Name": name, "Partitions": [fields]}]
        step(x, f"delete records {label}", "DeleteRecords", 1, Topics=topics, TimeoutMs=30_000)

    for offset in (2, 1, 1_000, -5):
        delete(f"before {offset}", topic, Offset=offset)
    delete("of an absent partition", topic, PartitionIndex=9)
    delete("of an absent topic", "absent")
    delete("of a compacted topic", x.topic_name("compacted"), Offset=1)
    fetch(x, "fetch deleted records", topic, {})


def scenario_compression(x: Exchange) -> None:
    """The batches have a valid header and checksum."""
    topic = create_topic(x)

    def send(label: str, codec: int, payload: bytes, count: int = 3, latest: int = TIMESTAMP) -> None:
        result = produce(x, raw_batch(payload, count, codec, latest=latest), topic)
        # Kafka does not catch all exceptions of its decompressors.
        is_refused = next(error_names(result)) in ("INVALID_RECORD", "UNKNOWN_SERVER_ERROR")
        x.note(label, "refused" if is_refused else result)

    for name, (codec, digits) in COMPRESSED.items():
        payload = bytes.fromhex(digits)
        send(f"{name}, valid", codec, payload)
        send(f"{name}, garbage", codec, b"not compressed at all, whatever the header says")
        send(f"{name}, no bytes", codec, b"")
        send(f"{name}, truncated", codec, payload[:-5])
        send(f"{name}, the first half", codec, payload[: len(payload) // 2])
        send(f"{name}, too few records", codec, payload, count=4)
        send(f"{name}, too many records", codec, payload, count=2)
        send(f"{name}, a wrong largest timestamp", codec, payload, latest=5)
    first, second, third = (encode_record(Record(b"a"), delta) for delta in range(3))
    for label, payload, count in [
        ("a trailing byte", THREE_RECORDS + b"\0", 3),
        ("a truncated record", THREE_RECORDS[:-1], 3),
        ("offsets from 1", second + third, 2),
        ("offsets out of order", first + third + second, 3),
        ("a key longer than its record", b"\x10\0\0\0\x40abcd", 1),
    ]:
        send(f"gzip, {label}", GZIP, compress(GZIP, payload, 2), count)
    fetch(x, "the stored batches", topic, {})


def scenario_idempotence(x: Exchange) -> None:
    topic = create_topic(x)
    identity = x.call("InitProducerId", 1, TransactionTimeoutMs=60_000)
    own_id = identity.pop("ProducerId")
    x.note("initialize", exact(identity | {"HasId": own_id >= 0}))
    step(x, "an empty transactional id", "InitProducerId", 1, TransactionalId="", TransactionTimeoutMs=60_000)

    def send(label: str, epoch: int, sequence: int, count: int = 1, producer_id: int = own_id) -> None:
        x.note(label, produce(x, batch([Record(b"s")] * count, 0, (producer_id, epoch, sequence)), topic))

    for attempt in ("", " again"):
        send(f"sequence 0{attempt}", 0, 0)
        send(f"sequence 1{attempt}", 0, 1, count=2)
    send("a gap", 0, 5)
    send("sequence 3", 0, 3)
    send("epoch 1 begins at 3", 1, 3)
    send("epoch 1 begins at 0", 1, 0)
    send("epoch 0 is fenced", 0, 4)
    for sequence in range(1, 7):
        send(f"epoch 1 continues at {sequence}", 1, sequence)
    send("an old duplicate", 1, 0)
    send("a negative sequence", 1, -1)
    send("a new producer begins at 5", 0, 5, producer_id=10**9)


def scenario_topics(x: Exchange) -> None:
    def topic(name: str, partitions: int = 1, **fields: object) -> Message:
        return {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1} | fields

    def assigned(name: str, indexes: Sequence[int], broker: int = 1) -> Message:
        assignments = [{"PartitionIndex": index, "BrokerIds": [broker]} for index in indexes]
        return topic(name, -1, ReplicationFactor=-1, Assignments=assignments)

    def create(label: str, *topics: Message) -> None:
        step(x, f"create {label}", "CreateTopics", 4, Topics=list(topics))

    def grow(label: str, **fields: object) -> None:
        step(x, f"grow {label}", "CreatePartitions", 1, Topics=[{"Name": "valid"} | fields], TimeoutMs=30_000)

    existing = create_topic(x)
    invalid = [topic(name) for name in ("c bad", "", ".", "c" * 250, existing)]
    invalid += [topic("none", 0), topic("negative", -3), topic("null", Configs=[{"Name": "retention.ms"}])]
    invalid += [topic("config", Configs=[{"Name": "no.such", "Value": "1"}])]
    create("valid and invalid topics", topic("valid", 2), *invalid)
    create("twice in one request", topic("twice"), topic("twice", 2))
    create("with assignments", assigned("assigned", [0, 1]))
    create("with assignments and a count", topic("both", 2, Assignments=[{"BrokerIds": [1]}]))
    create("with a gap in the assignments", assigned("gap", [0, 2]))
    create("on an unknown broker", assigned("broker", [0], broker=77))
    create("nothing")
    x.await_topic("valid", 2)
    grow("by one partition", Count=3)
    for count in (3, 1, 0):
        grow(f"from 3 to {count}", Count=count)
    grow("an absent topic", Name="absent", Count=3)
    grow("with too few assignments", Count=6, Assignments=[{"BrokerIds": [1]}])
    step(x, "delete", "DeleteTopics", 3, TopicNames=[existing, "absent", "a b"], TimeoutMs=30_000)


def scenario_metadata(x: Exchange) -> None:
    topics = [{"Name": name} for name in (create_topic(x, partitions=2), "absent", "a b")]
    step(x, "topics", "Metadata", 8, "ClusterId", "LeaderEpoch", Topics=topics, AllowAutoTopicCreation=False)
    x.until(
        "a topic is created on demand", lambda: x.call("Metadata", 8, Topics=[{"Name": "new"}]), succeeded
    )
    step(x, "no topics", "Metadata", 8, "ClusterId", Topics=[], AllowAutoTopicCreation=False)


def join_group(x: Exchange) -> str:
    def join(protocols: Sequence[str] = ("range",), **fields: object) -> Message:
        request: Message = {"GroupId": "g", "SessionTimeoutMs": 10_000, "RebalanceTimeoutMs": 10_000}
        request["Protocols"] = [{"Name": name, "Metadata": b"m"} for name in protocols]
        return x.connection.call("JoinGroup", 5, request | {"ProtocolType": "consumer"} | fields)

    x.require("FindCoordinator", 2, Key="g")
    x.note_errors("a coordinator of an unknown type", x.call("FindCoordinator", 2, Key="g", KeyType=9))
    x.note_errors("join without a group id", join(GroupId=""))
    x.note_errors("join with a short session", join(SessionTimeoutMs=1))
    x.note_errors("join with a long session", join(SessionTimeoutMs=10**9))
    x.note_errors("join as an unknown member", join(MemberId="unknown"))
    x.note_errors("join without protocols", join([]))
    response = join()
    member: str = response["MemberId"]
    assert member.startswith(f"{CLIENT_ID.decode()}-"), member
    x.aliases[repr(member)] = "member"
    x.note("join without a member id", exact(response))
    x.note("join", exact(join(MemberId=member)))
    x.note_errors("join with another type", join(ProtocolType="connect"))
    x.note_errors("join with another protocol", join(["sticky"]))
    return member


def scenario_classic_group(x: Exchange) -> None:
    topic, member = create_topic(x, partitions=2), join_group(x)
    identity: Message = {"GroupId": "g", "MemberId": member, "GenerationId": 1}
    senders = {
        "in a wrong generation": identity | {"GenerationId": 9},
        "as an unknown member": identity | {"MemberId": "unknown"},
        "in an unknown group": identity | {"GroupId": "h"},
        "as the member": identity,
    }

    def commit(label: str, sender: Message = identity, name: str = topic, **fields: object) -> None:
        partition = {"CommittedOffset": 3, "CommittedMetadata": "m"} | fields
        request = sender | {"Topics": [{"Name": name, "Partitions": [partition]}]}
        request["GenerationIdOrMemberEpoch"] = request.pop("GenerationId", -1)
        step(x, f"commit {label}", "OffsetCommit", 7, **request)

    commit("before the sync")
    for label, sender in senders.items():
        assignments = [{"MemberId": sender["MemberId"], "Assignment": b"mine"}]
        step(x, f"sync {label}", "SyncGroup", 3, Assignments=assignments, **sender)
    for label, sender in senders.items():
        step(x, f"heartbeat {label}", "Heartbeat", 3, **sender)
        commit(label, sender)
    step(x, "heartbeat as an unknown instance", "Heartbeat", 3, GroupInstanceId="i", **identity)
    commit("for an absent topic", name="absent")
    commit("for an absent partition", PartitionIndex=9)
    commit("too much metadata", CommittedMetadata="x" * 4_097)
    commit("null metadata", CommittedMetadata=None)
    commit("without a member id", {"GroupId": "g"})
    commit("without a group id", identity | {"GroupId": ""})
    commit("in a group without members", {"GroupId": "simple"})
    administer_groups(x, topic, member)


def administer_groups(x: Exchange, topic: str, member: str) -> None:
    topics = [{"Name": topic, "PartitionIndexes": [0, 1]}, {"Name": "absent", "PartitionIndexes": [0]}]
    for group in ("g", "unknown"):
        step(x, f"offsets of {group}", "OffsetFetch", 5, GroupId=group, Topics=topics)
        step(x, f"all offsets of {group}", "OffsetFetch", 5, GroupId=group)
    step(x, "describe", "DescribeGroups", 4, Groups=["g", "simple", "unknown", ""])
    step(x, "list", "ListGroups", 2)
    for group, suffix in [("unknown", "plain"), ("simple", "absent"), ("simple", "plain")]:
        topics = [{"Name": x.topic_name(suffix), "Partitions": [{"PartitionIndex": 0}]}]
        step(x, f"delete the offsets of {suffix} in {group}", "OffsetDelete", 0, GroupId=group, Topics=topics)
    step(x, "delete a group with members", "DeleteGroups", 1, GroupsNames=["g"])
    for label, group, leaving in [
        ("as an unknown member", "g", {"MemberId": "unknown"}),
        ("as an unknown instance", "g", {"GroupInstanceId": "unknown"}),
        ("an unknown group", "h", {"MemberId": member}),
        ("as the member", "g", {"MemberId": member}),
        ("again", "g", {"MemberId": member}),
    ]:
        step(x, f"leave {label}", "LeaveGroup", 3, GroupId=group, Members=[leaving])
    for label, group in [("an empty group", "g"), ("again", "g"), ("without a group id", "")]:
        step(x, f"delete {label}", "DeleteGroups", 1, GroupsNames=[group])


def scenario_frames(x: Exchange) -> None:
    def header(key: int, version: int) -> bytes:
        return struct.pack(">hhih", key, version, 0, len(CLIENT_ID)) + CLIENT_ID

    def send(label: str, frame: bytes = b"", length: int | None = None) -> None:
        connection = x.connect()
        connection.socket.sendall(struct.pack(">i", length or len(frame)) + frame)
        try:
            x.note(label, connection.receive_frame())
        except ConnectionError:
            x.note(label, "disconnected")

    send("an unknown key", header(999, 0))
    send("an unknown version", header(3, 99))
    send("a removed version of Produce", header(0, 1) + struct.pack(">hii", -1, 1, 0))
    send("three bytes", bytes(3))
    send("an empty frame")
    send("a negative length", length=-1)
    send("a huge length", length=2**31 - 1)
    send("an array longer than its frame", header(3, 1) + struct.pack(">i", 2**31 - 1))
    send("a string longer than its frame", header(12, 3) + struct.pack(">h", 30_000))
    x.connection.send_frame(header(18, 99) + b"\0")
    response = x.connection.receive("ApiVersions", 0)
    response["ApiKeys"] = [api for api in response["ApiKeys"] if api["ApiKey"] == 18]
    x.note("ApiVersions 99", exact(response))
    for name, version in [("good-name", "1.0"), ("bad name!", "1.0"), ("", ""), ("good", "-")]:
        response = x.call("ApiVersions", 3, ClientSoftwareName=name, ClientSoftwareVersion=version)
        x.note_errors(f"ApiVersions of the client '{name}' '{version}'", response)
