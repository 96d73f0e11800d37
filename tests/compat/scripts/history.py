"""Writes a partition in many uploads, or verifies its records.

history.py write BOOTSTRAP TOPIC    prints "written"; each part is slightly larger than 1 MiB
history.py read BOOTSTRAP TOPIC     prints "verified"
"""

import random
import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition

from talk import check, messages, say
from topics import create_topics

ACTION, BOOTSTRAP, TOPIC = sys.argv[1:4]
PARTS, RECORDS_PER_PART, RECORD_BYTES = 14, 11, 100_000
# Retention deletes nothing. The limit makes merged ranges end at 4 MiB,
# and ranges of half that size can be sealed.
CONFIG = {"retention.bytes": str(16 << 20)}


def value(offset: int) -> bytes:
    return random.Random(offset).randbytes(RECORD_BYTES)


def write() -> None:
    create_topics(BOOTSTRAP, 1, TOPIC, config=CONFIG)
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
    for part in range(PARTS):
        for offset in range(part * RECORDS_PER_PART, (part + 1) * RECORDS_PER_PART):
            producer.produce(TOPIC, value(offset), partition=0)
        check(producer.flush(60) == 0, "some records were not acknowledged")
        # The pause lets the broker start an upload before the next part arrives.
        time.sleep(0.1)
    say("written")


def read() -> None:
    consumer = Consumer(
        {
            "bootstrap.servers": BOOTSTRAP,
            "group.id": "unused",
            "enable.auto.commit": False,
            "auto.offset.reset": "error",
            "check.crcs": True,
        }
    )
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    for offset, message in zip(range(PARTS * RECORDS_PER_PART), messages(consumer), strict=False):
        check(message.error() is None, message.error())
        check(
            (message.offset(), message.value()) == (offset, value(offset)),
            "the record differs at offset",
            offset,
        )
    say("verified")


{"write": write, "read": read}[ACTION]()
