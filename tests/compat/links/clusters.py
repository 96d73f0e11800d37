"""The clusters of the link tests: Apache Kafka 2.8, 3.9 or 4.4, and Aquifer, all on loopback.

Anonymous clients may do everything that no ACL denies. The SCRAM user `link` is a super user.
"""

import atexit
import contextlib
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn, TypeVar

CACHE = Path(os.environ.get("AQUIFER_TEST_CACHE", Path.home() / ".cache/aquifer-tests"))
AQUIFER = os.environ.get("AQUIFER_BIN", "target/debug/aquifer")
KAFKA_JARS = {"2.8": "kafka2/2.8.2", "3.9": "kafka3/3.9.1", "4.4": "kafka/4.4.0"}
QUICK_JVM = [
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
]
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule required"
# Until the authorizer has loaded the ACLs, only super users can form the quorum.
CONTROLLER_LOGIN = (
    "org.apache.kafka.common.security.plain.PlainLoginModule required username=kafka password=k user_kafka=k;"
)
ROOT = Path(tempfile.mkdtemp(prefix="links-", dir=os.environ.get("AQUIFER_EVIDENCE")))
BEGAN = time.monotonic()
PROCESSES: list[subprocess.Popen[str]] = []
RESERVATIONS: list[socket.socket] = []
PORTS = iter(random.sample(range(11_000, 15_000), 500))

Value = TypeVar("Value")


def say(*words: object) -> None:
    print(f"{time.monotonic() - BEGAN:6.1f}", *words, flush=True)


def check(condition: object, *words: object) -> None:
    if not condition:
        sys.exit(" ".join(map(str, ["failed:", *words, f"(the logs are in {ROOT})"])))


def until(found: Callable[[], Value], what: object, limit: float = 90) -> Value:
    deadline = time.monotonic() + limit
    while not (value := found()):
        check(time.monotonic() < deadline, "timed out waiting for", what() if callable(what) else what)
        time.sleep(0.2)
    return value


def free_port() -> int:
    """A port that nothing listens on. An abstract socket keeps concurrent tests from choosing it too."""
    while True:
        with socket.socket() as probe, contextlib.suppress(OSError):
            RESERVATIONS.append(socket.socket(socket.AF_UNIX))
            RESERVATIONS[-1].bind(f"\0aquifer-links-{(port := next(PORTS))}")
            if probe.connect_ex(("127.0.0.1", port)):
                return port


def spawn(name: str, command: list[str], pipes: bool = False) -> subprocess.Popen[str]:
    """Starts a process that ends with this one. It must be called from the main thread."""
    with (ROOT / f"{name}.log").open("a") as log:
        stdin, stdout = (subprocess.PIPE, subprocess.PIPE) if pipes else (subprocess.DEVNULL, log.fileno())
        wrapped = ["setpriv", "--pdeathsig", "KILL", "--", *command]
        process = subprocess.Popen(
            wrapped, stdin=stdin, stdout=stdout, stderr=log, text=True, bufsize=1, cwd=ROOT
        )
    PROCESSES.append(process)
    return process


@atexit.register
def kill_all() -> None:
    for process in PROCESSES:
        process.kill()
        process.wait()


def finish() -> NoReturn:
    kill_all()
    shutil.rmtree(ROOT)
    say("done")
    # An ordinary exit frees OpenSSL's state, which crashes a thread of librdkafka that is reconnecting.
    os._exit(0)


def run_cases(*cases: Callable[[], None]) -> NoReturn:
    """Runs the cases that the arguments name, or all of them."""
    by_name = {case.__name__: case for case in cases}
    for name in sys.argv[1:] or by_name:
        say(name)
        by_name[name]()
    finish()


def write_properties(path: Path, options: dict[str, object]) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("".join(f"{name}={value}\n" for name, value in options.items()))
    return path


def java(jars: str, *words: str, heap: str = "384m") -> list[str]:
    return ["java", f"-Xmx{heap}", *QUICK_JVM, "-cp", f"{ROOT}/classes:{CACHE / jars}/lib/*", *words]


def compile_java(jars: str, source: Path) -> None:
    options = [
        "-proc:none",
        "-d",
        f"{ROOT}/classes",
        "-cp",
        ":".join(map(str, (CACHE / jars).glob("lib/*.jar"))),
    ]
    subprocess.run(["java", *QUICK_JVM, "com.sun.tools.javac.Main", *options, source], check=True)


def aquifer(*words: object, expect: int | None = 0, text: str = "") -> str:
    """Runs a command, and returns both of its outputs."""
    command = [AQUIFER, *map(str, words)]
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=600, check=False)
    check(
        expect in (None, done.returncode), command, "exited with", done.returncode, done.stdout, done.stderr
    )
    return done.stdout + done.stderr


