"""Measures links. `tests/bench/run links [SCENARIO ...]` runs it in a network namespace."""

import os
import shutil
import statistics
import sys
import threading
import time
from pathlib import Path

from confluent_kafka import Message

import distance
from clusters import CACHE, ROOT, Aquifer, Cluster, Kafka, check, finish, say, spawn, until, write_properties
from logs import fetch, producer
from sites import Site, connect

RECORDS, RECORD_BYTES = 2_000_000, 1000
UNLIMITED = "100GiB"
ROUTE = distance.Route(round_trip=0.05, bytes_per_second=50e6)


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def started_source(records: int, more: dict[str, object] | None = None, far: bool = False) -> Kafka:
    source = DistantKafka("4.4", 1, more) if far else Kafka("4.4", 1, more)
    source.wait()
    source.prepare_as_source()
    source.run("topic", "create", "history", "--partitions", 12)
    source.run(
        "perf",
        "produce",
        "history",
        "--record-size",
        RECORD_BYTES,
        "--records",
        records,
        "--batch-size",
        "128KiB",
    )
    return source


class DistantKafka(Kafka):
    """The link's listener is reached over the delay."""

    sasl_host = distance.FAR

    def options(self, index: int) -> dict[str, object]:
        advertised = self.listeners(index).replace(distance.NEAR, distance.FAR)
        return super().options(index) | {"advertised.listeners": advertised}

    def listeners(self, index: int) -> str:
        return (
            super()
            .listeners(index)
            .replace("SASL_PLAINTEXT://127.0.0.1", f"SASL_PLAINTEXT://{distance.NEAR}")
        )


def discard(*clusters: Cluster) -> None:
    for cluster in clusters:
        cluster.stop()
        for directory in ROOT.glob(f"{cluster.name}-*/"):
            shutil.rmtree(directory)


def copied(local: Aquifer) -> int:
    listed = "history" in local.run("topic", "list")
    # The end offsets of a following topic are the source's.
    for it in local.status()["topics"]:
        if it["topic"] == "history":
            return 0 if it["lag"] is None else int(it["offsets"] - it["lag"])
    return sum(it["latest"] for it in local.json("topic", "offsets", "history")) if listed else 0


def measure_copy(name: str, local: Aquifer, records: int, *others: int) -> None:
    """Measures from the first tenth of the records on, so that no start of a process counts."""
    pids = [local.processes[0].pid, *others]
    until(lambda: copied(local) >= records / 10, "the first records", 300)
    first, began, before = copied(local), time.monotonic(), [cpu_seconds(pid) for pid in pids]
    until(lambda: copied(local) >= records, "the copy", 900)
    seconds, megabytes = time.monotonic() - began, (records - first) * RECORD_BYTES / 1e6
    cpu = [(cpu_seconds(pid) - spent) / megabytes * 1000 for pid, spent in zip(pids, before, strict=True)]
    say(
        f"{name}: {megabytes / seconds:.0f} MB/s, CPU seconds per GB: {' + '.join(f'{it:.1f}' for it in cpu)}"
    )


def new_destination() -> Aquifer:
    local = Aquifer(more={"wal.size": "2GiB"})
    local.wait()
    return local


def copy_with_link(name: str, rate: str, records: int) -> None:
    local = new_destination()
    local.link("create", "--rate", rate)
    measure_copy(name, local, records)
    discard(local)


def copy_with_mirror_maker(source: Kafka) -> None:
    local = new_destination()
    options: dict[str, object] = {
        "clusters": "kafka,aquifer",
        "kafka.bootstrap.servers": source.bootstrap,
        "aquifer.bootstrap.servers": local.bootstrap,
        "kafka->aquifer.enabled": "true",
        "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
        "sync.topic.acls.enabled": "false",
        "offset-syncs.topic.location": "target",
        "tasks.max": 2,
        "aquifer.producer.batch.size": 1 << 19,
    }
    for prefix in ["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic."]:
        options[f"{prefix}replication.factor"] = 1
    options |= {f"{topic}.storage.replication.factor": 1 for topic in ["config", "offset", "status"]}
    config = write_properties(ROOT / "mirror.properties", options)
    jars = f"{CACHE}/applications/4.3.1/lib/*"
    maker = spawn(
        "mirror", ["java", "-Xmx2g", "-cp", jars, "org.apache.kafka.connect.mirror.MirrorMaker", str(config)]
    )
    measure_copy("MirrorMaker 2 (Aquifer + MirrorMaker)", local, RECORDS, maker.pid)
    maker.kill()
    discard(local)


def history() -> None:
    source = started_source(RECORDS)
    for _ in range(3):
        copy_with_link("link", UNLIMITED, RECORDS)
        copy_with_mirror_maker(source)
    copy_with_link("link with --rate 50MiB (52 MB/s)", "50MiB", RECORDS)
    discard(source)


