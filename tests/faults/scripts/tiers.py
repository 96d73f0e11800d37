"""Writes to topics with different cleanup policies, changes them on request, and verifies what they retain.

tiers.py BOOTSTRAP
Prints "begins", and then produces continuously. Each command is answered with "done":

  run N           produces until each partition has acknowledged N more records
  trim            deletes the older half of the topic "trimmed" with DeleteRecords
  delete TOPIC    deletes a topic; "all" deletes every topic
  sample          verifies a random part of each partition, and lookups by time
  finish          waits until retention has deleted records, stops producing, and disables retention
  verify          verifies all retained records, and lookups by time; the answer includes their number

The producer is idempotent, so record N of a partition has offset N.
"""

from __future__ import annotations

import random
import sys
import threading
import time
from collections.abc import Sequence
from functools import partial

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from seeded import chance
from talk import check, messages, say, told, until
from topics import create_topics, when_served

BOOTSTRAP = sys.argv[1]
RETENTION_MS, RETENTION_BYTES = 10_000, 768 << 10
TOPICS = {
    "kept": {},
    "trimmed": {},
    "doomed": {},
    "timed": {"retention.ms": str(RETENTION_MS)},
    "sized": {"retention.bytes": str(RETENTION_BYTES)},
    "compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.3", "segment.ms": "4000"},
}
PARTITIONS = 3
RECORD_BYTES = 5_000
# Each partition receives one record per interval.
INTERVAL_S = 0.05
# In the compacted topic, a record at an even offset is superseded after this many offsets.
# The other records have unique keys.
KEY_PERIOD = 20
SAMPLE_RECORDS = 100
PADDING = random.Random(1).randbytes(2 * RECORD_BYTES)

errors = []
finished = threading.Event()
# Held while records are produced, so that no record is sent to a deleted topic.
producing = threading.Lock()


def now_ms() -> int:
    return int(time.time() * 1_000)


class Log:
    """The expected content of one partition."""

    def __init__(self, topic: str, partition: int) -> None:
        self.topic, self.partition = topic, partition
        self.timestamps = []
        self.acknowledged = 0
        self.trimmed_to = 0

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"

    def at(self, offset: int) -> TopicPartition:
        return TopicPartition(self.topic, self.partition, offset)

    def record(self, offset: int) -> tuple[bytes, bytes, int]:
        key = f"unique-{offset}" if offset % 2 else f"repeated-{offset % KEY_PERIOD}"
        value = f"{self}@{offset}".encode() + PADDING[offset % RECORD_BYTES :][:RECORD_BYTES]
        return key.encode(), value, self.timestamps[offset]

    def send(self) -> None:
        # Timestamps are not monotonic.
        self.timestamps.append(now_ms() - chance.randrange(300))
        key, value, timestamp = self.record(len(self.timestamps) - 1)
        producer.produce(
            self.topic, value, key, self.partition, on_delivery=self.delivered, timestamp=timestamp
        )

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        if error is not None or message.offset() not in (None, self.acknowledged):
            errors.append((str(self), self.acknowledged, message.offset(), error))
        self.acknowledged += 1

    def start(self) -> int:
        """Returns the log start offset, after checking that the topic's policy allows it."""
        start, _ = when_served(lambda: lookups.get_watermark_offsets(self.at(0), timeout=60))
        if self.topic == "timed":
            check(
                max(self.timestamps[:start], default=0) <= now_ms() - RETENTION_MS,
                self,
                "expired early:",
                start,
            )
        elif self.topic == "sized":
            # Keys and batch headers count toward the size too.
            retained = (len(self.timestamps) - start) * (RECORD_BYTES + 150)
            check(start == 0 or retained >= RETENTION_BYTES, self, "retains only", retained, "bytes")
        elif self.topic != "compacted":
            check(start == self.trimmed_to, self, "starts at", start, "instead of", self.trimmed_to)
        return start

    def required(self, first: int, end: int) -> Sequence[int]:
        """The offsets in a range that neither retention nor compaction may have removed so far."""
        if self.topic == "compacted":
            return [at for at in range(first, end) if at % 2 or at + KEY_PERIOD >= len(self.timestamps)]
        return range(max(first, self.start()), end)


def produce() -> None:
    while True:
        time.sleep(INTERVAL_S)
        with producing:
            if finished.is_set():
                continue
            for log in logs:
                log.send()
            producer.poll(0)


def flush() -> None:
    check(producer.flush(120) == 0, "some records were not acknowledged")


