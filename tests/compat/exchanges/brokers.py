"""Starts Apache Kafka or Aquifer as a single node with the options that the scenarios expect."""

import contextlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from codec import CACHE, Connection

KAFKA_4, KAFKA_3 = "4.4.0", "3.9.1"
JARS = {KAFKA_4: "kafka", KAFKA_3: "kafka3"}
START_SECONDS = 180
PASSWORD = "secret"
USERS = ["admin", "consumer", "share", "streams", "observer"]

LOGINS = " ".join(f'user_{user}="{PASSWORD}"' for user in USERS)
SINGLE_NODE_OPTIONS = {
    "node.id": 1,
    "group.initial.rebalance.delay.ms": 0,
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "listener.name.secured.sasl.enabled.mechanisms": "PLAIN",
    "listener.name.secured.plain.sasl.jaas.config": (
        f"org.apache.kafka.common.security.plain.PlainLoginModule required {LOGINS};"
    ),
}
OPTIONS = {
    "auto.create.topics.enable": "false",
    "log.retention.ms": -1,
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:admin",
    "delegation.token.secret.key": "shared-secret",
}
GROUP_OPTIONS = {
    "group.share.min.record.lock.duration.ms": 1_000,
    "group.streams.initial.rebalance.delay.ms": 0,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "errors.deadletterqueue.auto.create.topics.enable": "true",
} | {
    f"group.{kind}.{name}": value
    for kind in ("consumer", "share", "streams")
    for name, value in {
        # Each heartbeat sees an up-to-date target assignment, so epochs do not depend on timing.
        "assignment.interval.ms": 0,
        "assignor.offload.enable": "false",
        "min.session.timeout.ms": 1_000,
        "min.heartbeat.interval.ms": 100,
        "max.size": 4,
    }.items()
}


@dataclass(frozen=True)
class Broker:
    port: int
    sasl_port: int
    settle_seconds: float


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in listeners]


def write_options(directory: Path, options: dict[str, object]) -> str:
    file = directory / "node.properties"
    file.write_text("".join(f"{name}={value}\n" for name, value in options.items()))
    return str(file)


def common_options(broker: Broker, release: str, defaults: bool) -> dict[str, object]:
    changed = {} if defaults else OPTIONS | (GROUP_OPTIONS if release == KAFKA_4 else {})
    listeners = f"PLAINTEXT://127.0.0.1:{broker.port},SECURED://127.0.0.1:{broker.sasl_port}"
    return {
        **SINGLE_NODE_OPTIONS,
        **changed,
        "listeners": listeners,
        "advertised.listeners": listeners,
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SECURED:SASL_PLAINTEXT",
    }


def is_ready(broker: Broker, url: str | None) -> bool:
    try:
        if url:
            urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=5).close()
        with contextlib.closing(Connection(broker.port)) as connection:
            return bool(connection.call("Metadata", 12, {"Topics": []})["Brokers"])
    except OSError:
        return False


@contextlib.contextmanager
def running(
    command: list[str], directory: Path, broker: Broker, ready_url: str | None = None
) -> Iterator[None]:
    log = directory / "node.log"
    if evidence := os.environ.get("AQUIFER_BROKER_LOGS"):
        log = Path(evidence, directory.name, log.name)
        log.parent.mkdir(parents=True)
        shutil.copy(directory / "node.properties", log.parent)
    with (
        log.open("w") as output,
        subprocess.Popen(command, cwd=directory, stdout=output, stderr=output) as process,
    ):
        try:
            deadline = time.monotonic() + START_SECONDS
            while not is_ready(broker, ready_url):
                if process.poll() is not None or time.monotonic() > deadline:
                    sys.exit(f"the broker did not start:\n{log.read_text()[-4000:]}")
                time.sleep(0.1)
            yield
            if process.poll() is not None:
                sys.exit(f"the broker exited:\n{log.read_text()[-4000:]}")
        finally:
            process.kill()


@contextlib.contextmanager
def kafka(release: str, defaults: bool) -> Iterator[Broker]:
    jars = CACHE / JARS[release] / release / "lib"
    if not jars.is_dir():
        sys.exit(f"Apache Kafka {release} is missing: run tests/services/install.sh {JARS[release]}")
    port, sasl_port, controller_port = free_ports(3)
    broker = Broker(port, sasl_port, settle_seconds=0.7)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        options = common_options(broker, release, defaults)
        protocols = options["listener.security.protocol.map"]
        options |= {
            "process.roles": "broker,controller",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{controller_port}",
            "listeners": f"{options['listeners']},CONTROLLER://127.0.0.1:{controller_port}",
            "listener.security.protocol.map": f"{protocols},CONTROLLER:PLAINTEXT",
            "log.dirs": directory / "data",
        }
        file = write_options(directory, options)
        java = ["java", "-Xmx768m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*"]
        format_storage = ["kafka.tools.StorageTool", "format", "--standalone", "-t", "AquiferPeerKafka43100A"]
        formatted = subprocess.run([*java, *format_storage, "-c", file], capture_output=True, text=True)
        if formatted.returncode:
            sys.exit(f"could not format Kafka's storage:\n{formatted.stdout}{formatted.stderr}")
        with running([*java, "kafka.Kafka", file], directory, broker):
            yield broker


@contextlib.contextmanager
def aquifer(binary: Path, defaults: bool) -> Iterator[Broker]:
    port, sasl_port, http_port = free_ports(3)
    broker = Broker(port, sasl_port, settle_seconds=0.1)
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        options = common_options(broker, KAFKA_4, defaults)
        options |= {
            "http.listen": f"127.0.0.1:{http_port}",
            "metadata.dir": directory / "metadata",
            "wal.dir": directory / "wal",
            "wal.size": "256MiB",
            "store.url": f"file://{directory}/store",
        }
        command = [str(binary.resolve()), "serve", "--config", write_options(directory, options)]
        with running(command, directory, broker, f"http://127.0.0.1:{http_port}/readyz"):
            yield broker
