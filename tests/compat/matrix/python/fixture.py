"""Writes the topics that every client of the matrix reads, and prints the records that they must return.

fixture.py compacted|transactional|trimmed BOOTSTRAP TOPIC   prints "OFFSET STATE VALUE" for each offset
fixture.py committed BOOTSTRAP GROUP...                      prints "GROUP SUM" of the committed offsets
fixture.py positions BOOTSTRAP GROUP...                      prints "GROUP TYPE TOPIC OFFSET" for each commit
fixture.py share BOOTSTRAP GROUP...                          makes share groups read all committed records
fixture.py create-1|create-3 BOOTSTRAP TOPIC...              creates topics with one or three partitions
fixture.py seal BOOTSTRAP TOPIC...                           appends "end" and prints records like a driver

STATE is "committed", "aborted" or "marker". The expected records follow from the writes, not from a read.
"""

import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic

ACTION, BOOTSTRAP, *NAMES = sys.argv[1:]
LIMIT_S = 60
# Longer than the upload interval and segment.ms, so that the next batch is in another object.
PAUSE_S = 0.3

admin = AdminClient({"bootstrap.servers": BOOTSTRAP})


@dataclass
class Entry:
    offset: int
    state: str
    key: str
    value: str | None


class Log:
    """A topic of one partition, and everything that was written to it."""

    def __init__(self, topic: str, config: dict[str, str]) -> None:
        self.topic = topic
        self.entries: list[Entry] = []
        new_topic = NewTopic(topic, 1, 1, config={"retention.ms": "-1", **config})
        admin.create_topics([new_topic])[topic].result(LIMIT_S)

    def write(
        self, producer: Producer, records: Iterable[tuple[str, str | None]], state: str = "committed"
    ) -> None:
        for key, value in records:
            producer.produce(self.topic, value, key, 0)
            self.entries.append(Entry(len(self.entries), state, key, value))
        if producer.flush(LIMIT_S):
            sys.exit(f"{self.topic}: records were not delivered")

    def end_transaction(self, end: Callable[[float], None]) -> None:
        end(LIMIT_S)
        self.entries.append(Entry(len(self.entries), "marker", "", "marker"))
        # The marker is written after the call returns.
        self.wait("the marker", lambda consumer: self.high_watermark(consumer) == len(self.entries))

    def high_watermark(self, consumer: Consumer) -> int:
        return int(consumer.get_watermark_offsets(TopicPartition(self.topic, 0), LIMIT_S)[1])

    def offsets(self, consumer: Consumer) -> list[int | None]:
        consumer.assign([TopicPartition(self.topic, 0, 0)])
        found = []
        while (message := consumer.poll(LIMIT_S)) is not None and message.error() is None:
            found.append(message.offset())
        return found

    def wait(self, what: str, reached: Callable[[Consumer], bool]) -> None:
        consumer = Consumer(
            {
                "bootstrap.servers": BOOTSTRAP,
                "group.id": "fixture",
                "enable.auto.commit": False,
                "enable.partition.eof": True,
                "isolation.level": "read_uncommitted",
            }
        )
        deadline = time.monotonic() + LIMIT_S
        while not reached(consumer):
            if time.monotonic() > deadline:
                sys.exit(f"{self.topic}: timed out waiting for {what}")
            time.sleep(0.1)
        consumer.close()


def new_producer(config: dict[str, str]) -> Producer:
    # flush() ends the linger time, so each write is one batch.
    return Producer({"bootstrap.servers": BOOTSTRAP, "linger.ms": 1000, **config})


def compacted(topic: str) -> list[Entry]:
    """Has gaps of thousands of offsets and many objects at its start and between the records that remain."""
    config = {"cleanup.policy": "compact", "segment.ms": "200", "min.cleanable.dirty.ratio": "0"}
    log = Log(topic, config)
    plain, gzip = new_producer({}), new_producer({"compression.type": "gzip"})

    def changelog(count: int) -> list[tuple[str, str | None]]:
        return [(f"hot-{number % 50}", str(len(log.entries) + number)) for number in range(count)]

    survivors: list[tuple[Producer, list[tuple[str, str | None]]]] = [
        (plain, [("alone", "alone")]),
        (gzip, [("first", "first"), *changelog(100)]),
        (plain, [*changelog(100), ("middle", "middle"), ("hot-0", "0"), ("deleted", None), *changelog(100)]),
    ]
    for producer, records in survivors:
        for _ in range(5):
            log.write(plain, changelog(2000))
            time.sleep(PAUSE_S)
        log.write(producer, records)
    time.sleep(PAUSE_S)
    log.write(plain, changelog(2000))
    time.sleep(PAUSE_S)
    log.write(plain, [("end", "end")])

    newest = sorted({entry.key: entry for entry in log.entries}.values(), key=lambda entry: entry.offset)
    log.wait("compaction", lambda consumer: log.offsets(consumer) == [entry.offset for entry in newest])
    # A later release must serve the topic as it is now, without compacting it again.
    policy = ConfigEntry("cleanup.policy", "delete", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ConfigResource.Type.TOPIC, topic, incremental_configs=[policy])
    admin.incremental_alter_configs([resource])[resource].result(LIMIT_S)
    return newest


