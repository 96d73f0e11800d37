"""What a cluster keeps, written by one release and read by a later one.

stored.py fill BOOTSTRAP    topics, records of each compression, committed offsets; some of it deleted again
stored.py more BOOTSTRAP    more of the same, and offsets committed anew
stored.py read BOOTSTRAP    says "found" and all that a client can see, as JSON
"""

import hashlib
import json
import sys

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource

from talk import check, say, until
from topics import create_topics, when_served

ACTION, BOOTSTRAP = sys.argv[1:]
COMPRESSIONS = ["none", "gzip", "snappy", "lz4", "zstd"]
# Partitions, and configs that differ from the defaults.
TOPICS = {
    "orders": (3, {}),
    "clock": (1, {"message.timestamp.type": "LogAppendTime"}),
    "trimmed": (1, {"max.message.bytes": "2000000"}),
    "compacted": (2, {"cleanup.policy": "compact"}),
}
GROUPS = ["billing", "audit"]
admin = AdminClient({"bootstrap.servers": BOOTSTRAP})


def write(first, count):
    producers = [
        Producer({"bootstrap.servers": BOOTSTRAP, "compression.type": name, "linger.ms": 20,
                  "enable.idempotence": name != "gzip", "acks": "all"})
        for name in COMPRESSIONS
    ]
    errors = []
    for number in range(first, first + count):
        for topic, (partitions, _) in TOPICS.items():
            # A key of the compacted topic is deleted now and then.
            value = None if topic == "compacted" and number % 10 == 9 else f"{topic} {number} " * (1 + number % 7)
            producers[number % 5].produce(
                topic, value, key=f"k{number % 17}", partition=number % partitions,
                timestamp=0 if topic == "clock" else 1_700_000_000_000 + number * 1_000,
                headers=[("number", str(number)), ("empty", None)],
                on_delivery=lambda error, _: errors.append(str(error)) if error else None,
            )
    check(not any(producer.flush(60) for producer in producers) and not errors, errors[:3])


def commit(group, offset):
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": group, "enable.auto.commit": False})
    places = [TopicPartition("orders", p, offset + p, metadata=f"{group} {p}") for p in range(3)]
    for place in consumer.commit(offsets=places, asynchronous=False):
        check(place.error is None, place.error)
    consumer.close()


def fill():
    for topic, (partitions, config) in TOPICS.items():
        create_topics(BOOTSTRAP, partitions, topic, config=config)
    create_topics(BOOTSTRAP, 1, "gone")
    write(0, 200)
    for group in GROUPS:
        commit(group, 7)
    place = TopicPartition("trimmed", 0, 123)
    admin.delete_records([place])[place].result(60)
    admin.delete_topics(["gone"])["gone"].result(60)
    say("filled")


def more():
    write(200, 50)
    commit("billing", 21)
    say("filled")


def records(topic, partition):
    """The log's start and end, and a digest of what is between."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "reader", "enable.auto.commit": False,
                         "auto.offset.reset": "error", "enable.partition.eof": True, "check.crcs": True})
    place = TopicPartition(topic, partition)
    until(lambda: leads(topic, partition), f"{topic}-{partition} has no leader")
    low, high = when_served(lambda: consumer.get_watermark_offsets(place, timeout=60))
    consumer.assign([TopicPartition(topic, partition, low)])
    found, newest = [], {}
    while (message := consumer.poll(60)) is not None:
        if message.error() is not None:
            check(message.error().name() == "_PARTITION_EOF", message.error())
            break
        record = repr((message.offset(), message.key(), message.value(), message.timestamp(), message.headers()))
        found.append(record)
        newest[message.key()] = record if message.value() is not None else ""
    consumer.close()
    if topic == "compacted":
        # What is superseded may be gone: the newest record of each key stays.
        low, found = 0, sorted(filter(None, newest.values()))
    return {"start": low, "end": high, "records": len(found),
            "digest": hashlib.sha256("\n".join(found).encode()).hexdigest()[:16]}


def leads(topic, partition):
    return admin.list_topics(topic, timeout=60).topics[topic].partitions[partition].leader >= 0


def read():
    found = {}
    for topic, (partitions, config) in TOPICS.items():
        for partition in range(partitions):
            found[f"{topic}-{partition}"] = records(topic, partition)
        entries = next(iter(admin.describe_configs([ConfigResource(ConfigResource.Type.TOPIC, topic)]).values()))
        found[f"configs of {topic}"] = {name: entries.result(60)[name].value for name in config}
    for group in GROUPS:
        request = [ConsumerGroupTopicPartitions(group)]
        places = when_served(lambda: admin.list_consumer_group_offsets(request)[group].result(60)).topic_partitions
        found[f"offsets of {group}"] = sorted([p.topic, p.partition, p.offset, p.metadata] for p in places)
    found["topics"] = sorted(name for name in admin.list_topics(timeout=60).topics if not name.startswith("__"))
    say("found", json.dumps(found))


{"fill": fill, "more": more, "read": read}[ACTION]()
