"""What the compliance tests share. Their clusters are those of the link tests."""

import contextlib
import itertools
import subprocess
import sys
import threading
import time
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

sys.path.append(str(Path(__file__).parent.parent / "links"))

import clusters
from clusters import ROOT, Aquifer, aquifer, check, finish, free_port, say, spawn, until

__all__ = ["ROOT", "Aquifer", "aquifer", "check", "clusters", "finish", "free_port", "say", "spawn", "until"]

CERTS = ROOT / "certs"
CA, KEYSTORE = CERTS / "ca.pem", CERTS / "host-localhost/keystore.pem"
QUIET = {"log_level": 0, "reconnect.backoff.max.ms": 500}


def run(*command: object, text: str = "", expect: int | None = 0) -> str:
    done = subprocess.run(
        list(map(str, command)),
        input=text,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
        cwd=ROOT,
    )
    check(expect in (None, done.returncode), command, done.stdout, done.stderr)
    return done.stdout + done.stderr


class TlsCluster(Aquifer):
    """Anonymous clients of the first port are super users. The second port has the given protocol."""

    def __init__(self, protocol: str, size: int, more: dict[str, object], name: str = "aquifer") -> None:
        self.protocol = protocol
        aquifer("certs", "--dir", CERTS, "--host", "localhost,127.0.0.1", "--if-needed")
        tls: dict[str, object] = {
            "ssl.keystore.location": KEYSTORE,
            "ssl.keystore.type": "PEM",
            "ssl.truststore.location": CA,
            "ssl.truststore.type": "PEM",
            "super.users": "User:ANONYMOUS",
            "allow.everyone.if.no.acl.found": "false",
        }
        super().__init__(name, size=size, more=tls | more)
        self.secured = ",".join(f"localhost:{port}" for port in self.sasl_ports)

    def listeners(self, index: int) -> str:
        return (
            f"PLAINTEXT://127.0.0.1:{self.ports[index]},{self.protocol}://localhost:{self.sasl_ports[index]}"
        )

    def client(self, more: dict[str, str]) -> dict[str, str]:
        """A configuration of librdkafka for the second port."""
        return {
            "bootstrap.servers": self.secured,
            "security.protocol": self.protocol,
            "ssl.ca.location": str(CA),
        } | more

    def java_reader(self, name: str, topic: str, more: dict[str, object]) -> "JavaReader":
        options: dict[str, object] = {
            "security.protocol": self.protocol,
            "ssl.truststore.location": CA,
            "ssl.truststore.type": "PEM",
        }
        return JavaReader(name, self.secured, topic, options | more)


def metric(cluster: Aquifer, index: int, name: str) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{cluster.http_ports[index]}/metrics", timeout=30) as page:
        lines = page.read().decode().splitlines()
    return next(float(line.split()[-1]) for line in lines if line.split("{")[0].split()[0] == name)


def signed_in(cluster: Aquifer, user: str, password: str, page: str) -> str:
    """A page of the console, as this user sees it."""
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    pages = f"http://127.0.0.1:{cluster.http_ports[0]}/console"
    browser.open(
        f"{pages}/sign-in", urllib.parse.urlencode({"user": user, "password": password}).encode(), 60
    )
    return str(browser.open(f"{pages}/{page}", timeout=60).read().decode())


class Ticker(threading.Thread):
    """Writes an increasing number to partition 0 of each topic, ten times a second."""

    def __init__(self, bootstrap: str, *topics: str) -> None:
        super().__init__(daemon=True)
        self.producer, self.topics, self.sent = Producer({"bootstrap.servers": bootstrap, **QUIET}), topics, 0
        self.start()

    def run(self) -> None:
        for self.sent in itertools.count(1):
            for topic in self.topics:
                self.producer.produce(topic, str(self.sent), partition=0)
            self.producer.poll(0)
            time.sleep(0.1)


class Reader:
    """A running consumer of a Ticker's topic."""

    name: str

    def newest(self) -> int:
        raise NotImplementedError

    def keeps_reading(self, ticker: Ticker) -> None:
        wanted = ticker.sent + 1
        until(lambda: self.newest() >= wanted, f"{self.name} to read")


def lose_access(ticker: Ticker, readers: list[Reader], limit: float = 60) -> None:
    """Checks that the readers stop within `limit` seconds, while others still read."""
    began = time.monotonic()
    # Ten seconds of records distinguish a reader that has stopped from one that is slow.
    until(
        lambda: all(reader.newest() < ticker.sent - 100 for reader in readers),
        "readers to lose access",
        limit + 10,
    )
    say(
        [reader.name for reader in readers],
        f"lost access after at most {time.monotonic() - began - 10:.0f} s",
    )


class RdkafkaReader(Reader):
    def __init__(self, name: str, topic: str, config: dict[str, str]) -> None:
        self.name, self.last = name, 0
        self.errors: list[str] = []
        options: dict[str, Any] = {
            "group.id": name,
            "enable.auto.commit": False,
            "error_cb": self.note,
            **QUIET,
        }
        self.consumer = Consumer(config | options)
        self.consumer.assign([TopicPartition(topic, 0, 0)])
        threading.Thread(target=self.read, daemon=True).start()

    def note(self, error: object) -> None:
        self.errors.append(str(error))

    def read(self) -> None:
        while True:
            with contextlib.suppress(KafkaException):
                if (record := self.consumer.poll(0.1)) is None:
                    continue
                if record.error():
                    self.note(record.error())
                else:
                    self.last = int(record.value() or 0)

    def newest(self) -> int:
        return self.last


class JavaReader(Reader):
    def __init__(self, name: str, bootstrap: str, topic: str, options: dict[str, object]) -> None:
        self.name = name
        config = clusters.write_properties(ROOT / f"{name}.properties", options)
        main = ["-Djava.security.krb5.conf=krb5.conf", "org.apache.kafka.tools.consumer.ConsoleConsumer"]
        words = [
            "--bootstrap-server",
            bootstrap,
            "--topic",
            topic,
            "--partition",
            "0",
            "--offset",
            "earliest",
        ]
        spawn(
            name,
            clusters.java(
                clusters.KAFKA_JARS["4.4"], *main, *words, "--command-config", str(config), heap="128m"
            ),
        )

    def newest(self) -> int:
        lines = (ROOT / f"{self.name}.log").read_text().splitlines()
        return max((int(line) for line in lines if line.isdigit()), default=0)
