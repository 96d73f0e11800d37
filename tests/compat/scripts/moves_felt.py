"""Moves the partitions of clients that have their default settings, and prints how each client is affected.

moves_felt.py INSTALLED BOOTSTRAP MOVES [CLIENT ...]

INSTALLED is the directory of the client matrix, whose newest release of each library is used. The brokers
must have the ids 1 to 3. The script fails if a write fails, if a record is lost, duplicated or reordered, or
if a group rebalances. It prints the pauses but does not judge them.

A steady driver (see ../matrix) takes BOOTSTRAP NAME. It writes each line of its input to the topic NAME-out,
and reads the topic NAME-in in the group NAME. It prints `written VALUE`, `failed VALUE ERROR`, `read VALUE`,
and `assigned` when it has joined its group.
"""

import os
import statistics
import subprocess
import sys
import time
from functools import partial
from itertools import accumulate, pairwise
from pathlib import Path
from threading import Event, Thread

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from talk import check, say, until
from wire import Connection

INSTALLED, BOOTSTRAP, MOVES = Path(sys.argv[1]), sys.argv[2], int(sys.argv[3])
MATRIX = Path(__file__).resolve().parent.parent / "matrix"
LIBRARIES = ["java", "librdkafka", "franz-go", "sarama", "kafka-go", "kafkajs", "kafka-python"]
# By default kafka-go requests no acknowledgements, so it also runs with them.
NAMES = sys.argv[4:] or [*LIBRARIES, "kafka-go-acks-all"]
WITHOUT_ACKS = "kafka-go"
# These drivers write one record at a time. Records that queue up in the driver would count as a pause.
SYNCHRONOUS = ("sarama", "kafka-go", "kafkajs")
# The limit on a client's unacknowledged or unread records, so that it can catch up on a busy machine.
MAX_BACKLOG = 40
BROKERS = 3
RECORD_INTERVAL_S = 0.05
# kafka-go refreshes its metadata within 6 s, so each move includes its switch to the new leader.
MOVE_INTERVAL_S = 7
# A former leader relays fetches for this long. Consumers that have stayed with it notice the move only then.
RELAY_PERIOD_S = 30
CATCH_UP_LIMIT_S = 60


def newest_release(library: str) -> str:
    rows = [line.split() for line in (MATRIX / "clients.txt").read_text().splitlines()]
    return [row[1] for row in rows if row[0] == library][-1]


