"""The producer, the Java members and the record of events that the tests of Kafka 4's groups share."""

import subprocess
import threading
import time
from collections import defaultdict
from typing import NamedTuple

from confluent_kafka import KafkaError, Message, Producer

from talk import LIMIT_S, check, until
from topics import create_topics

PARTITIONS = 6
RECORD_INTERVAL_S = 0.004


class Event(NamedTuple):
    """An event of a member. Members.java describes the kinds and their numbers."""

    time: int
    kind: str
    member: str
    number: int


# The events of all members, by their kind.
events: defaultdict[str, list[Event]] = defaultdict(list)


def numbers(kind: str) -> set[int]:
    return {event.number for event in events[kind].copy()}


class Source:
    """Creates a topic, and writes the values 0, 1, 2 and so on to its partitions in turn."""

    def __init__(self, bootstrap: str, topic: str) -> None:
        create_topics(bootstrap, PARTITIONS, topic)
        self.topic = topic
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
        self.sent = 0
        self.errors: list[KafkaError] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while not self.stopping.wait(RECORD_INTERVAL_S):
            partition = self.sent % PARTITIONS
            self.producer.produce(self.topic, str(self.sent), partition=partition, on_delivery=self.delivered)
            self.sent += 1
            self.producer.poll(0)

    def delivered(self, error: KafkaError | None, _message: Message) -> None:
        if error is not None:
            self.errors.append(error)

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
        check(self.producer.flush(LIMIT_S) == 0 and not self.errors, "writes failed:", self.errors[:3])


class JavaMembers:
    """Runs Members.java, and records its events."""

    def __init__(self, command: list[str]) -> None:
        command = ["setpriv", "--pdeathsig", "KILL", "--", *command]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.listener = threading.Thread(target=self.listen, daemon=True)
        self.listener.start()

    def listen(self) -> None:
        for line in self.process.stdout:
            kind, member, at, number = line.split()
            events[kind].append(Event(int(at), kind, member, int(number)))

    def until_processed(self, count: int) -> None:
        """Waits until the group, with any other members, has processed the first records."""

        def missing() -> list[int]:
            check(self.process.poll() is None, "the Java members have exited")
            return sorted(set(range(count)) - numbers("processed"))

        until(lambda: not missing(), lambda: f"{len(missing())} records are unprocessed: {missing()[:20]}")

    def stop(self) -> None:
        self.process.stdin.close()
        check(self.process.wait(LIMIT_S) == 0, "the Java members have failed")
        self.listener.join()


def record(kind: str, member: str, number: int) -> None:
    """Records an event of a member in this process. Java's System.nanoTime() reads the same clock."""
    events[kind].append(Event(time.monotonic_ns(), kind, member, number))
