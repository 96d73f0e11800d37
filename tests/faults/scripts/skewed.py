"""An idempotent producer with a fixed byte rate for each partition, which verifies its records at the end.

skewed.py BOOTSTRAP TOPIC PARTITIONS
Creates the topic and the offsets topic, and prints "created". Then it serves these commands:
"rates BYTES ..." sets the bytes per second of each partition. "leaders TOPIC" prints "leaders NODE ...".
"enough" reads the topic, and prints "verified COUNT" if it has each record once and in order.
"""

import sys
import time

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from talk import LIMIT_S, check, messages, say, told_already
from topics import create_topics, when_served

BOOTSTRAP, TOPIC, PARTITIONS = sys.argv[1], sys.argv[2], int(sys.argv[3])
# Each partition gets the same number of records, so that only their size makes the load uneven.
RECORDS_PER_S = 4


def delivered(error: KafkaError | None, message: Message) -> None:
    check(error is None, error)
    check(message.offset() == int(message.key()), "record", message.key(), "is at", message.offset())


def produce() -> int:
    """Serves the commands. Returns the number of records in each partition."""
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True, "log_level": 2})
    values: list[bytes] = []
    sent, due = 0, 0.0
    while (command := told_already()) != "enough":
        match (command or "").split():
            case ["rates", *rates]:
                values, due = [bytes(int(rate) // RECORDS_PER_S) for rate in rates], time.monotonic()
            case ["leaders", topic]:
                partitions = producer.list_topics(topic, timeout=LIMIT_S).topics[topic].partitions
                say("leaders", *(partitions[index].leader for index in sorted(partitions)))
        if values and time.monotonic() >= due:
            for partition, value in enumerate(values):
                producer.produce(TOPIC, value, str(sent), partition, on_delivery=delivered)
            sent, due = sent + 1, due + 1 / RECORDS_PER_S
        producer.poll(0.02)
    check(producer.flush(LIMIT_S) == 0, "some records were not acknowledged")
    return sent


def verify(consumer: Consumer, sent: int) -> None:
    consumer.assign([TopicPartition(TOPIC, partition, 0) for partition in range(PARTITIONS)])
    read, ended = [0] * PARTITIONS, set()
    for message in messages(consumer):
        partition = message.partition()
        if message.error() is None:
            found = (message.offset(), int(message.key()))
            check(found == (read[partition],) * 2, partition, "has", found, "instead of", read[partition])
            read[partition] += 1
            continue
        check(message.error().name() == "_PARTITION_EOF", message.error())
        ended.add(partition)
        if len(ended) == PARTITIONS:
            break
    check(read == [sent] * PARTITIONS, "each partition should have", sent, "records:", read)
    say("verified", sum(read))


def main() -> None:
    create_topics(BOOTSTRAP, PARTITIONS, TOPIC)
    consumer = Consumer(
        {
            "bootstrap.servers": BOOTSTRAP,
            "group.id": "verifier",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "check.crcs": True,
            "fetch.queue.backoff.ms": 10,
            "log_level": 2,
        }
    )
    when_served(lambda: consumer.committed([TopicPartition(TOPIC, 0)], timeout=LIMIT_S))
    say("created")
    verify(consumer, produce())
    consumer.close()


main()
