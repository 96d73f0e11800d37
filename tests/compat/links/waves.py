"""Follows docs/start/migration.md twice: first for Kafka Streams, and then for Kafka Connect.

waves.py STORE_URL [BROKERS]. The links and the applications use TLS and SCRAM, and the applications have
their default settings. Only the checks and the commands use the anonymous ports.
"""

import json
import random
import shutil
import sys
import urllib.request
from pathlib import Path

from confluent_kafka import KafkaError, KafkaException, Message

import clusters
from applications import STREAMS_JARS, WORDS, Loop, Streams, check_once, numbers
from clusters import ROOT, Cluster, aquifer, check, finish, free_port, java, say, spawn, until
from logs import final_values, produce, producer, records

STORE, SIZE = sys.argv[1], int(sys.argv[2]) if sys.argv[2:] else 3
CA, PASSWORD, LIMIT = ROOT / "certs/ca.pem", "app-secret", 240
SITE: dict[str, object] = {
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
    "ssl.keystore.location": ROOT / "certs/host-localhost/keystore.pem",
    "ssl.keystore.type": "PEM",
    "super.users": "User:link;User:ANONYMOUS",
    "allow.everyone.if.no.acl.found": "false",
    "auto.create.topics.enable": "true",
}


class Tls(Cluster):
    def listeners(self, index: int) -> str:
        return super().listeners(index).replace("SASL_PLAINTEXT", "SASL_SSL")

    def login(self, user: str, password: str, path: Path | None = None) -> Path:
        path = super().login(user, password, path)
        trust = f"ssl.truststore.type=PEM\nssl.truststore.location={CA}\n"
        path.write_text(path.read_text().replace("SASL_PLAINTEXT", "SASL_SSL") + trust)
        return path

    def client_options(self) -> list[str]:
        return self.login("app", PASSWORD).read_text().splitlines()


class Kafka(Tls, clusters.Kafka):
    heap = "384m"


class Aquifer(Tls, clusters.Aquifer):
    pass


