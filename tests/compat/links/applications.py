"""The applications that move between the clusters. Each one keeps what it has sent and received."""

import contextlib
import itertools
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, KafkaException, Message

from clusters import ROOT, Cluster, check, compile_java, java, spawn, until
from logs import producer, records, send

SCRIPTS = Path(__file__).resolve().parents[1] / "scripts"
STREAMS_JARS, FLINK_JARS = "streams/4.4.0", "flink/2.2.0"
WORDS = ["ash", "birch", "cedar", "elm", "fir"]


class Loop:
    """Repeats a step in a thread."""

    def __init__(self, step: Callable[[], object]) -> None:
        self.stopping, self.has_failed = threading.Event(), True
        self.thread = threading.Thread(target=self.run, args=[step], daemon=True)
        self.thread.start()

    def run(self, step: Callable[[], object]) -> None:
        while not self.stopping.wait(0.02):
            step()
        self.has_failed = False

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()
        check(not self.has_failed, "a client has failed")


def check_once(what: str, values: list[int], count: int) -> None:
    missing, repeated = set(range(count)) - set(values), len(values) - len(set(values))
    check(not missing and not repeated, what, "lacks", sorted(missing)[:20], "and repeats", repeated)


def numbers(cluster: Cluster, topic: str) -> list[int]:
    return [int(record[4] or b"") for record in records(cluster, topic)]


class Librdkafka:
    """An idempotent producer of `events` and `lines`, and a consumer of `events`."""

    def __init__(self) -> None:
        self.sent = 0
        self.errors: list[str] = []
        self.received: list[int] = []

    def produce(self, cluster: Cluster) -> Loop:
        writer = producer(cluster, enable_idempotence=True)

        def step() -> None:
            self.errors += send(writer, "events", range(self.sent, self.sent + 5))
            self.errors += send(writer, "lines", [" ".join(WORDS)])
            self.sent += 5

        return Loop(step)

    def consume(self, cluster: Cluster) -> Callable[[], None]:
        """Returns a function that stops the consumer."""
        options = {"group.id": "rd", "auto.offset.reset": "earliest", "log_level": 2}
        consumer = Consumer({"bootstrap.servers": cluster.bootstrap, **options})
        consumer.subscribe(["events"])
        loop = Loop(
            lambda: self.received.extend(
                int(it.value()) for it in consumer.consume(500, 0.1) if not it.error()
            )
        )

        def stop() -> None:
            loop.stop()
            consumer.close()

        return stop


class Member(Loop):
    """A consumer that commits. Without a valid position, it starts at the end."""

    def __init__(self, cluster: Cluster, group: str, topic: str = "orders") -> None:
        options = {"group.id": group, "auto.commit.interval.ms": 100, "log_level": 2}
        self.consumer = Consumer({"bootstrap.servers": cluster.bootstrap, **options})
        self.consumer.subscribe([topic])
        self.received: list[int] = []
        super().__init__(self.poll)

    def poll(self) -> None:
        self.received += [int(it.value()) for it in self.consumer.consume(500, 0.1) if not it.error()]

    def finish(self, expected: list[int]) -> None:
        until(lambda: expected[-1] in self.received, lambda: f"{expected} instead of {self.received}")
        self.stop()
        self.consumer.close()
        check(self.received == expected, "a consumer has received", self.received, "instead of", expected)


