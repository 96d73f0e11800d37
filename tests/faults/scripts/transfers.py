"""Executes the orders of bank.py exactly once, with librdkafka.

transfers.py BOOTSTRAP
An order "NUMBER FROM TO AMOUNT" becomes two records "NUMBER ACCOUNT CHANGE" in the topic "ledger".

  run N   prints "ran" after N more committed transactions
  stop    exits

The script has one producer and one consumer for its whole life, so it fails if either has a fatal error.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from talk import check, say, told_already

PARTITIONS = 4
BATCH = 20
BATCH_S = 0.1
# Longer than any outage of a test.
PATIENCE_S = 600
COMMON = {"bootstrap.servers": sys.argv[1], "reconnect.backoff.max.ms": 500, "log_level": 2}

producer = Producer(
    COMMON
    | {
        "transactional.id": "teller-librdkafka",
        "transaction.timeout.ms": PATIENCE_S * 1_000,
        # librdkafka waits forever for a cached group coordinator whose handle it has discarded. These options
        # prevent the re-bootstrap that discards all handles, and let the cache expire during the outage.
        "metadata.max.age.ms": 500,
        "metadata.recovery.strategy": "none",
    }
)
consumer = Consumer(
    COMMON
    | {
        "group.id": "tellers",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
        "session.timeout.ms": 15_000,
        "heartbeat.interval.ms": 500,
    }
)
orders: list[Message] = []


def retried(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def poll() -> None:
    deadline = time.monotonic() + BATCH_S
    while len(orders) < BATCH and time.monotonic() < deadline:
        message = consumer.poll(BATCH_S / 4)
        if message is None:
            continue
        if error := message.error():
            check(not error.fatal(), error)
        else:
            orders.append(message)


def rewind() -> None:
    for committed in consumer.committed(consumer.assignment(), timeout=PATIENCE_S):
        check(committed.error is None, committed)
        try:
            consumer.seek(TopicPartition(committed.topic, committed.partition, max(committed.offset, 0)))
        except KafkaException as error:
            # A partition that is not being fetched starts at its committed offset.
            check(error.args[0].code() == KafkaError._STATE, error)


def execute() -> bool:
    """Returns whether the transaction was committed. After a fatal error, the abort raises."""
    producer.begin_transaction()
    try:
        for order in orders:
            number, source, target, amount = map(int, (order.value() or b"").split())
            for account, change in ((source, -amount), (target, amount)):
                producer.produce("ledger", f"{number} {account} {change}", partition=account % PARTITIONS)
        last = {order.partition() or 0: order.offset() or 0 for order in orders}
        offsets = [TopicPartition("orders", partition, offset + 1) for partition, offset in last.items()]
        group = consumer.consumer_group_metadata()
        retried(lambda: producer.send_offsets_to_transaction(offsets, group, PATIENCE_S))
        retried(lambda: producer.commit_transaction(PATIENCE_S))
        return True
    except KafkaException as error:
        print("transfers.py aborts a transaction:", error, file=sys.stderr)
        retried(lambda: producer.abort_transaction(PATIENCE_S))
        rewind()
        return False


def main() -> None:
    retried(lambda: producer.init_transactions(PATIENCE_S))
    consumer.subscribe(["orders"], on_revoke=lambda *_: orders.clear(), on_lost=lambda *_: orders.clear())
    remaining = 0
    while (command := told_already()) != "stop":
        if command is not None:
            remaining = int(command.removeprefix("run "))
        poll()
        if orders and execute() and remaining > 0:
            remaining -= 1
            if remaining == 0:
                say("ran")
        orders.clear()
    consumer.close()


main()