class Writer:
    """An idempotent producer of numbered lines, which keeps the offset of each acknowledgement."""

    def __init__(self, topic: str) -> None:
        self.topic, self.sent = topic, 0
        self.acknowledged: list[tuple[int, int, bytes]] = []
        self.errors: list[KafkaError] = []

    def start(self, cluster: Tls) -> None:
        options = dict(it.split("=") for it in cluster.client_options()[:3])
        options |= {"sasl.username": "app", "sasl.password": PASSWORD, "ssl.ca.location": str(CA)}
        self.producer = producer(cluster, enable_idempotence=True, **options)
        self.loop = Loop(self.write)

    def write(self) -> None:
        try:
            self.producer.produce(self.topic, " ".join(WORDS), str(self.sent), on_delivery=self.record)
        except KafkaException as error:
            self.errors.append(error.args[0])
        self.producer.poll(0)
        self.sent += 1

    def record(self, error: KafkaError | None, message: Message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.acknowledged.append((message.partition(), message.offset(), message.key()))

    def wait(self, count: int) -> None:
        until(lambda: self.errors or len(self.acknowledged) >= count, f"the producer of {self.topic}", LIMIT)
        check(not self.errors, "the producer of", self.topic, "has reported", self.errors[:1])

    def stop(self) -> None:
        self.loop.stop()
        self.producer.flush(LIMIT)
        self.wait(self.sent)

    def check_log(self, cluster: Cluster) -> None:
        stored = {(it[0], it[1], it[3]) for it in records(cluster, self.topic)}
        different = sorted(stored ^ set(self.acknowledged))
        check(not different, self.topic, "on", cluster.name, "is not as acknowledged:", different[:5])


class DefaultStreams(Streams):
    """Moves without its local state, so it restores the counts from the changelog."""

    def start(self, cluster: Cluster) -> None:
        assert isinstance(cluster, Tls)
        shutil.rmtree(ROOT / "state", ignore_errors=True)
        defaults = ["processing.guarantee=at_least_once", "statestore.cache.max.bytes=10485760"]
        words = ["WordCount", "", *defaults, *cluster.client_options()]
        self.process = spawn("streams", java(STREAMS_JARS, *words, heap="192m"))

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(LIMIT)

    def counts(self, cluster: Cluster) -> list[int]:
        last = {key: int(it[4] or b"") for key, it in final_values(cluster, "counts").items()}
        return [last.get(word.encode(), 0) for word in WORDS]

    def wait(self, cluster: Cluster, count: int) -> None:
        until(lambda: min(self.counts(cluster)) >= count, f"Kafka Streams to count {count} lines", LIMIT)


class Connect:
    """A distributed worker that copies a growing file to `rows`, and `rows` to another file."""

    def __init__(self) -> None:
        self.url, self.written = f"http://127.0.0.1:{free_port()}", 0
        (ROOT / "Sink.txt").touch()
        self.loop = Loop(self.write)

    def write(self) -> None:
        with (ROOT / "Source.txt").open("a") as file:
            file.write(f"{self.written}\n")
        self.written += 1

    def start(self, cluster: Tls) -> None:
        # The default discovery of plugins only makes the start slower.
        options = ["group.id=connect", f"listeners={self.url}", "plugin.discovery=service_load"]
        for part in "key", "value":
            options += [f"{part}.converter=org.apache.kafka.connect.storage.StringConverter"]
        for kind in "config", "offset", "status":
            options += [f"{kind}.storage.topic=connect-{kind}", f"{kind}.storage.replication.factor={SIZE}"]
        for prefix in "", "producer.", "consumer.":
            options += [prefix + option for option in cluster.client_options()]
        (ROOT / "connect.properties").write_text("\n".join(options))
        words = ["org.apache.kafka.connect.cli.ConnectDistributed", "connect.properties"]
        self.process = spawn("connect", java("applications/4.3.1", *words, heap="256m"))

    def create(self, kind: str, **config: str) -> bool:
        body = json.dumps({"connector.class": f"FileStream{kind}", "file": f"{kind}.txt", **config}).encode()
        url, headers = f"{self.url}/connectors/{kind}/config", {"Content-Type": "application/json"}
        try:
            with urllib.request.urlopen(urllib.request.Request(url, body, headers, method="PUT"), timeout=60):
                return True
        except OSError:
            return False

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait(LIMIT)

    def rows(self) -> list[int]:
        return [int(row) for row in (ROOT / "Sink.txt").read_text().split("\n")[:-1]]

    def wait(self, count: int) -> None:
        until(lambda: count - 1 in self.rows(), f"Kafka Connect to copy {count} rows", LIMIT)


def create_link(name: str, *selection: str) -> None:
    config = source.login("link", "link-secret", ROOT / f"links/{name}.properties")
    say(aquifer("link", "check", "--source-config", config, *selection))
    say(local.run("link", "create", name, *selection))


def backlog() -> int:
    status = json.loads(local.run("link", "status", "second", "--format", "json").splitlines()[0])
    return sum(topic["lag"] or 0 for topic in status["topics"] if topic["topic"] == "archive")


def complete_link(name: str, *promotion: str) -> None:
    say(local.run("link", "status", name, "--wait"))
    say(local.run("link", "verify", name, "--source-config", ROOT / f"links/{name}.properties"))
    # The applications left the source only seconds ago.
    say(local.run("link", "promote", name, "--quiet-for", "5s", *promotion))
    lines.wait(lines.sent + 50)
    say(local.run("link", "delete", name, "--yes"))


aquifer("certs", "--dir", CA.parent, "--host", "localhost,127.0.0.1")
scram = {"listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": f"{clusters.SCRAM};"}
source, local = Kafka("4.4", SIZE, SITE | scram), Aquifer(size=SIZE, more=SITE | {"store.url": STORE})
lines, new_lines, streams, connect = Writer("lines"), Writer("rows-new"), DefaultStreams(), Connect()
source.wait()
local.wait()
source.create_user("app", PASSWORD)
source.run("acl", "create", "--principal", "User:app", "--operation", "all", "--group", "*")
source.prepare_as_source()
for topic, partitions in {"lines": 3, "counts": 3, "rows": 1, "archive": 12}.items():
    source.run("topic", "create", topic, "--partitions", partitions)
produce(source, "archive", (random.randbytes(1000).hex() for _ in range(40_000)), enable_idempotence=True)
lines.start(source)
streams.start(source)
connect.start(source)
until(lambda: connect.create("Source", topic="rows"), "the source connector", LIMIT)
until(lambda: connect.create("Sink", topics="rows"), "the sink connector", LIMIT)
connect.wait(connect.written)
streams.wait(source, 1)

say("the first wave")
create_link("first", "--topics", "lines,counts,word-count-*", "--groups", "word-count")
local.run("link", "status", "first", "--wait")
say(local.run("link", "import-users", source.export_users()))
streams.stop()
streams.start(local)
lines.stop()
lines.start(local)
streams.wait(source, lines.sent + 1)
complete_link("first", "--keep-source-current")

say("the second wave")
create_link("second", "--topics", "connect-*,rows*,archive", "--groups", "connect*", "--rate", "256KiB")
until(backlog, "the copy of the archive")
lines.wait(lines.sent + 250)
connect.stop()
connect.start(local)
new_lines.start(local)
new_lines.wait(100)
new_lines.stop()
new_lines.check_log(source)
new_lines.start(local)
connect.wait(connect.written + 1)
check(lag := backlog(), "the copy was current before Kafka Connect had moved")
say("Kafka Connect has moved, and the archive lacks", lag, "records")
local.run("link", "alter", "second", "--rate", "100MiB")
complete_link("second", "--yes")

say("stopping Kafka")
archive = records(source, "archive")
source.stop()
for writer in lines, new_lines:
    writer.wait(writer.sent + 100)
    writer.stop()
    writer.check_log(local)
connect.loop.stop()
connect.wait(connect.written)
connect.stop()
check_once("the topic of Kafka Connect", numbers(local, "rows"), connect.written)
check_once("the file of Kafka Connect", connect.rows(), connect.written)
check(records(local, "archive") == archive, "the archive differs")
streams.wait(local, lines.sent)
streams.stop()
check(set(counts := streams.counts(local)) == {lines.sent}, "the counts of", lines.sent, "lines are", counts)
check(not any("panicked" in log.read_text() for log in ROOT.glob("aquifer-*.log")), "a broker has panicked")
say(lines.sent, "lines,", connect.written, "rows and", new_lines.sent, "records of the new topic are exact")
finish()