def start_driver(name: str, library: str, release: str) -> subprocess.Popen[str]:
    home, environment = INSTALLED / f"{library}-{release}", dict(os.environ)
    if library == "java":
        entries = [".", f"kafka-clients-{release}.jar", "slf4j-api-1.7.36.jar", "slf4j-simple-1.7.36.jar"]
        environment["CLASSPATH"] = ":".join(str(INSTALLED / "java" / entry) for entry in entries)
        options = ["-Xmx128m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]
        command = ["java", *options, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "Steady"]
    elif library == "kafkajs":
        environment |= {"NODE_PATH": str(home / "node_modules"), "KAFKAJS_NO_PARTITIONER_WARNING": "1"}
        command = ["node", str(MATRIX / "node/steady.js")]
    elif library in ("librdkafka", "kafka-python"):
        environment["PYTHONPATH"] = str(home)
        driver = MATRIX / "python" / f"{library.replace('-', '_')}_steady.py"
        command = [str(INSTALLED / "venv/bin/python"), "-B", str(driver)]
    else:
        command = [str(INSTALLED / "go/steady")]
    pipe = subprocess.PIPE
    return subprocess.Popen(
        [*command, BOOTSTRAP, name], stdin=pipe, stdout=pipe, env=environment, text=True, bufsize=1
    )


class Client:
    """A running driver and its events. Records are numbered from 0 in both of its topics."""

    def __init__(self, name: str) -> None:
        self.name = name
        library = name.removesuffix("-acks-all")
        self.release = newest_release(library)
        self.max_pending = 1 if library in SYNCHRONOUS else MAX_BACKLOG
        # When the driver was given each record, and when it reported the outcome.
        self.requested: dict[int, float] = {}
        self.completed: dict[int, float] = {}
        self.failures: dict[int, str] = {}
        self.input_records = 0
        # When the broker acknowledged each record of the input topic, and when the driver read it.
        self.available: dict[int, float] = {}
        self.read: list[tuple[int, float]] = []
        self.assignments: list[float] = []
        self.process = start_driver(name, library, self.release)
        Thread(target=self.listen, daemon=True).start()

    def listen(self) -> None:
        for line in self.process.stdout:
            now = time.monotonic()
            match line.split():
                case ["written", number]:
                    self.completed[int(number)] = now
                case ["failed", number, *error]:
                    self.failures[int(number)] = " ".join(error)
                    self.completed[int(number)] = now
                case ["read", number]:
                    self.read.append((int(number), now))
                case ["assigned"]:
                    self.assignments.append(now)

    def step(self, feeder: Producer) -> None:
        """Gives the client a record to write and a record to read, unless it is too far behind."""
        if (number := len(self.requested)) - len(self.completed) < self.max_pending:
            self.requested[number] = time.monotonic()
            self.process.stdin.write(f"{number}\n")
        number = self.input_records
        if not self.read or number - self.read[-1][0] < MAX_BACKLOG:
            feeder.produce(f"{self.name}-in", str(number), on_delivery=partial(self.fed, number))
            self.input_records += 1

    def fed(self, number: int, error: KafkaError | None, _message: Message) -> None:
        if error is None:
            self.available[number] = time.monotonic()

    def has_reached(self, written: int, read: int) -> bool:
        check(self.process.poll() is None, "the driver of", self.name, "has exited")
        return written in self.completed and self.read[-1][0] >= read


def feed(clients: list[Client], stop: Event) -> None:
    producer = Producer(
        {"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True, "linger.ms": 0, "retry.backoff.ms": 10}
    )
    while not stop.is_set():
        due = time.monotonic() + RECORD_INTERVAL_S
        for client in clients:
            client.step(producer)
        while (remaining := due - time.monotonic()) > 0:
            producer.poll(max(remaining, 0.001))
    producer.flush(CATCH_UP_LIMIT_S)


def catch_up(clients: list[Client]) -> None:
    """Waits until each client has written and read the records that it has been given so far."""
    goals = {client: (len(client.requested) - 1, client.input_records - 1) for client in clients}

    def behind() -> list[str]:
        return [client.name for client, goal in goals.items() if not client.has_reached(*goal)]

    until(lambda: not behind(), lambda: f"these clients make no progress: {behind()}")


def move(admin: AdminClient, topics: list[str], node: int) -> None:
    """Sends one AlterPartitionReassignments request, which confluent-kafka lacks, and waits for the moves."""
    tags = ("", "tags")
    partition = [("index", "i32"), ("replicas", ([("node", "i32")],)), tags]
    request = [
        ("timeout", "i32"),
        ("topics", ([("name", "cstr"), ("partitions", (partition,)), tags],)),
        tags,
    ]
    outcome = [("error", "i16"), ("message", "cbytes")]
    topic_outcome = [("name", "cbytes"), ("partitions", ([("index", "i32"), *outcome, tags],)), tags]
    response = [("throttle", "i32"), *outcome, ("topics", (topic_outcome,)), tags]
    partitions = [{"index": 0, "replicas": [{"node": node}]}]
    values = {"timeout": 30_000, "topics": [{"name": name, "partitions": partitions} for name in topics]}
    answer = Connection(BOOTSTRAP.split(",")[0]).call(45, 0, request, values, response, flexible=True)
    check(answer["error"] == 0, "the reassignment failed:", answer)

    def has_moved() -> bool:
        known = admin.list_topics(timeout=CATCH_UP_LIMIT_S).topics
        return all(known[name].partitions[0].leader == node for name in topics)

    until(has_moved, f"the move to broker {node}")


def stored_records(clients: list[Client]) -> dict[str, list[int]]:
    """Reads the output topics. It waits for missing records, because a write without acks may be late."""
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "check", "enable.auto.commit": False})
    consumer.assign([TopicPartition(f"{client.name}-out", 0, 0) for client in clients])
    stored: dict[str, list[int]] = {client.name: [] for client in clients}
    deadline = time.monotonic() + CATCH_UP_LIMIT_S
    while time.monotonic() < deadline:
        batch = consumer.consume(10_000, 1)
        for message in batch:
            check(message.error() is None, message.error())
            stored[message.topic().removesuffix("-out")].append(int(message.value()))
        if not batch and all(len(client.requested) - 1 in stored[client.name] for client in clients):
            break
    consumer.close()
    return stored


