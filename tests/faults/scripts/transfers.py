"""The librdkafka clients of bank.py.

transfers.py BOOTSTRAP
Tellers in a classic and in a consumer group execute each order exactly once: "NUMBER FROM TO AMOUNT" becomes
two records "NUMBER ACCOUNT CHANGE GROUP" in the topic "ledger". Followers in a share group and without a
group read each order at least once. Each command is answered with "done":

  run                  waits until every client has handled another order
  followed NUMBER...   waits until the followers have read these orders

No client is ever replaced, so the script fails if one has a fatal error.
"""

from __future__ import annotations

import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterable

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
)

from talk import check, say, told, until

PARTITIONS = 4
BATCH = 500
POLL_S = 0.1
# The consumer fetches ahead during this time.
WORK_S = 0.7
# Longer than any outage of a test.
PATIENCE_S = 600
COMMON = {"bootstrap.servers": sys.argv[1], "reconnect.backoff.max.ms": 500, "log_level": 2}
READING = COMMON | {"auto.offset.reset": "earliest", "enable.auto.commit": False}
FOLLOWERS = ("assigned", "share")

# The numbers of the orders that each client has handled.
handled: dict[str, set[str]] = {name: set() for name in ("classic", "consumer", *FOLLOWERS)}


def retried(call: Callable[[], object]) -> None:
    while True:
        try:
            call()
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def is_order(message: Message) -> bool:
    error = message.error()
    check(error is None or not error.fatal(), error)
    return error is None


def words(order: Message) -> list[str]:
    return (order.value() or b"").decode().split()


def rewind(consumer: Consumer) -> None:
    for committed in consumer.committed(consumer.assignment(), timeout=PATIENCE_S):
        check(committed.error is None, committed)
        try:
            consumer.seek(TopicPartition(committed.topic, committed.partition, max(committed.offset, 0)))
        except KafkaException as error:
            # A partition that is not being fetched starts at its committed offset.
            check(error.args[0].code() == KafkaError._STATE, error)


def execute(group: str, producer: Producer, consumer: Consumer, orders: list[Message]) -> None:
    """After a fatal error, the abort raises."""
    membership = consumer.consumer_group_metadata()
    producer.begin_transaction()
    try:
        for number, source, target, amount in map(words, orders):
            for account, change in ((source, f"-{amount}"), (target, amount)):
                producer.produce("ledger", f"{number} {account} {change} {group}", account)
        time.sleep(WORK_S)
        last = {order.partition() or 0: order.offset() or 0 for order in orders}
        offsets = [TopicPartition("orders", partition, offset + 1) for partition, offset in last.items()]
        retried(lambda: producer.send_offsets_to_transaction(offsets, membership, PATIENCE_S))
        retried(lambda: producer.commit_transaction(PATIENCE_S))
        handled[group].update(words(order)[0] for order in orders)
    except KafkaException as error:
        print(group, "aborts a transaction:", error, file=sys.stderr)
        retried(lambda: producer.abort_transaction(PATIENCE_S))
        rewind(consumer)


def tell(group: str) -> None:
    settings = {"transactional.id": f"{group}-librdkafka", "transaction.timeout.ms": PATIENCE_S * 1_000}
    producer = Producer(COMMON | settings)
    consumer = Consumer(READING | {"group.id": group, "group.protocol": group})
    orders: list[Message] = []

    def discard(_: Consumer, revoked: list[TopicPartition]) -> None:
        orders[:] = [order for order in orders if all(it.partition != order.partition() for it in revoked)]

    retried(lambda: producer.init_transactions(PATIENCE_S))
    consumer.subscribe(["orders"], on_revoke=discard, on_lost=discard)
    while True:
        while len(orders) < BATCH and (message := consumer.poll(0 if orders else POLL_S)) is not None:
            if is_order(message):
                orders.append(message)
        if orders:
            execute(group, producer, consumer, orders)
        orders.clear()


def follow(name: str, poll: Callable[[], Iterable[Message]]) -> None:
    while True:
        handled[name].update(words(message)[0] for message in poll() if is_order(message))
        time.sleep(WORK_S)


def run_client(name: str) -> None:
    try:
        if name == "assigned":
            consumer = Consumer(READING | {"group.id": "unused"})
            consumer.assign([TopicPartition("orders", partition, 0) for partition in range(PARTITIONS)])
            follow(name, lambda: consumer.consume(BATCH, POLL_S))
        elif name == "share":
            member = ShareConsumer(COMMON | {"group.id": "share-librdkafka"})
            member.subscribe(["orders"])
            follow(name, lambda: member.poll(POLL_S))
        else:
            tell(name)
    finally:
        traceback.print_exc()
        os._exit(1)


def run() -> None:
    before = {name: len(numbers) for name, numbers in handled.items()}

    def idle() -> list[str]:
        return [name for name, numbers in handled.items() if len(numbers) == before[name]]

    until(lambda: not idle(), lambda: f"clients without progress: {idle()}")


def followed(*numbers: str) -> None:
    def skipped() -> list[tuple[str, str]]:
        return [(name, number) for name in FOLLOWERS for number in numbers if number not in handled[name]]

    until(lambda: not skipped(), lambda: f"skipped orders: {skipped()[:20]}")


for client in handled:
    threading.Thread(target=run_client, args=(client,), daemon=True).start()
while True:
    command, *arguments = told().split()
    {"run": run, "followed": followed}[command](*arguments)
    say("done")
