"""Transfers amounts between accounts with librdkafka, and audits the restored copies of the accounts.

accounts.py BOOTSTRAP
Prints "begins". One transaction after the other writes "TRANSFER AMOUNT" to the topic "debits", and the
negated amount to the topic "credits". Every fifth one is aborted. Accounts.java does the same. Each command
is answered with "done":

  run SUFFIX    commits 20 more transactions, from now on in the topics with this suffix
  stop          ends the transfers; the answer is the number of commits since the last change of the suffix
  audit SUFFIX DEBIT_END... CREDIT_END...
                compares these topics with the originals, up to the ends in their point; the answer is the
                number of transfers, and how many of them began after those ends

No producer is ever replaced, so the script fails if it has a fatal error.
"""

from __future__ import annotations

import itertools
import os
import sys
import threading
import traceback
from collections import defaultdict
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition

from seeded import chance
from talk import check, messages, say, told, until
from topics import create_topics, when_served

COMMON = {"bootstrap.servers": sys.argv[1], "reconnect.backoff.max.ms": 200, "log_level": 2}
TOPICS = ("debits", "credits")
PARTITIONS = 3
PATIENCE_S = 300
COMMITS_PER_RUN = 20

# The timestamp and the value of each committed record, by the original's name, partition and offset.
Records = dict[tuple[str, int, int], tuple[int, str]]

suffix = ""
is_stopped = False
commits: defaultdict[str, int] = defaultdict(int)


def retried(call: Callable[[float], object]) -> None:
    while True:
        try:
            call(PATIENCE_S)
            return
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transfer(producer: Producer, number: int) -> None:
    """After a fatal error, the abort raises."""
    target, amount = suffix, chance.randint(1, 1_000)
    producer.begin_transaction()
    try:
        for topic, change in zip(TOPICS, (amount, -amount), strict=True):
            value = f"librdkafka-{number} {change}"
            producer.produce(topic + target, value, partition=chance.randrange(PARTITIONS))
        producer.flush(PATIENCE_S)
        if number % 5 > 0:
            retried(producer.commit_transaction)
            commits[target] += 1
            return
    except KafkaException as error:
        print("aborts a transaction:", error, file=sys.stderr)
    retried(producer.abort_transaction)


def transfer_until_stopped() -> None:
    try:
        settings = {"transactional.id": "accounts-librdkafka", "transaction.timeout.ms": PATIENCE_S * 1_000}
        producer = Producer(COMMON | settings | {"linger.ms": 0, "retry.backoff.ms": 10})
        retried(producer.init_transactions)
        for number in itertools.takewhile(lambda _: not is_stopped, itertools.count()):
            transfer(producer, number)
    except KafkaException:
        traceback.print_exc()
        os._exit(1)


def places(target: str) -> list[TopicPartition]:
    return [TopicPartition(topic + target, index, 0) for topic in TOPICS for index in range(PARTITIONS)]


def consumer_of(isolation: str) -> Consumer:
    settings = {"group.id": "unused", "enable.auto.commit": False, "fetch.wait.max.ms": 10}
    return Consumer(COMMON | settings | {"isolation.level": isolation, "enable.partition.eof": True})


def until_stable(target: str) -> None:
    consumers = [consumer_of("read_committed"), consumer_of("read_uncommitted")]

    def ends(consumer: Consumer) -> list[object]:
        return when_served(lambda: [consumer.get_watermark_offsets(it, timeout=60) for it in places(target)])

    until(lambda: ends(consumers[0]) == ends(consumers[1]), f"a transaction hangs in debits{target}")


def read(target: str) -> Records:
    until_stable(target)
    consumer = consumer_of("read_committed")
    consumer.assign(places(target))
    records: Records = {}
    ended = set()
    for message in messages(consumer):
        topic, partition = message.topic().removesuffix(target), message.partition()
        if message.error() is None:
            records[topic, partition, message.offset()] = message.timestamp()[1], message.value().decode()
            continue
        check(message.error().code() == KafkaError._PARTITION_EOF, message.error())
        ended.add((topic, partition))
        if len(ended) == len(TOPICS) * PARTITIONS:
            break
    consumer.close()
    return records


def audit(target: str, ends: list[int], originals: Records) -> tuple[int, int]:
    end_of = dict(zip(itertools.product(TOPICS, range(PARTITIONS)), ends, strict=True))
    amounts: defaultdict[str, list[int]] = defaultdict(list)
    later = set()
    for place, record in read(target).items():
        name, amount = record[1].split()
        amounts[name].append(int(amount))
        if place[2] >= end_of[place[:2]]:
            later.add(name)
        else:
            check(originals.get(place) == record, target, place, record, "was", originals.get(place))
    torn = {name: changes for name, changes in amounts.items() if len(changes) != 2 or sum(changes) != 0}
    check(not torn, f"the accounts{target} sum up to {sum(map(sum, amounts.values()))}:", torn)
    return len(amounts), len(later)


def run(target: str) -> None:
    global suffix
    suffix, wanted = target, commits[target] + COMMITS_PER_RUN
    until(lambda: commits[target] >= wanted, "librdkafka commits too few transactions")


def main() -> None:
    global is_stopped
    create_topics(sys.argv[1], PARTITIONS, *TOPICS)
    transfers = threading.Thread(target=transfer_until_stopped, daemon=True)
    transfers.start()
    say("begins")
    originals: Records = {}
    while True:
        command, target, *ends = [*told().split(), ""]
        if command == "run":
            run(target)
            say("done")
        elif command == "stop":
            is_stopped = True
            until(lambda: not transfers.is_alive(), "the last transaction does not end")
            say("done", commits[suffix])
        else:
            originals = originals or read("")
            say("done", *audit(target, [int(end) for end in ends if end], originals))


main()
