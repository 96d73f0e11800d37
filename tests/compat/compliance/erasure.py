"""Unique markers are removed in every way, and must then leave every file of the nodes and of the store.

The argument is the store: `file` or `minio`. Meanwhile a partition moves, a broker dies and the store fails.
"""

import json
import random
import shutil
import signal
import sys
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from common import QUIET, ROOT, Aquifer, check, clusters, finish, free_port, metric, say, spawn, until

DEADLINE = ["erase.max.delay.ms=120000"]
COMPACT = ["cleanup.policy=compact", "max.compaction.lag.ms=2000", "delete.retention.ms=1000"]
NOTHING_PENDING = "no erasure is pending"
STORE = ROOT / "aquifer-store"
# Ranges are merged and sealed within seconds. The timers of deletion keep their defaults.
options: dict[str, object] = {
    "store.offload.interval.ms": 200,
    "store.merge.interval.ms": 500,
    "store.merge.min.uploads": 4,
    "store.merge.age.ms": 1000,
    "store.merge.object.bytes": "2MiB",
    "store.seal.min.ranges": 2,
    "log.cleaner.backoff.ms": 500,
    "log.retention.check.interval.ms": 500,
    "wal.size": "64MiB",
    "wal.mirror.size": "128MiB",
    "cache.disk.bytes": "1GiB",
    "audit.log": ROOT / "audit.log",
}
minio = None
if sys.argv[1] == "minio":
    (STORE / "records").mkdir(parents=True)
    address = f"127.0.0.1:{free_port()}"
    server = [str(clusters.CACHE / "minio/minio"), "server", str(STORE), "--address", address]
    minio = spawn("minio", ["env", "MINIO_BROWSER=off", *server])
    options |= {"store.url": "s3://records/aquifer", "store.s3.endpoint": f"http://{address}"}
    options |= {"store.s3.access.key": "minioadmin", "store.s3.secret.key": "minioadmin"}
cluster = Aquifer(size=3, more=options)
cluster.wait()
producer = Producer(
    {"bootstrap.servers": cluster.bootstrap, "linger.ms": 50, "enable.idempotence": True, **QUIET}
)
admin = AdminClient({"bootstrap.servers": cluster.bootstrap, **QUIET})


def holders(marker: bytes) -> list[str]:
    """The files with a marker, except in MinIO's trash, which keeps deleted objects for five minutes."""

    def holds(path: Path) -> bool:
        try:
            return ".trash" not in path.parts and path.is_file() and marker in path.read_bytes()
        except FileNotFoundError:
            return False

    return [str(path.relative_to(ROOT)) for path in ROOT.glob("aquifer-*/**/*") if holds(path)]


def is_cached_on_broker_2(marker: bytes) -> bool:
    return any((ROOT / path).parent == cluster.directory(1) / "wal/cache" for path in holders(marker))


def status() -> dict[str, Any]:
    output = cluster.run("erase", "status", "--format", "json", expect=None)
    return json.loads(output.splitlines()[0]) if output.startswith("{") else {"topics": [], "obstacles": []}


def records(topic: str) -> list[tuple[int, bytes]]:
    consumer = Consumer(
        {"bootstrap.servers": cluster.bootstrap, "group.id": "g", "enable.partition.eof": True, **QUIET}
    )
    consumer.assign([TopicPartition(topic, 0, -2)])
    found = []
    while (record := consumer.poll(60)) is not None and not record.error():
        found.append((record.offset() or 0, record.value() or b""))
    consumer.close()
    return found


def delete_records(topic: str, offset: int) -> None:
    for future in admin.delete_records([TopicPartition(topic, 0, offset)]).values():
        future.result(60)


def write(*batch: tuple[str, str, bytes | None]) -> None:
    for topic, key, value in batch:
        producer.produce(topic, value, key)
    check(producer.flush(60) == 0, "records were not delivered")


for topic, configs in {
    "cut": DEADLINE,
    "expiring": DEADLINE,
    "people": [*DEADLINE, *COMPACT],
    "keys": [*DEADLINE, *COMPACT],
    "purged": DEADLINE,
    "spooled": DEADLINE,
    "down": DEADLINE,
    "late": [],
    "other": [],
}.items():
    cluster.run("topic", "create", topic, "--partitions", 1, *(f"--config={config}" for config in configs))

# An open transaction keeps this topic from being compacted, so it misses the shortest possible deadline.
cluster.run(
    "topic",
    "create",
    "held",
    "--partitions",
    1,
    *(f"--config={it}" for it in ["erase.max.delay.ms=60000", *COMPACT]),
)
cluster.run("partition", "move", "held:0", "--to", 1, "--execute")
cluster.run("partition", "move", "down:0", "--to", 2, "--execute")
holder = Producer(
    {
        "bootstrap.servers": cluster.bootstrap,
        "transactional.id": "t",
        "transaction.timeout.ms": 900_000,
        **QUIET,
    }
)
holder.init_transactions(60)
holder.begin_transaction()
holder.produce("held", b"value", "key")
check(holder.flush(60) == 0, "the record was not delivered")