def overtaken(numbers: list[int]) -> list[int]:
    """The records that follow a later record."""
    return [number for number, top in zip(numbers, accumulate(numbers, max), strict=True) if number < top]


def pauses(waits: list[tuple[float, float]], moved_at: list[float]) -> list[int]:
    """The median and the maximum, over all moves, of a record's longest wait in milliseconds."""
    longest = [
        max([0.0, *(end - start for start, end in waits if since <= start < before)])
        for since, before in pairwise([*moved_at, float("inf")])
    ]
    return [round(statistics.median(longest) * 1000), round(max(longest) * 1000)]


def judge(client: Client, stored: list[int], moved_at: list[float]) -> list[str]:
    """Prints the client's row of the table, and returns its problems."""
    read = [number for number, _ in client.read]
    # A consumer may start at the end of its topic.
    unread = set(range(read[0], client.input_records)) - set(read)
    late = overtaken(stored)
    counts = {
        "lost": len(client.completed.keys() - client.failures.keys() - set(stored)) + len(unread),
        "duplicated": len(stored) - len(set(stored)) + len(read) - len(set(read)),
        "reordered": len(late) + len(overtaken(read)),
        "failed": len(client.failures),
        "rebalances": sum(at > moved_at[0] for at in client.assignments),
    }
    writes = [(client.requested[number], at) for number, at in client.completed.items()]
    reads = [(client.available[number], at) for number, at in client.read]
    cells = [len(client.requested), *pauses(writes, moved_at), *pauses(reads, moved_at), *counts.values()]
    say(f"| {client.name} {client.release} |", " | ".join(map(str, cells)), "|")
    # A producer without acks cannot know whether the former leader still holds records when it switches to
    # the new leader. No broker can prevent that it overtakes them, but they keep their order.
    runs = sum(second != first + 1 for first, second in pairwise([-2, *late]))
    if client.name == WITHOUT_ACKS and runs <= MOVES and late == sorted(late):
        counts["reordered"] -= len(late)
    problems = [f"{client.name}: {kind}: {count}" for kind, count in counts.items() if count]
    return problems + [f"{client.name}: {error}" for error in sorted(set(client.failures.values()))[:3]]


def run(admin: AdminClient, topics: list[str], clients: list[Client]) -> list[str]:
    until(lambda: all(client.assignments for client in clients), "all consumers join their groups")
    stop = Event()
    feeder = Thread(target=feed, args=(clients, stop), daemon=True)
    feeder.start()
    until(lambda: all(client.read for client in clients), "all consumers read")
    catch_up(clients)
    moved_at: list[float] = []
    for number in range(1, MOVES + 1):
        # A record that is in flight when the move starts belongs to this move.
        moved_at.append(time.monotonic() - RECORD_INTERVAL_S)
        move(admin, topics, number % BROKERS + 1)
        time.sleep(MOVE_INTERVAL_S if number < MOVES else RELAY_PERIOD_S + MOVE_INTERVAL_S)
        catch_up(clients)
    stop.set()
    feeder.join()
    check(all(len(client.available) == client.input_records for client in clients), "the feeder failed")
    catch_up(clients)
    stored = stored_records(clients)
    columns = ["client", "records", "median write pause, ms", "longest", "median read pause, ms", "longest"]
    columns += ["lost", "duplicated", "reordered", "failed writes", "rebalances"]
    say("|", " | ".join(columns), "|")
    say("|---" * len(columns) + "|")
    return [problem for client in clients for problem in judge(client, stored[client.name], moved_at)]


def main() -> None:
    # A consumer that has stayed with the first leader would never see the end of its relay.
    check(MOVES % BROKERS != 0, "the number of moves must not be a multiple of", BROKERS)
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    topics = [f"{name}-{side}" for name in NAMES for side in ("in", "out")]
    created = admin.create_topics([NewTopic(name, 1, replica_assignment=[[1]]) for name in topics])
    for future in created.values():
        future.result(CATCH_UP_LIMIT_S)
    clients = [Client(name) for name in NAMES]
    try:
        problems = run(admin, topics, clients)
    finally:
        for client in clients:
            client.process.kill()
    for problem in problems:
        say(problem)
    check(not problems, "clients noticed the moves")


main()
