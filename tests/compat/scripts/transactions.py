"""A transactional producer that commits, aborts, outlives its node and is fenced; and readers that see what was committed.

transactions.py BOOTSTRAP TOPIC
"""

import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from talk import check, messages, say, told, until
from topics import create_topics

BOOTSTRAP, TOPIC = sys.argv[1:]
PARTITIONS = 3
RECORDS = 30
GROUP = "readers"


def transactional(name):
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": name, "transaction.timeout.ms": 600_000})
    producer.init_transactions(60)
    return producer


def produce(producer, word):
    for index in range(RECORDS):
        producer.produce(TOPIC, f"{word} {index}", partition=index % PARTITIONS)
    check(producer.flush(60) == 0)


def read(isolation):
    """All values that a new consumer sees, by partition."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "none", "isolation.level": isolation,
                         "enable.auto.commit": False, "enable.partition.eof": True})
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    values, ended = [[] for _ in range(PARTITIONS)], set()
    for message in messages(consumer):
        if message.error():
            check(message.error().code() == KafkaError._PARTITION_EOF, message.error())
            ended.add(message.partition())
            if len(ended) == PARTITIONS:
                break
        else:
            values[message.partition()].append(message.value().decode())
    consumer.close()
    return values


def expected(*words):
    return [[f"{word} {index}" for word in words for index in range(partition, RECORDS, PARTITIONS)]
            for partition in range(PARTITIONS)]


def committed(consumer):
    return [place.offset for place in consumer.committed([TopicPartition(TOPIC, 0)], timeout=60)]


create_topics(BOOTSTRAP, PARTITIONS, TOPIC)
producer = transactional("writer")
producer.begin_transaction()
produce(producer, "first")
check(read("read_committed") == [[], [], []], "nothing is committed")
producer.commit_transaction(60)
producer.begin_transaction()
produce(producer, "aborted")
producer.abort_transaction(60)
producer.begin_transaction()
produce(producer, "second")
say("open")
check(told() == "go on")
producer.commit_transaction(60)
until(lambda: read("read_committed") == expected("first", "second"), lambda: read("read_committed"))
check(read("read_uncommitted") == expected("first", "aborted", "second"), read("read_uncommitted"))
say("committed")

reader = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": GROUP, "enable.auto.commit": False,
                   "auto.offset.reset": "earliest"})
reader.subscribe([TOPIC])
reader.poll(30)
for offset, commits in [(7, False), (5, True)]:
    producer.begin_transaction()
    producer.produce(TOPIC, "with offsets", partition=1)
    producer.send_offsets_to_transaction([TopicPartition(TOPIC, 0, offset)], reader.consumer_group_metadata(), 60)
    if commits:
        producer.commit_transaction(60)
    else:
        producer.abort_transaction(60)
until(lambda: committed(reader) == [5], lambda: committed(reader))
reader.close()
say("offsets")

producer.begin_transaction()
producer.produce(TOPIC, "fenced", partition=0)
producer.flush(60)
successor = transactional("writer")
try:
    producer.commit_transaction(60)
    check(False, "the first producer was not fenced")
except KafkaException as error:
    check(error.args[0].code() in (KafkaError._FENCED, KafkaError.INVALID_PRODUCER_EPOCH), error)
successor.begin_transaction()
successor.produce(TOPIC, "last", partition=0)
successor.commit_transaction(60)
until(lambda: read("read_committed")[0][-1] == "last", lambda: read("read_committed")[0][-3:])
check("fenced" not in read("read_committed")[0])
say("done")