def promotion() -> None:
    """A producer sends a record every 10 ms, to each of 10 000 partitions in turn."""
    source, local = started_source(12), new_destination()
    topics = [f"topic-{number}" for number in range(100)]
    for topic in topics:
        source.run("topic", "create", topic, "--partitions", 100)
    # Kafka's broker lists a topic only after it has created the logs of the earlier ones.
    until(lambda: set(topics) <= set(source.run("topic", "list").split()), "the source's topics", 300)
    local.link("create")
    until(lambda: "link promote" in local.link("status", expect=None), "the copy", 900)
    writer, stopping = producer(local, enable_idempotence=True, linger_ms=0), threading.Event()
    waits: list[float] = []
    for topic in topics:
        writer.produce(topic, b"warm-up")
    writer.flush()

    def write() -> None:
        while not stopping.wait(0.01):
            topic, partition = topics[len(waits) % 100], len(waits) // 100 % 100
            writer.produce(topic, b"x", partition=partition, on_delivery=note)
            writer.poll(0)
        writer.flush()

    def note(error: object, message: Message) -> None:
        waits.append(float("inf") if error else message.latency())

    thread = threading.Thread(target=write, daemon=True)
    thread.start()
    for command in [["promote", "--keep-source-current"], ["revert"]] * 3:
        until(lambda: not local.status()["next_step"].startswith("Wait"), "the copy")
        time.sleep(10)
        first, began = len(waits), time.monotonic()
        local.link(*command)
        seconds = time.monotonic() - began
        time.sleep(5)
        usual, longest = statistics.median(waits[first - 500 : first]), max(waits[first:])
        say(
            f"{command[0]}: {seconds:.1f} s; a record waits {usual:.3f} s before, and at most {longest:.2f} s"
        )
    stopping.set()
    thread.join()
    check(max(waits) < float("inf"), "a write has failed")
    discard(source, local)


def distant() -> None:
    ROUTE.round_trip = 0.05
    for buffer in [102_400, -1]:
        records = 100_000 if buffer > 0 else 1_000_000
        source = started_source(records, {"socket.send.buffer.bytes": buffer}, far=True)
        copy_with_link(f"50 ms and 50 MB/s, socket.send.buffer.bytes={buffer}", UNLIMITED, records)
        discard(source)


class DistantSite(Site):
    """The link's listener is reached over the delay."""

    sasl_host = distance.FAR

    def listeners(self, index: int) -> str:
        local = super().listeners(index)
        return local.replace("SASL_PLAINTEXT://127.0.0.1", f"SASL_PLAINTEXT://{distance.NEAR}")

    def own_options(self, index: int) -> dict[str, object]:
        return {"advertised.listeners": self.listeners(index).replace(distance.NEAR, distance.FAR)}


def measure_transactions(name: str, primary: Site, other: Site) -> None:
    """Commits transactions in one partition for 10 s, and waits until the other site has them."""
    writer = producer(primary, transactional_id="benchmark", linger_ms=0)
    writer.list_topics("payments", 60)
    writer.init_transactions(60)
    began, count = time.monotonic(), 0
    while time.monotonic() < began + 10:
        writer.begin_transaction()
        writer.produce("payments", b"x" * RECORD_BYTES)
        writer.commit_transaction(60)
        count += 1
    ended = time.monotonic()
    last = primary.json("topic", "offsets", "payments")[0]["latest"] - 2
    while not fetch(other.ports[0], "payments", 0, last):
        time.sleep(0.01)
    copied = time.monotonic()
    rates = f"{count / (ended - began):.0f} transactions/s, copied at {count / (copied - began):.0f}/s"
    say(f"{name}: {rates}, {copied - ended:.2f} s behind")


def switch() -> None:
    """Compares the copy after a switch with a standby's, and with the way back of a promotion."""
    ROUTE.round_trip = 0.02
    options: dict[str, object] = {"super.users": "User:ANONYMOUS;User:link"}
    north, south = DistantSite("north", more=options), DistantSite("south", more=options)
    connect(north, south)
    north.run("topic", "create", "payments")
    south.link("create", "--standby")
    measure_transactions("a standby", north, south)
    until(lambda: "would wait" not in south.link("switch", "--dry-run"), "a quiet primary")
    began = time.monotonic()
    south.link("switch", "--yes")
    say(f"the switch: {time.monotonic() - began:.1f} s")
    measure_transactions("after the switch", south, north)
    north.link("alter", "--no-standby")
    north.link("promote", "--keep-source-current", "--quiet-for=0s")
    measure_transactions("after a promotion with --keep-source-current", north, south)
    discard(north, south)


threading.Thread(target=distance.relay, args=[distance.open_device(), ROUTE], daemon=True).start()
SCENARIOS = {"history": history, "promotion": promotion, "distance": distant, "switch": switch}
for scenario in sys.argv[1:] or SCENARIOS:
    SCENARIOS[scenario]()
finish()