def transactional(topic: str) -> list[Entry]:
    """Starts with an aborted transaction, and has committed and aborted ones that overlap."""
    log = Log(topic, {})
    first, second = (new_producer({"transactional.id": f"{topic}-{number}"}) for number in range(2))
    first.init_transactions(LIMIT_S)
    second.init_transactions(LIMIT_S)
    for turn in range(3):
        first.begin_transaction()
        second.begin_transaction()
        for part in range(2):
            log.write(first, [("key", f"aborted-{turn}-{part}-{n}") for n in range(3)], "aborted")
            log.write(second, [("key", f"committed-{turn}-{part}-{n}") for n in range(3)])
        log.end_transaction(first.abort_transaction)
        log.end_transaction(second.commit_transaction)
        first, second = second, first
    log.write(new_producer({}), [("end", "end")])
    return log.entries


def trimmed(topic: str) -> list[Entry]:
    """Starts in the middle of a batch, after DeleteRecords."""
    log, producer, start = Log(topic, {}), new_producer({}), 35
    for batch in range(10):
        log.write(producer, [("key", f"{batch}-{number}") for number in range(10)])
    log.write(producer, [("end", "end")])
    for deleted in admin.delete_records([TopicPartition(topic, 0, start)]).values():
        deleted.result(LIMIT_S)
    return log.entries[start:]


def committed(group: str) -> int:
    found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(LIMIT_S)
    for partition in found.topic_partitions:
        if partition.error is not None:
            raise KafkaException(partition.error)
    return sum(max(partition.offset, 0) for partition in found.topic_partitions if partition.topic == group)


def print_positions(group: str) -> None:
    kind = admin.describe_consumer_groups([group])[group].result(LIMIT_S).type.name.lower()
    found = admin.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)])[group].result(LIMIT_S)
    for partition in found.topic_partitions:
        print(group, kind, partition.topic, partition.offset)


def configure_share_group(group: str) -> None:
    configs = {"share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed"}
    entries = [
        ConfigEntry(key, value, incremental_operation=AlterConfigOpType.SET) for key, value in configs.items()
    ]
    resource = ConfigResource(ConfigResource.Type.GROUP, group, incremental_configs=entries)
    admin.incremental_alter_configs([resource])[resource].result(LIMIT_S)


def seal(topic: str) -> None:
    producer = new_producer({})
    producer.produce(topic, "end", "end", 0)
    producer.flush(LIMIT_S)
    config = {"group.id": "fixture", "enable.auto.commit": "false", "check.crcs": "true"}
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "fetch.wait.max.ms": 50, **config})
    consumer.assign([TopicPartition(topic, 0, 0)])
    value = ""
    while value != "end":
        if (message := consumer.poll(LIMIT_S)) is None or message.error() is not None:
            sys.exit(f"{topic}: cannot read to the end: {message and message.error()}")
        key, value = ((part or b"").decode() for part in (message.key(), message.value()))
        print(topic, message.offset(), message.timestamp()[1], key, value)
    consumer.close()


WRITERS = {"compacted": compacted, "transactional": transactional, "trimmed": trimmed}

for name in NAMES:
    if ACTION == "committed":
        print(name, committed(name))
    elif ACTION == "positions":
        print_positions(name)
    elif ACTION == "share":
        configure_share_group(name)
    elif ACTION == "seal":
        seal(name)
    elif ACTION.startswith("create-"):
        admin.create_topics([NewTopic(name, int(ACTION.removeprefix("create-")), 1)])[name].result(LIMIT_S)
    else:
        for entry in WRITERS[ACTION](name):
            print(entry.offset, entry.state, entry.value or "")
