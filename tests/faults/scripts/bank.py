"""Orders transfers between accounts, follows the ledger in a consumer group, and audits both.

bank.py BOOTSTRAP
Prints "begins", and then produces orders continuously with one idempotent producer. transfers.py and
Transfers.java execute the orders. Each command is answered with "done":

  run N             waits until each partition has acknowledged N more orders
  restored END...   notes that the old cluster is gone, so that later acknowledgements must hold; the
                    arguments are the restored ends of the topics "orders" and "ledger"
  deleting          notes that the topic "orders" will be missing for a while, so that orders may fail
  audit             stops ordering, and checks all records; the answer has the count of lost orders, and
                    then the number of each stored order
"""

from __future__ import annotations

import sys
import threading
from collections import Counter

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

from seeded import chance
from talk import check, messages, say, told, until
from topics import create_topics, when_served

BOOTSTRAP = sys.argv[1]
PARTITIONS = 4
ACCOUNTS = 10
PACE_S = 0.1
# Each of these groups executes all orders.
TELLERS = ("classic", "consumer", "streams")
# A restore raises all leader epochs by at least this much.
RESTORED_EPOCH = 10_000
COMMON = {"bootstrap.servers": BOOTSTRAP, "reconnect.backoff.max.ms": 500, "log_level": 2}

# A partition, an offset and a value.
Record = tuple[int, int, str]

is_ordering = True
# How often the producer has served its delivery reports.
polls = 0
permitted_errors: set[str] = set()
# The numbers of the orders that have failed with such an error.
rejected: set[int] = set()
errors: list[KafkaError] = []
acknowledged: list[Record] = []
followed: set[Record] = set()
restored_ends = {topic: [sys.maxsize] * PARTITIONS for topic in ("orders", "ledger")}


def record_of(message: Message) -> Record:
    offset = message.offset()
    return message.partition() or 0, -1 if offset is None else offset, (message.value() or b"").decode()


def on_delivery(error: KafkaError | None, message: Message) -> None:
    if error is None:
        acknowledged.append(record_of(message))
    elif error.name() in permitted_errors:
        rejected.add(int(record_of(message)[2].split()[0]))
    else:
        errors.append(error)


def produce() -> None:
    """Order N goes to partition N modulo the number of partitions."""
    global polls
    producer = Producer(COMMON | {"enable.idempotence": True, "message.timeout.ms": 600_000})
    number, pause = 0, threading.Event()
    while is_ordering:
        source, target = chance.sample(range(ACCOUNTS), 2)
        value = f"{number} {source} {target} {chance.randint(1, 1_000)}"
        try:
            producer.produce("orders", value, partition=number % PARTITIONS, on_delivery=on_delivery)
            number += 1
        except KafkaException as error:
            if error.args[0].name() not in permitted_errors:
                errors.append(error.args[0])
        producer.poll(0)
        polls += 1
        pause.wait(PACE_S)
    producer.flush()


def follow() -> None:
    settings = {"group.id": "auditors", "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200}
    consumer = Consumer(COMMON | settings)
    consumer.subscribe(["ledger"])
    while True:
        for message in consumer.consume(100, 0.1):
            error = message.error()
            if error is None:
                followed.add(record_of(message))
            elif error.fatal():
                errors.append(error)


def read(topic: str) -> list[Record]:
    """Returns all records of committed transactions, and all records outside of transactions."""
    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer(COMMON | settings)
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(PARTITIONS)])
    records, ended = [], set()
    for message in messages(consumer):
        if message.error() is None:
            records.append(record_of(message))
            if (end := restored_ends[topic][message.partition()]) != sys.maxsize:
                is_new = message.leader_epoch() >= RESTORED_EPOCH
                check(is_new == (message.offset() >= end), topic, records[-1], "contradicts the end", end)
            continue
        check(message.error().code() == KafkaError._PARTITION_EOF, message.error())
        ended.add(message.partition())
        if len(ended) == PARTITIONS:
            break
    consumer.close()
    return records


def run(count: int) -> None:
    start = len(acknowledged)

    def counts() -> list[int]:
        partitions = Counter(partition for partition, _, _ in acknowledged[start:])
        return [partitions[partition] for partition in range(PARTITIONS)]

    until(lambda: errors or min(counts()) >= count, lambda: f"acknowledged orders: {counts()}")


def count_acknowledged() -> int:
    """Includes the acknowledgements that have arrived, but whose delivery reports are still queued."""
    before = polls
    until(lambda: polls >= before + 2, "the producer does not poll")
    return len(acknowledged)


