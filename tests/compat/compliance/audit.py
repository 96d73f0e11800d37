"""The audited offsets equal those that clients wrote and received, across moves, restarts and rotations."""

import collections
import gzip
import json
import os
import socket
import struct
import time
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition

from common import QUIET, ROOT, Aquifer, aquifer, check, clusters, finish, metric, say, signed_in, until

Offsets = set[tuple[int, int]]
os.environ["AQUIFER_CONFIG_AUDIT_SECRET"] = "a secret of the auditors"


class Audited(Aquifer):
    def log(self, index: int) -> Path:
        return ROOT / f"logs-{index}/audit.log"

    def own_options(self, index: int) -> dict[str, object]:
        self.log(index).parent.mkdir()
        return {"audit.log": self.log(index)}

    def restart(self, index: int) -> None:
        self.processes[index].terminate()
        self.processes[index].wait()
        self.start(index)
        self.wait()


cluster = Audited(
    size=3,
    more={
        "audit.logins": "true",
        "audit.access.topics": "payments.*,ledger",
        "audit.on.failure": "reject",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
    },
)
cluster.wait()
for topic, partitions in [("payments.eu", 3), ("ledger", 1), ("ledger2", 1)]:
    cluster.run("topic", "create", topic, "--partitions", partitions)
for user in ["writer", "reader", "sharer", "viewer"]:
    cluster.create_user(user, "secret")
written: dict[str, Offsets] = collections.defaultdict(set)