class Cluster:
    """Broker processes, each with an anonymous port and a SCRAM port."""

    sasl_host = "127.0.0.1"

    def __init__(self, name: str, size: int) -> None:
        self.name = name
        self.ports = [free_port() for _ in range(size)]
        self.sasl_ports = [free_port() for _ in range(size)]
        self.internal_ports = [free_port() for _ in range(size)]
        self.commands: list[list[str]] = []
        self.processes: dict[int, subprocess.Popen[str]] = {}
        self.bootstrap = ",".join(f"127.0.0.1:{port}" for port in self.ports)

    def directory(self, index: int) -> Path:
        return ROOT / f"{self.name}-{index}"

    def listeners(self, index: int) -> str:
        return (
            f"PLAINTEXT://127.0.0.1:{self.ports[index]},SASL_PLAINTEXT://127.0.0.1:{self.sasl_ports[index]}"
        )

    def start(self, index: int) -> None:
        self.processes[index] = spawn(f"{self.name}-{index}", self.commands[index])

    def kill(self, index: int) -> None:
        say("killing", self.name, index)
        self.processes[index].kill()
        self.processes[index].wait()

    def stop(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()

    def run(self, *words: object, expect: int | None = 0, text: str = "") -> str:
        return aquifer(*words, "-b", self.bootstrap, expect=expect, text=text)

    def json(self, *words: object) -> list[dict[str, Any]]:
        return list(json.loads(self.run(*words, "--format", "json").splitlines()[0]))

    def wait(self, *topics: str) -> None:
        """Waits until every broker responds and lists the topics, which Kafka's brokers do with a delay."""
        for port in self.ports:

            def responds(address: str = f"127.0.0.1:{port}") -> bool:
                listed = aquifer("topic", "list", "-b", address, "--format", "json", expect=None)
                return listed.startswith("[") and all(f'"{topic}"' in listed for topic in topics)

            until(responds, f"{self.name} on port {port}", 180)

    def login(self, user: str, password: str, path: Path | None = None) -> Path:
        options: dict[str, object] = {
            "bootstrap.servers": ",".join(f"{self.sasl_host}:{port}" for port in self.sasl_ports),
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-256",
            "sasl.jaas.config": f'{SCRAM} username="{user}" password="{password}";',
        }
        return write_properties(path or ROOT / f"{self.name}-{user}.properties", options)

    def create_user(self, user: str, password: str) -> None:
        (ROOT / "password").write_text(password)
        self.run("user", "create", user, "--mechanism", "SCRAM-SHA-256", "--password-file", ROOT / "password")

    def prepare_as_source(self) -> Path:
        """Creates the link's user, and returns its client configuration."""
        self.create_user("link", "link-secret")
        # Without an ACL, the fence of a promotion would also lock consumers out.
        self.run("acl", "create", "--principal", "User:*", "--operation", "all", "--topic", "*")
        config = self.login("link", "link-secret", ROOT / "links/old.properties")
        until(
            lambda: "aquifer:" not in aquifer("topic", "list", "--command-config", config, expect=None),
            "the user",
        )
        return config


class Kafka(Cluster):
    heap = "1g"

    def __init__(self, version: str, size: int = 1, more: dict[str, object] | None = None) -> None:
        super().__init__("kafka", size)
        self.jars, self.zookeeper = KAFKA_JARS[version], f"127.0.0.1:{free_port()}"
        if version == "2.8":
            port = self.zookeeper.split(":")[1]
            options: dict[str, object] = {"dataDir": ROOT / "zookeeper", "clientPort": port}
            config = write_properties(ROOT / "zoo.cfg", options | {"clientPortAddress": "127.0.0.1"})
            main = "org.apache.zookeeper.server.ZooKeeperServerMain"
            spawn("zookeeper", java(self.jars, "-Dzookeeper.admin.enableServer=false", main, str(config)))
        for index in range(size):
            options = self.options(index) | (
                self.with_zookeeper(index) if version == "2.8" else self.with_kraft(index)
            )
            config = write_properties(self.directory(index) / "server.properties", options | (more or {}))
            if version != "2.8":
                words = [
                    "kafka.tools.StorageTool",
                    "format",
                    "-t",
                    "AquiferLinkSource0000A",
                    "-c",
                    str(config),
                ]
                subprocess.run(java(self.jars, *words), check=True, capture_output=True)
            self.commands.append(java(self.jars, "kafka.Kafka", str(config), heap=self.heap))
            self.start(index)

    def options(self, index: int) -> dict[str, object]:
        copies = len(self.ports)
        return {
            "advertised.listeners": self.listeners(index),
            "log.dirs": self.directory(index) / "data",
            "sasl.enabled.mechanisms": "SCRAM-SHA-256",
            "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{SCRAM};",
            "super.users": "User:link;User:kafka",
            "allow.everyone.if.no.acl.found": "true",
            "auto.create.topics.enable": "false",
            "default.replication.factor": copies,
            "offsets.topic.replication.factor": copies,
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.replication.factor": copies,
            "transaction.state.log.num.partitions": 3,
            "transaction.state.log.min.isr": 1,
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
            "share.coordinator.state.topic.replication.factor": copies,
            "share.coordinator.state.topic.num.partitions": 3,
            "share.coordinator.state.topic.min.isr": 1,
            "group.initial.rebalance.delay.ms": 0,
            "log.cleaner.backoff.ms": 500,
            "log.cleaner.dedupe.buffer.size": 8 << 20,
        }

    def with_zookeeper(self, index: int) -> dict[str, object]:
        return {
            "broker.id": index + 1,
            "listeners": self.listeners(index),
            "zookeeper.connect": self.zookeeper,
            "zookeeper.session.timeout.ms": 6000,
            "zookeeper.connection.timeout.ms": 60_000,
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
        }

    def with_kraft(self, index: int) -> dict[str, object]:
        voters = [f"{number}@127.0.0.1:{port}" for number, port in enumerate(self.internal_ports, 1)]
        return {
            "node.id": index + 1,
            "process.roles": "broker,controller",
            "listeners": f"{self.listeners(index)},CONTROLLER://127.0.0.1:{self.internal_ports[index]}",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,"
            "CONTROLLER:SASL_PLAINTEXT",
            "sasl.mechanism.controller.protocol": "PLAIN",
            "listener.name.controller.sasl.enabled.mechanisms": "PLAIN",
            "listener.name.controller.plain.sasl.jaas.config": CONTROLLER_LOGIN,
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(voters),
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        }

    def export_users(self) -> Path:
        """The input of `aquifer link import-users`."""
        if self.jars != KAFKA_JARS["2.8"]:
            return self.directory(0) / "data/__cluster_metadata-0"
        words = [
            "kafka.admin.ConfigCommand",
            "--zookeeper",
            self.zookeeper,
            "--describe",
            "--entity-type",
            "users",
        ]
        (ROOT / "users.txt").write_bytes(
            subprocess.run(java(self.jars, *words), check=True, capture_output=True).stdout
        )
        return ROOT / "users.txt"


class Aquifer(Cluster):
    def __init__(self, name: str = "aquifer", size: int = 1, more: dict[str, object] | None = None) -> None:
        super().__init__(name, size)
        self.http_ports = [free_port() for _ in range(size)]
        for index in range(size):
            options: dict[str, object] = {
                "node.id": index + 1,
                "listeners": self.listeners(index),
                "sasl.enabled.mechanisms": "SCRAM-SHA-256",
                "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "super.users": "User:link",
                "allow.everyone.if.no.acl.found": "true",
                "admin.remote.access": "all",
                "auto.create.topics.enable": "false",
                "group.initial.rebalance.delay.ms": 0,
                "transaction.abort.timed.out.transaction.cleanup.interval.ms": 1000,
                "http.listen": f"127.0.0.1:{self.http_ports[index]}",
                "metadata.dir": self.directory(index) / "metadata",
                "wal.dir": self.directory(index) / "wal",
                "wal.size": "256MiB",
                "store.url": f"file://{ROOT}/{name}-store",
                "link.config.dir": ROOT / "links",
            }
            if size > 1:
                controllers = ",".join(f"127.0.0.1:{port}" for port in self.internal_ports)
                options |= {
                    "listeners": f"{self.listeners(index)},CONTROLLER://127.0.0.1:{self.internal_ports[index]}",
                    "controller.listener.names": "CONTROLLER",
                    "controller.quorum.bootstrap.servers": controllers,
                    "wal.mirror.size": "256MiB",
                }
            options |= (more or {}) | self.own_options(index)
            config = write_properties(self.directory(index) / "aquifer.properties", options)
            self.commands.append([AQUIFER, "serve", "--config", str(config)])
            self.start(index)

    def own_options(self, index: int) -> dict[str, object]:
        return {"node.id": index + 1}

    def until_condition(self, name: str, *, holds: bool = True) -> None:
        """Waits until a health condition is reported, or until it no longer is."""

        def report() -> str:
            return self.run("cluster", "status", "--format", "json", expect=None)

        until(lambda: '"conditions"' in (text := report()) and (f'"{name}"' in text) == holds, report)

    def metric(self, prefix: str) -> float:
        """The sum of the first node's series that begin with the prefix."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http_ports[0]}/metrics") as page:
            return sum(float(line.split()[-1]) for line in page if line.startswith(prefix.encode()))

    def link(self, command: str, *words: object, expect: int | None = 0) -> str:
        return self.run("link", command, "old", *words, expect=expect)

    def status(self) -> dict[str, Any]:
        """The link's status, which is empty while no broker reports it."""
        output = self.link("status", "--format", "json", expect=None)
        return (
            json.loads(output.splitlines()[0])
            if output.startswith("{")
            else {"topics": [], "groups": [], "problems": []}
        )

    def states(self) -> set[str]:
        return {topic["state"] for topic in self.status()["topics"]}

    def group_state(self, group: str) -> str:
        return "".join(found["state"] for found in self.status()["groups"] if found["group"] == group)

    def verify(self, *words: str, expect: int = 0) -> str:
        return self.link("verify", "--source-config", ROOT / "links/old.properties", *words, expect=expect)
