"""Fills compacted topics, waits until they are compacted, and prints what is left: the same for every broker."""

import random
import sys
import time

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

BOOTSTRAP = sys.argv[1]
RECORDS = 3_000
SEGMENT_MS = 1_000
LIMIT_S = 120

# How long tombstones stay: longer than the test, or hardly at all.
TOPICS = {"tombstones-stay": "86400000", "tombstones-go": "100"}


def create():
    config = {"cleanup.policy": "compact", "segment.ms": str(SEGMENT_MS), "min.cleanable.dirty.ratio": "0.001"}
    topics = [NewTopic(name, 1, 1, config={**config, "delete.retention.ms": ms}) for name, ms in TOPICS.items()]
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    for future in admin.create_topics(topics).values():
        future.result()


def fill(topic):
    source = random.Random(topic)
    for codec in ["none", "lz4", "zstd"]:
        producer = Producer({"bootstrap.servers": BOOTSTRAP, "compression.type": codec, "linger.ms": 20})
        for number in range(RECORDS // 3):
            key = f"key-{int(source.paretovariate(0.5)) % 500}"
            value = None if source.random() < 0.15 else f"{codec}-{number}-" + "x" * source.randrange(50)
            producer.produce(topic, value, key)
        assert producer.flush(30) == 0


def more(topic, number):
    """Closes Kafka's active segment, and makes the log dirty again."""
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    for part in range(2):
        producer.produce(topic, b"y" * 2_000, f"more-{number}-{part}")
        assert producer.flush(30) == 0
        time.sleep(1.2 * SEGMENT_MS / 1_000)


def read(topic, start=0, most=None):
    """Offset, key and value of what was filled in."""
    config = {"bootstrap.servers": BOOTSTRAP, "group.id": "reader", "enable.partition.eof": True}
    consumer = Consumer({**config, "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, start)])
    found, deadline = [], time.monotonic() + 30
    while most is None or len(found) < most:
        message = consumer.poll(1)
        assert time.monotonic() < deadline, f"{topic}: the reader stands still behind {found[-1:]}"
        if message is None:
            continue
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            break
        if message.offset() >= RECORDS:
            continue
        value = message.value()
        found.append((message.offset(), message.key().decode(), None if value is None else value.decode()))
    consumer.close()
    return found


def is_compacted(topic, found):
    keys = [key for _, key, _ in found]
    tombstones = any(value is None for _, _, value in found)
    return len(set(keys)) == len(keys) and not (topic == "tombstones-go" and tombstones)


def main():
    create()
    for topic in TOPICS:
        fill(topic)
    time.sleep(1.2 * SEGMENT_MS / 1_000)
    deadline = time.monotonic() + LIMIT_S
    for topic in TOPICS:
        number, found = 0, read(topic)
        while not is_compacted(topic, found):
            assert time.monotonic() < deadline, f"{topic} is not compacted: {len(found)} records are left"
            more(topic, number)
            number, found = number + 1, read(topic)
        assert found == sorted(found), f"{topic}: the offsets are out of order"
        for offset, key, value in found:
            print("answer", topic, "at", offset, "->", key, value)
        for start in range(0, RECORDS, 97):
            print("answer", topic, "from", start, "->", read(topic, start, 1))
    print("done")


main()