source = random.Random(1)
markers = {
    name: f"{name}-{source.randbytes(6).hex()}".encode()
    for name in ["early", "cut", "expiring", "people", "keys", "purged", "spooled", "late", "down"]
}
kept = []
for step in range(30):
    kept.append(source.randbytes(100_000))
    write(
        ("other", "", kept[-1]), ("cut", "", markers["early"] * 3_000), ("people", f"user-{step}", b"someone")
    )
    time.sleep(0.1)
# One batch has records on both sides of the new start offset.
write(*((topic, "", value) for topic in ["cut", "late"] for value in [markers[topic], b"first", b"second"]))
write(
    *((topic, "user-17", markers[topic]) for topic in ["expiring", "people", "purged"]),
    ("keys", "user-17", b"someone"),
    ("keys", markers["keys"].decode(), b"someone else"),
    ("other", "", b"last"),
)
for name in ["cut", "late", "expiring", "people", "keys", "purged"]:

    def is_everywhere(marker: bytes = markers[name]) -> bool:
        paths = " ".join(holders(marker))
        return all(place in paths for place in ["store/", "wal/ring", "wal/mirror/", "wal/cache/"])

    until(is_everywhere, f"'{name}' in the store, a WAL, a mirror log and a disk cache")

say("the store fails")
if minio:
    minio.send_signal(signal.SIGSTOP)
else:
    STORE.rename(ROOT / "away")
write(("spooled", "", markers["spooled"]), ("spooled", "", b"first"))
until(lambda: any("spool" in path for path in holders(markers["spooled"])), "a spooled object")
delete_records("spooled", 1)
if minio:
    minio.send_signal(signal.SIGCONT)
else:
    (ROOT / "away").rename(STORE)

say("removing the markers")
delete_records("cut", 31)
delete_records("late", 1)
cluster.run("config", "alter", "topic", "late", "--set", DEADLINE[0])
cluster.run("config", "alter", "topic", "expiring", "--set", "retention.ms=1")
write(("people", "user-17", None))
write(("people", "user-99", b"someone"))
write(("keys", markers["keys"].decode(), None))
check(NOTHING_PENDING not in cluster.run("erase", "status", "keys"), "the status hides a deleted key")
cluster.run("topic", "delete", "purged", "--yes")
check(NOTHING_PENDING not in cluster.run("erase", "status", "purged"), "the status hides a deleted topic")
cluster.run("topic", "purge", "purged", "--yes")
until(
    lambda: sum(bool(topic["pending"] or topic["erased_at_ms"]) for topic in status()["topics"]) == 7, status
)
check(metric(cluster, 0, "aquifer_erasures_pending") >= 5, "the metric lacks pending erasures")
check("erase.max.delay.ms" in cluster.run("erase", "status", "other", expect=1), "'other' has no deadline")

cluster.run("partition", "move", "cut:0", "--to", 2, "--execute")
write(("down", "", markers["down"]))
until(lambda: is_cached_on_broker_2(markers["down"]), "'down' in the disk cache of broker 2")
cluster.kill(1)
until(lambda: any("broker 2 is down" in obstacle for obstacle in status()["obstacles"]), status)
say(cluster.run("erase", "status", "cut"))
cluster.run("topic", "delete", "down", "--yes")
cluster.run("topic", "purge", "down", "--yes")
check(is_cached_on_broker_2(markers["down"]), "the broker that is down has lost its disk cache")
cluster.start(1)

until(
    lambda: (topics := status()["topics"]) and sum(topic["is_erased"] for topic in topics) == 8, status, 180
)
unerased = [topic["topic"] for topic in status()["topics"] if not topic["is_erased"]]
check(unerased == ["held"], "these topics are not erased:", unerased)
check(not any(topic["was_late"] for topic in status()["topics"]), "a deadline was missed")
for name, marker in markers.items():
    check(not holders(marker), f"'{name}' remains in", holders(marker))
audited = {json.loads(line)["resource"] for line in (ROOT / "audit.log").open() if '"action":"Erase"' in line}
check(len(audited) == 8, "the audit log has erasures of", audited)

until(
    lambda: any("missed an erasure deadline" in log.read_text() for log in ROOT.glob("aquifer*.log")),
    status,
    120,
)
report = cluster.run("erase", "status", expect=3)
check("open transaction at offset 0" in report and report.count("OVERDUE") == 1, report)

say("all nodes restart, so that the remaining records come from the store")
cluster.stop()
for index in range(3):
    shutil.rmtree(cluster.directory(index) / "wal/cache", ignore_errors=True)
    cluster.start(index)
cluster.wait()
check(records("other") == list(enumerate([*kept, b"last"])), "'other' has changed")
check(records("cut") == [(31, b"first"), (32, b"second")], records("cut"))
check(records("late") == [(1, b"first"), (2, b"second")], records("late"))
check(records("spooled") == [(1, b"first")], records("spooled"))
check([value for _, value in records("people")].count(b"someone") == 30, records("people"))
check(records("keys") == [(0, b"someone")], records("keys"))

cluster.run("topic", "delete", "other", "--yes")
cluster.run("topic", "create", "other", f"--config={DEADLINE[0]}")
until(lambda: "earlier topic" in cluster.run("erase", "status", "other", expect=None), status)
finish()
