"""Produce 0-2, Fetch 0-3 and ListOffsets 0, with the message formats 0 and 1."""

import time

from brokers import KAFKA_3
from clients import Producer
from codec import Message
from exchange import Exchange, Topic
from formats import (
    CODEC_BITS,
    GZIP,
    LOG_APPEND_TIME,
    LZ4,
    SNAPPY,
    TIMESTAMP,
    Record,
    batch,
    message,
    read_records,
    wrapper,
)

RELEASES = [KAFKA_3]

LATEST, EARLIEST = -1, -2


def timestamp(value: int) -> str:
    return "now" if abs(value - time.time() * 1000) < 600_000 else str(value)


def produce(
    x: Exchange, label: str, version: int, topic: Topic, records: bytes, index: int = 0, acks: int = -1
) -> None:
    data = [{"Name": topic.name, "PartitionData": [{"Index": index, "Records": records}]}]
    try:
        response = x.call("Produce", version, Acks=acks, TimeoutMs=30_000, TopicData=data)
    except ConnectionError:
        x.connection = x.connect()
        x.note(label, "disconnected")
        return
    partition = response["Responses"][0]["PartitionResponses"][0]
    x.note(label, partition | {"LogAppendTimeMs": timestamp(partition.get("LogAppendTimeMs", -1))})


def shown(data: bytes, first_offset: int) -> list[str]:
    """A client skips messages before its position, and an incomplete message unless it is the only one."""
    records = list({record.offset: record for record in read_records(data)}.values())
    if data and not records:
        return [f"{len(data)} bytes of an incomplete message"]
    return [describe(record) for record in records if record.offset >= first_offset]


def describe(record: Record) -> str:
    value = record.value and record.value[:8]
    kind = "appended" if record.attributes & ~CODEC_BITS == LOG_APPEND_TIME else "created"
    when = f"{kind} {timestamp(record.timestamp)}"
    return f"{record.offset} magic {record.magic} key {record.key!r} value {value!r} {when}"


def fetch(
    x: Exchange,
    label: str,
    version: int,
    topic: Topic,
    offset: int = 0,
    limit: int = 1 << 20,
    **fields: object,
) -> None:
    topics = [{"Topic": topic.name, "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": limit}]}]
    response = x.call("Fetch", version, **({"MaxWaitMs": 100, "MinBytes": 1, "Topics": topics} | fields))
    partitions = [partition for each in response["Responses"] for partition in each["Partitions"]]
    for partition in partitions:
        partition["Records"] = shown(partition["Records"] or b"", offset)
        # Clients ignore the high watermark of a partition with an error.
        if partition["ErrorCode"]:
            del partition["HighWatermark"]
    x.note(label, partitions)


def three_messages(magic: int, offsets: tuple[int, ...] = (0, 1, 2)) -> bytes:
    records = [Record(b"one", b"key"), Record(b""), Record(None, b"")]
    return b"".join(
        message(magic, Record(record.value, record.key, TIMESTAMP + index, offset=offset))
        for index, (record, offset) in enumerate(zip(records, offsets, strict=True))
    )


def scenario_produce(x: Exchange) -> None:
    topic = x.create_topic("t")
    for version in (0, 1, 2):
        for magic in (0, 1):
            produce(
                x, f"version {version} with magic {magic}", version, topic, message(magic, Record(b"v", b"k"))
            )
    produce(x, "three messages with wrong offsets", 2, topic, three_messages(1, (7, 7, 0)), acks=1)
    produce(x, "no timestamp", 2, topic, message(1, Record(b"v", timestamp=-1)))
    produce(x, "a batch of format 2 in version 2", 2, topic, batch([Record(b"v")]))
    data = [{"Name": topic.name, "PartitionData": [{"Records": message(0, Record(b"unacked"))}]}]
    x.connection.send("Produce", 0, {"Acks": 0, "TimeoutMs": 30_000, "TopicData": data})
    produce(x, "after a request without acknowledgement", 0, topic, message(0, Record(b"last")))
    fetch(x, "read as batches", 4, topic)


def scenario_codecs(x: Exchange) -> None:
    for name, codec in {"gzip": GZIP, "snappy": SNAPPY, "lz4": LZ4}.items():
        topic = x.create_topic(name, configs={"compression.type": "uncompressed"})
        for magic in (0, 1):
            produce(x, f"{name} with magic {magic}", 2, topic, wrapper(magic, codec, three_messages(magic)))
        fetch(x, f"read {name}", 4, topic)
    topic = x.create_topic("t")
    produce(x, "wrong inner offsets", 2, topic, wrapper(1, GZIP, three_messages(1, (5, 5, 5))))
    produce(x, "two wrappers", 2, topic, wrapper(1, GZIP, three_messages(1)) * 2)


