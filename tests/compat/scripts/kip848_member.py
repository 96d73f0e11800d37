"""A consumer with group.protocol=consumer that commits offset 10 for partition 0 and stays until it is told.

kip848_member.py BOOTSTRAP TOPIC GROUP
"""

import sys

from confluent_kafka import Consumer, TopicPartition

from talk import say, told_already, until

BOOTSTRAP, TOPIC, GROUP = sys.argv[1:]

CONFIG = {
    "bootstrap.servers": BOOTSTRAP,
    "client.id": "python",
    "group.id": GROUP,
    "group.protocol": "consumer",
    "enable.auto.commit": False,
    "auto.offset.reset": "earliest",
}
consumer = Consumer(CONFIG)
consumer.subscribe([TOPIC])
until(lambda: consumer.poll(0.1) is not None and consumer.assignment(), "an assignment")
consumer.commit(offsets=[TopicPartition(TOPIC, 0, 10)], asynchronous=False)
say("committed")
while told_already() is None:
    consumer.poll(0.05)
consumer.close()