def read(ranges: dict[Log, tuple[int, int]]) -> dict[Log, list[int]]:
    """Compares a range of offsets of each log with what was produced. Returns the offsets found."""
    consumer = Consumer(
        CONSUMER | {"auto.offset.reset": "earliest", "enable.partition.eof": True, "check.crcs": True}
    )
    consumer.assign([log.at(first) for log, (first, _) in ranges.items()])
    unread = {(log.topic, log.partition): log for log in ranges}
    found = {log: [] for log in ranges}
    for message in messages(consumer):
        log = unread.get((message.topic(), message.partition()))
        if log is None:
            continue
        if message.error() is None:
            offset = message.offset()
            check(not found[log] or found[log][-1] < offset, log, "repeats offset", offset)
            check(
                (message.key(), message.value(), message.timestamp()[1]) == log.record(offset),
                log,
                "differs at",
                offset,
            )
            found[log].append(offset)
        else:
            check(message.error().name() == "_PARTITION_EOF", log, message.error())
        if message.error() is not None or message.offset() + 1 >= ranges[log][1]:
            consumer.pause([log.at(0)])
            del unread[log.topic, log.partition]
            if not unread:
                break
    consumer.close()
    for log, (first, end) in ranges.items():
        missing = sorted(set(log.required(first, end)) - set(found[log]))
        check(not missing, log, "lacks", len(missing), "records, from offset", missing[:1])
    return found


def look_up_by_time(log: Log) -> None:
    start, end = log.start(), log.acknowledged
    if start >= end:
        return
    time_ms = log.timestamps[chance.randrange(start, end)] - chance.randrange(2)
    [answer] = when_served(lambda: lookups.offsets_for_times([log.at(time_ms)], timeout=60))
    check(answer.error is None, log, answer.error)
    if answer.offset >= 0:
        check(
            answer.offset >= start and log.timestamps[answer.offset] >= time_ms,
            log,
            time_ms,
            "gave",
            answer.offset,
        )
        end = answer.offset
    skipped = [offset for offset in log.required(start, end) if log.timestamps[offset] >= time_ms]
    check(not skipped, log, "the lookup of", time_ms, "gave", answer.offset, "instead of", skipped[:1])


def run(count: str) -> None:
    finished.clear()
    goals = {log: log.acknowledged + int(count) for log in logs}
    until(
        lambda: errors or all(log.acknowledged >= goal for log, goal in goals.items()),
        lambda: f"acknowledgements of {[str(log) for log, goal in goals.items() if log.acknowledged < goal]}",
    )


def trim() -> None:
    def delete_records(place: TopicPartition) -> object:
        return admin.delete_records([place])[place].result(60)

    for log in logs:
        if log.topic == "trimmed":
            log.trimmed_to = (log.trimmed_to + log.acknowledged) // 2
            when_served(partial(delete_records, log.at(log.trimmed_to)))


def delete(name: str) -> None:
    topics = {log.topic for log in logs if name in ("all", log.topic)}
    with producing:
        flush()
        logs[:] = [log for log in logs if log.topic not in topics]
    for future in admin.delete_topics(sorted(topics)).values():
        future.result(60)


def sample() -> None:
    ranges = {}
    for log in logs:
        look_up_by_time(log)
        start, end = log.start(), log.acknowledged
        if start < end:
            first = chance.randrange(start, end)
            ranges[log] = (first, min(first + SAMPLE_RECORDS, end))
    read(ranges)


def finish() -> None:
    limited = [log for log in logs if log.topic in ("timed", "sized")]
    until(lambda: all(log.start() > 0 for log in limited), "retention deletes records")
    finished.set()
    with producing:
        flush()
    for topic, option in (("timed", "retention.ms"), ("sized", "retention.bytes")):
        change = ConfigEntry(option, "-1", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("topic", topic, incremental_configs=[change])
        admin.incremental_alter_configs([resource])[resource].result(60)


def verify() -> int:
    found = read({log: (log.start(), log.acknowledged) for log in logs})
    for log in logs * 3:
        look_up_by_time(log)
    compacted = [log for log in logs if log.topic == "compacted"]
    check(any(len(found[log]) < log.acknowledged for log in compacted), "compaction removed no record")
    return sum(map(len, found.values()))


CLIENT = {
    "bootstrap.servers": BOOTSTRAP,
    "reconnect.backoff.ms": 20,
    "reconnect.backoff.max.ms": 200,
    "log_level": 2,
}
CONSUMER = CLIENT | {"group.id": "unused", "enable.auto.commit": False, "allow.auto.create.topics": False}
COMMANDS = {command.__name__: command for command in (run, trim, delete, sample, finish, verify)}

for topic, config in TOPICS.items():
    create_topics(BOOTSTRAP, PARTITIONS, topic, config=config)
logs = [Log(topic, partition) for topic in TOPICS for partition in range(PARTITIONS)]
producer = Producer(CLIENT | {"enable.idempotence": True, "linger.ms": 50})
threading.Thread(target=produce, daemon=True).start()
say("begins")
while True:
    command, *arguments = told().split()
    # New clients have no connection to a node that was killed since the last command.
    admin, lookups = AdminClient(CLIENT), Consumer(CONSUMER)
    result = COMMANDS[command](*arguments)
    lookups.close()
    check(not errors, errors[:5])
    say("done", result or "")
