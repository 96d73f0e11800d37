"""A producer, and consumer groups that each have another problem, until the test sends a line.

lagging_groups.py BOOTSTRAP TOPIC PARTITIONS
"""

import os
import sys
import threading
import time
from collections.abc import Callable

from confluent_kafka import Consumer, Producer, TopicPartition

from talk import say, told

BOOTSTRAP, TOPIC = sys.argv[1:3]
PARTITIONS = int(sys.argv[3])


def join(group: str, client_id: str, protocol: str) -> Consumer:
    config = {
        "bootstrap.servers": BOOTSTRAP,
        "group.id": group,
        "client.id": client_id,
        "group.protocol": protocol,
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 1000,
    }
    consumer = Consumer(config | ({"heartbeat.interval.ms": 500} if protocol == "classic" else {}))
    consumer.subscribe([TOPIC])
    return consumer


def produce() -> None:
    producer = Producer({"bootstrap.servers": BOOTSTRAP})
    while True:
        for partition in range(PARTITIONS):
            producer.produce(TOPIC, bytes(4000), partition=partition)
        producer.poll(0)
        time.sleep(0.5)


def consume(group: str, client_id: str, protocol: str) -> None:
    consumer = join(group, client_id, protocol)
    while True:
        consumer.consume(500, 0.2)


def get_stuck() -> None:
    consumer = join("stuck", "billing", "consumer")
    while True:
        if any(message.partition() == 0 for message in consumer.consume(500, 0.2)):
            consumer.pause([TopicPartition(TOPIC, 0)])


def flap(protocol: str) -> None:
    while True:
        consumer = join(f"flapping-{protocol}", "<img src=x onerror=window.attacked=1>", protocol)
        while consumer.poll(0.2) is None:
            pass
        consumer.close()
        time.sleep(4)


def start(work: Callable[..., None], *arguments: str) -> None:
    threading.Thread(target=work, args=arguments, daemon=True).start()


start(produce)
start(get_stuck)
start(consume, "healthy", "search", "consumer")
for _ in range(2):
    start(consume, "throttled", "reports", "classic")
for name in ("classic", "consumer"):
    start(flap, name)
say("going")
told()
# The clients' threads never end.
os._exit(0)