def scenario_invalid_produce(x: Exchange) -> None:
    valid = message(1, Record(b"value"))
    future = Record(b"v", timestamp=int(time.time() * 1000) + 7_200_000)
    topic = x.create_topic(
        "t", configs={"max.message.bytes": "1000", "message.timestamp.after.max.ms": "3600000"}
    )
    for label, records in {
        "a wrong checksum": valid[:-1] + b"x",
        "a wrong inner checksum": wrapper(1, GZIP, valid[:-1] + b"x"),
        "no bytes": b"",
        "a truncated message": valid[:-1],
        "an empty wrapper": wrapper(1, GZIP, b""),
        "a wrapper without a value": message(1, Record(None, attributes=GZIP)),
        "a wrapper with garbage": message(1, Record(b"garbage", attributes=GZIP)),
        "nested wrappers": wrapper(1, GZIP, wrapper(1, GZIP, valid)),
        "another magic inside": wrapper(1, GZIP, message(0, Record(b"v"))),
        "zstd": message(1, Record(b"v", attributes=4)),
        "a large message": message(1, Record(b"v" * 2_000)),
        "a timestamp in the future": message(1, future),
    }.items():
        produce(x, label, 2, topic, records)
    produce(x, "an absent topic", 0, x.absent_topic(), valid)
    produce(x, "an absent partition", 1, topic, valid, index=7)
    produce(x, "acks 2", 0, topic, valid, acks=2)
    produce(
        x, "no key in a compacted topic", 2, x.create_topic("c", configs={"cleanup.policy": "compact"}), valid
    )
    produce(x, "format 1 in version 3", 3, topic, valid)
    produce(x, "a truncated second message", 2, x.create_topic("u"), valid + valid[:-1])


def scenario_log_append_time(x: Exchange) -> None:
    topic = x.create_topic("t", configs={"message.timestamp.type": "LogAppendTime"})
    for magic in (0, 1):
        produce(x, f"produce magic {magic}", 2, topic, message(magic, Record(b"v")))
    for version in (1, 2, 4):
        fetch(x, f"fetch {version}", version, topic)


def scenario_fetch(x: Exchange) -> None:
    topic = x.create_topic("t")
    x.produce(
        topic,
        batch([Record(b"one", b"key", headers={"name": b"value"}), Record(None, b"key", TIMESTAMP + 1)]),
    )
    x.produce(topic, batch([Record(b"packed"), Record(b"packed", timestamp=TIMESTAMP + 2)], GZIP))
    for version in range(4):
        fetch(x, f"version {version}", version, topic)
        fetch(x, f"version {version} inside a batch", version, topic, 3)
        fetch(x, f"version {version} at the end", version, topic, 4)
        fetch(x, f"version {version} beyond the end", version, topic, 5)
        fetch(x, f"version {version} of an absent topic", version, x.absent_topic())
    fetch(x, "a negative offset", 0, topic, -1)
    fetch(x, "no topic", 0, topic, Topics=[])


def scenario_fetch_limits(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    for partition in (0, 0, 1):
        x.produce(topic, batch([Record(b"v" * 1_000)]), partition)
    for version in range(4):
        fetch(x, f"version {version} below the first message", version, topic, limit=100)
        fetch(x, f"version {version} between two messages", version, topic, limit=1_500)
    both = [
        {"Topic": topic.name, "Partitions": [{"Partition": p, "PartitionMaxBytes": 1 << 20} for p in (0, 1)]}
    ]
    fetch(x, "the limit of the response", 3, topic, MaxBytes=100, Topics=both)


def scenario_fetch_transactions(x: Exchange) -> None:
    # Without this option Kafka starts a new segment at the first marker, and a fetch ends with its segment.
    topic = x.create_topic("t", configs={"segment.ms": str(2**60)})
    producer = Producer(x)
    for value, committed in ((b"commit", True), (b"abort", False)):
        producer.send(topic, value)
        producer.end(committed)
    producer.send(topic, b"open")
    for version in (0, 3):
        fetch(x, f"version {version}", version, topic)
        fetch(x, f"version {version} at a marker", version, topic, 3)
    producer.end(committed=True)
    fetch(x, "only a marker remains", 3, topic, 5)


def scenario_list_offsets(x: Exchange) -> None:
    def list_offsets(label: str, topic: Topic, when: int, count: int = 1, index: int = 0) -> None:
        partitions: list[Message] = [{"PartitionIndex": index, "Timestamp": when, "MaxNumOffsets": count}]
        x.step(label, "ListOffsets", 0, ReplicaId=-1, Topics=[{"Name": topic.name, "Partitions": partitions}])

    topic = x.create_topic("t")
    for state in ("empty", "filled"):
        list_offsets(f"latest when {state}", topic, LATEST)
        list_offsets(f"earliest when {state}", topic, EARLIEST)
        list_offsets(f"ten latest when {state}", topic, LATEST, 10)
        list_offsets(f"ten earliest when {state}", topic, EARLIEST, 10)
        x.produce(topic, batch([Record(b"v")] * 3))
    list_offsets("no offsets", topic, LATEST, 0)
    list_offsets("a time before the log", topic, 1_000)
    list_offsets("a time in the future", topic, int(time.time() * 1000) + 60_000)
    list_offsets("an absent topic", x.absent_topic(), LATEST)
    list_offsets("an absent partition", topic, LATEST, index=7)
    x.require(
        "DeleteRecords", 2, Topics=[{"Name": topic.name, "Partitions": [{"Offset": 4}]}], TimeoutMs=30_000
    )
    list_offsets("earliest after a deletion", topic, EARLIEST)
    fetch(x, "fetch before the log start offset", 1, topic, 3)