def check_orders(orders: list[Record], ends: list[int], restored_at: int) -> int:
    """Each partition lacks orders only at its restored end. Returns the number of lost orders."""
    skipped: dict[int, int] = {}
    absent = rejected - {int(value.split()[0]) for _, _, value in orders}
    for partition, offset, value in orders:
        earlier = range(partition, int(value.split()[0]), PARTITIONS)
        missing = len(earlier) - sum(number in earlier for number in absent) - offset
        expected = 0 if offset < ends[partition] else skipped.setdefault(partition, max(missing, 0))
        check(missing == expected, f"orders-{partition} has '{value}' at {offset}; the ends were {ends}")
    values = {value for _, _, value in orders}
    lost = [record for record in acknowledged[restored_at:] if record[2] not in values]
    check(not lost, "orders that the restored cluster acknowledged are lost:", lost[:5])
    stored = set(orders)
    for partition, offset, value in acknowledged[:restored_at]:
        is_stored = (partition, offset, value) in stored
        check(offset < 0 or is_stored == (offset < ends[partition]), "order", value, "at", offset, ends)
    return sum(skipped.values())


def until_executed(group: str, orders: list[Record]) -> None:
    consumer = Consumer(COMMON | {"group.id": group, "enable.auto.commit": False})
    partitions = [TopicPartition("orders", partition) for partition in range(PARTITIONS)]
    counts = Counter(partition for partition, _, _ in orders)
    ends = [counts[partition] for partition in range(PARTITIONS)]

    def committed() -> list[int]:
        return [place.offset for place in when_served(lambda: consumer.committed(partitions, timeout=120))]

    until(lambda: committed() == ends, lambda: f"{group} has committed {committed()} of {ends}")
    consumer.close()


def until_stable() -> None:
    """The markers of the last transaction can reach the ledger later than the group's offsets."""
    levels = ("read_committed", "read_uncommitted")
    consumers = [Consumer(COMMON | {"group.id": "unused", "isolation.level": level}) for level in levels]

    def ends(consumer: Consumer) -> list[object]:
        places = [TopicPartition("ledger", partition) for partition in range(PARTITIONS)]
        return when_served(lambda: [consumer.get_watermark_offsets(place, timeout=60) for place in places])

    until(lambda: ends(consumers[0]) == ends(consumers[1]), "the ledger has an open transaction")


def check_ledger(orders: list[Record], ledger: list[Record]) -> None:
    expected: Counter[str] = Counter()
    for _, _, value in orders:
        number, source, target, amount = value.split()
        for group in TELLERS:
            expected.update([f"{number} {source} -{amount} {group}", f"{number} {target} {amount} {group}"])
    found = Counter(value for _, _, value in ledger)
    total = sum(int(value.split()[2]) for _, _, value in ledger)
    missing, surplus = list(expected - found), list(found - expected)
    check(
        total == 0 and found == expected,
        f"the accounts sum up to {total}; the ledger lacks {len(missing)} entries, such as {missing[:6]},",
        f"and has {len(surplus)} entries twice or without an order, such as {surplus[:6]}",
    )


def until_followed(ledger: set[Record]) -> None:
    until(lambda: ledger <= followed, lambda: f"the group has not read {sorted(ledger - followed)[:6]}")


def main() -> None:
    global is_ordering
    create_topics(BOOTSTRAP, PARTITIONS, "orders", "ledger")
    producing = threading.Thread(target=produce, daemon=True)
    producing.start()
    threading.Thread(target=follow, daemon=True).start()
    say("begins")
    restored_at = 0
    while True:
        command, *arguments = told().split()
        answer: list[int] = []
        if command == "run":
            run(int(arguments[0]))
        elif command == "deleting":
            permitted_errors.update(("_UNKNOWN_TOPIC", "_UNKNOWN_PARTITION", "UNKNOWN_TOPIC_OR_PART"))
        elif command == "restored":
            restored_at = count_acknowledged()
            ends = [int(end) for end in arguments]
            restored_ends.update(orders=ends[:PARTITIONS], ledger=ends[PARTITIONS:])
        else:
            is_ordering = False
            until(lambda: not producing.is_alive(), "the last orders are not acknowledged")
            orders = read("orders")
            answer = [check_orders(orders, restored_ends["orders"], restored_at)]
            answer += [int(value.split()[0]) for _, _, value in orders]
            for group in TELLERS:
                until_executed(group, orders)
            until_stable()
            ledger = read("ledger")
            check_ledger(orders, ledger)
            until_followed(set(ledger))
        check(not errors, "the producer or the consumer has failed:", errors[:5])
        say("done", *answer)


main()