class Load:
    """Writes unique keys. A transaction writes its key to all partitions of `payments` and `ledger`."""

    TOPICS, GROUPS = ("orders", "payments", "ledger"), ("orders", "ledger")

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.serial = cluster, itertools.count()
        # The time of each acknowledgement, and the number of records with its key.
        self.acknowledged: dict[bytes, tuple[float, int]] = {}
        self.writer = producer(cluster, enable_idempotence=True)
        self.loops = [Loop(self.write), *(Loop(self.transact) for _ in range(3))]
        self.loops += [Member(cluster, topic, topic) for topic in self.GROUPS]

    def write(self) -> None:
        def record(error: KafkaError | None, message: Message) -> None:
            if not error:
                self.acknowledged[message.key()] = time.time(), 1

        for number in itertools.islice(self.serial, 10):
            self.writer.produce("orders", "0" * 100, str(number), on_delivery=record)
        self.writer.poll(0)

    def transact(self) -> None:
        """The producers are short-lived, so that the report must choose among many."""
        name = f"pay-{next(self.serial)}"
        writer = producer(self.cluster, transactional_id=name, transaction_timeout_ms=20_000)
        with contextlib.suppress(KafkaException):
            writer.list_topics(timeout=5)
            writer.init_transactions(5)
            for number in range(10):
                key = f"{name}:{number}".encode()
                writer.begin_transaction()
                for partition in range(3):
                    writer.produce("payments", "0", key, partition)
                    writer.produce("ledger", "0" * 1000 * (partition + 1), key, partition)
                writer.flush(5)
                time.sleep(0.1)
                if number % 4 == 3:
                    writer.abort_transaction(5)
                else:
                    writer.commit_transaction(5)
                    self.acknowledged[key] = time.time(), 6


class Java:
    """A producer and a consumer of `orders`, with the default options."""

    def __init__(self) -> None:
        compile_java(STREAMS_JARS, SCRIPTS / "Client.java")
        self.sent = 0
        self.received: list[int] = []

    def start(self, cluster: Cluster) -> None:
        self.process = spawn("java", java(STREAMS_JARS, "Client", cluster.bootstrap, "orders"), pipes=True)
        self.reader = threading.Thread(target=self.read, args=[self.process], daemon=True)
        self.reader.start()
        self.loop = Loop(self.write)

    def write(self) -> None:
        print(f"{self.sent}:{self.sent}", file=self.process.stdin, flush=True)
        self.sent += 1

    def read(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or []:
            self.received.append(int(line.split()[2]))

    def stop(self) -> None:
        """Stops when the consumer has received all records, so that none is in flight."""
        self.loop.stop()
        deadline = time.monotonic() + 180
        while (
            len(set(self.received)) < self.sent
            and time.monotonic() < deadline
            and self.process.poll() is None
        ):
            time.sleep(0.2)
        self.process.terminate()
        check(self.process.wait(60) == 0, "the Java client has failed")
        self.reader.join()
        check_once("the Java consumer", self.received, self.sent)


class Streams:
    """Counts the words of `lines` exactly once. It keeps its local state when it moves."""

    def __init__(self) -> None:
        compile_java(STREAMS_JARS, SCRIPTS / "WordCount.java")

    def start(self, cluster: Cluster) -> None:
        # With the default timeout of 10 s, a transaction does not survive the failover of a Kafka broker.
        options = ["session.timeout.ms=10000", "commit.interval.ms=500", "transaction.timeout.ms=60000"]
        self.process = spawn("streams", java(STREAMS_JARS, "WordCount", cluster.bootstrap, *options))

    def kill(self) -> None:
        self.process.kill()

    @staticmethod
    def counted(cluster: Cluster) -> int:
        """The number of lines whose words are all counted."""
        found = records(cluster, "counts")
        counts = [[int(it[4] or b"") for it in found if it[3] == word.encode()] for word in WORDS]
        check(all(one == list(range(1, len(one) + 1)) for one in counts), "a count is missing or repeated")
        return min(map(len, counts))


class Flink:
    """Copies `events` to `copies` exactly once."""

    def __init__(self) -> None:
        compile_java(FLINK_JARS, Path(__file__).resolve().with_name("CopyJob.java"))
        self.directory = ROOT / "flink"
        self.directory.mkdir()
        self.restored: list[str] = []

    def start(self, cluster: Cluster, sink_uid: str = "copies") -> None:
        words = ["CopyJob", cluster.bootstrap, str(self.directory), sink_uid, *self.restored]
        self.process = spawn("flink", java(FLINK_JARS, *words, heap="512m"), pipes=True)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        complete = self.directory.glob("*/chk-*/_metadata")
        self.restored = [str(max(complete, key=lambda path: path.stat().st_mtime).parent)]

    def stop_with_savepoint(self) -> None:
        self.restored = self.process.communicate("", 120)[0].split()[-1:]
        check(self.process.returncode == 0, "Flink has taken no savepoint")