def login(user: str, client_id: str = "test") -> dict[str, str | int | bool]:
    servers = ",".join(f"127.0.0.1:{port}" for port in cluster.sasl_ports)
    sasl = {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": user, "sasl.password": "secret"}
    return {
        "bootstrap.servers": servers,
        "security.protocol": "SASL_PLAINTEXT",
        "client.id": client_id,
        **sasl,
        **QUIET,
    }


def delivered(error: KafkaError | None, record: Message) -> None:
    check(error is None, error)
    written[record.topic() or ""].add((record.partition() or 0, record.offset() or 0))


def write(topic: str, partitions: int, batches: int = 5) -> None:
    for _ in range(batches):
        for number in range(7 * partitions):
            producer.produce(topic, b"value", partition=number % partitions, on_delivery=delivered)
        check(producer.flush(60) == 0, "records were not delivered")


def read() -> None:
    def is_complete() -> bool:
        records = consumer.consume(1000, 0.2)
        received.update((it.partition() or 0, it.offset() or 0) for it in records if not it.error())
        return len(received) == len(written["payments.eu"]) - skipped

    until(is_complete, "the consumer")


def events() -> list[dict[str, object]]:
    return [
        json.loads(line) for path in ROOT.glob("logs-*/audit.log*") for line in path.read_text().splitlines()
    ]


def audited(action: str, user: str, topic: str) -> Offsets:
    wanted = {"action": action, "user": f"User:{user}", "resource": f"topic:{topic}", "outcome": "done"}
    found = [
        json.loads(json.dumps(event.get("offsets", {})))
        for event in events()
        if wanted.items() <= event.items()
    ]
    ranges = [
        (int(index), first, last)
        for offsets in found
        for index, pairs in offsets.items()
        for first, last in pairs
    ]
    return {(index, offset) for index, first, last in ranges for offset in range(first, last + 1)}


def legacy_fetch(topic: bytes, offset: int) -> None:
    """Fetch version 2, from each broker."""
    body = (
        struct.pack(">iiiih", -1, 0, 1, 1, len(topic)) + topic + struct.pack(">iiqi", 1, 0, offset, 1 << 20)
    )
    request = struct.pack(">hhih", 1, 2, 0, -1) + body
    for port in cluster.ports:
        with socket.create_connection(("127.0.0.1", port), 60) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            connection.recv(4)


producer = Producer(login("writer") | {"enable.idempotence": True})
write("payments.eu", 3)
# The consumer begins at a batch, because a response delivers whole batches.
write("payments.eu", 1, 1)
skipped = 35
consumer = Consumer(login("reader") | {"group.id": "readers", "enable.auto.commit": False})
consumer.assign([TopicPartition("payments.eu", index, 0 if index else skipped) for index in range(3)])
received: Offsets = set()
read()
cluster.run("partition", "move", "payments.eu", "--to", 2, "--execute")
write("payments.eu", 3)
read()
cluster.log(1).rename(cluster.log(1).with_suffix(".log.1"))
cluster.restart(1)
write("payments.eu", 3)
read()

write("ledger", 1)
write("ledger2", 1)
legacy_fetch(b"ledger", 10)
check(
    "value" in signed_in(cluster, "viewer", "secret", "topic/records?name=ledger"),
    "the console shows no record",
)
cluster.run("config", "alter", "group", "shared", "--set", "share.auto.offset.reset=earliest")
share = [
    "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "--bootstrap-server",
    f"127.0.0.1:{cluster.sasl_ports[0]}",
]
share += [
    "--group",
    "shared",
    "--topic",
    "ledger",
    "--max-messages",
    "35",
    "--command-config",
    str(cluster.login("sharer", "secret")),
]
check(
    clusters.spawn("sharer", clusters.java(clusters.KAFKA_JARS["4.4"], *share)).wait(120) == 0,
    "the share consumer",
)

for action, user, topic, expected in [
    ("Write", "writer", "payments.eu", written["payments.eu"]),
    ("Read", "reader", "payments.eu", received),
    ("Read", "ANONYMOUS", "ledger", {(0, offset) for offset in range(10, 35)}),
    ("Read", "viewer", "ledger", written["ledger"]),
    ("Read", "sharer", "ledger", written["ledger"]),
    ("Write", "writer", "ledger2", set()),
]:
    deadline = time.monotonic() + 60
    while (found := audited(action, user, topic)) != expected:
        check(time.monotonic() < deadline, action, user, topic, "differs in", sorted(found ^ expected))
        time.sleep(0.5)
logins = {event["user"] for event in events() if (event["event"], event["outcome"]) == ("login", "done")}
check(logins == {f"User:{user}" for user in ["writer", "reader", "sharer", "viewer"]}, logins)
# The console must not try SCRAM-SHA-512, for which the viewer has no password.
refusals = [event for event in events() if (event["event"], event["outcome"]) == ("login", "refused")]
check(not [event for event in refusals if event.get("user") == "User:viewer"], "false refusals", refusals)

say("the log of the leader becomes unwritable")
cluster.run("partition", "move", "ledger", "ledger2", "--to", 1, "--execute")
cluster.log(0).parent.rename(ROOT / "away")
until(lambda: metric(cluster, 0, "aquifer_audit_failing"), "the failure")
write("ledger2", 1, 1)
blocked = Consumer(login("viewer") | {"group.id": "viewers", "enable.auto.commit": False})
blocked.assign([TopicPartition("ledger", 0, 0)])
producer.produce("ledger", b"value", on_delivery=delivered)
check(
    producer.flush(3) == 1 and not [it for it in blocked.consume(1, 1) if not it.error()],
    "an access was not refused",
)
(ROOT / "away").rename(cluster.log(0).parent)
check(producer.flush(60) == 0, "the write was not retried")
until(lambda: [it for it in blocked.consume(1, 1) if not it.error()], "the read")

say("verifying the chains")
sequences = [int(metric(cluster, index, "aquifer_audit_sequence")) for index in range(3)]
cluster.stop()
for index, sequence in enumerate(sequences):
    report = aquifer(
        "audit", "verify", *cluster.log(index).parent.glob("audit.log*"), "--from", 1, "--until", sequence
    )
    check(report.startswith("intact"), report)
lines = cluster.log(0).read_text().splitlines(keepends=True)
(ROOT / "packed.gz").write_bytes(gzip.compress("".join(lines).encode()))
aquifer("audit", "verify", ROOT / "packed.gz")
for tampered, problem in [
    ("".join(lines).replace("User:writer", "User:nobody", 1), "was changed"),
    ("".join(lines[:2] + lines[3:]), "seq 3 to 3 are missing"),
    ("".join(lines[:3]), "seq 4 to"),
]:
    check(
        problem in aquifer("audit", "verify", "-", "--until", sequences[0], text=tampered, expect=3), problem
    )
finish()
