"""Writes COUNT records of half a megabyte to one partition as fast as they go, without idempotence and with many requests under way, and
reads them: in the order of the calls.

in_order.py BOOTSTRAP COUNT
"""

import sys

from confluent_kafka import Consumer, Producer, TopicPartition

from talk import check, say
from topics import create_topics

bootstrap, count = sys.argv[1], int(sys.argv[2])
create_topics(bootstrap, 1, "order")
failed = []
producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": False,
                     "queue.buffering.max.kbytes": 2_000_000})
for number in range(count):
    producer.produce("order", b"%08d" % number + bytes(500_000), partition=0,
                     on_delivery=lambda error, _: failed.append(error) if error else None)
check(producer.flush(150) == 0 and not failed, failed[:3])
say("written", count)

consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "unused", "enable.auto.commit": False})
consumer.assign([TopicPartition("order", 0, 0)])
for number in range(count):
    message = consumer.poll(30)
    check(message is not None and message.error() is None, "nothing comes after", number)
    check(message.offset() == number, "offset", message.offset(), "was read instead of", number)
    check(int(message.value()[:8]) == number, "record", int(message.value()[:8]), "comes where", number, "should")
say("in order")
