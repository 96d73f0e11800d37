"""What the table tests share. Their clusters are those of the link tests."""

import json
import sys
import urllib.request
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from pyiceberg.catalog import Catalog, load_catalog
from pyiceberg.table import StaticTable, Table

sys.path.append(str(Path(__file__).parent.parent / "links"))

import clusters
from clusters import ROOT, Aquifer, aquifer, check, finish, free_port, say, spawn, until

__all__ = ["ROOT", "aquifer", "check", "clusters", "finish", "free_port", "say", "spawn", "until"]

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
QUIET = {"log_level": 0, "reconnect.backoff.max.ms": 500}

Row = dict[str, Any]
# Partition, offset, timestamp, key, headers and value.
Record = tuple[int, int, int, bytes | None, list[tuple[str, bytes | None]], bytes | None]


class Directory:
    """A warehouse, with the options of the brokers and the properties of PyIceberg."""

    def __init__(self) -> None:
        self.options: dict[str, object] = {"table.store.url": f"file://{ROOT}/warehouse"}
        self.properties: dict[str, str] = {}


class Minio(Directory):
    def __init__(self) -> None:
        (ROOT / "minio/lake").mkdir(parents=True)
        address = f"127.0.0.1:{free_port()}"
        server = [str(clusters.CACHE / "minio/minio"), "server", str(ROOT / "minio"), "--address", address]
        self.process = spawn("minio", ["env", "MINIO_BROWSER=off", *server])
        self.options = {
            "table.store.url": "s3://lake/topics",
            "table.store.s3.endpoint": f"http://{address}",
            "table.store.s3.access.key": "minioadmin",
            "table.store.s3.secret.key": "minioadmin",
        }
        self.properties = {
            "s3.endpoint": f"http://{address}",
            "s3.region": "us-east-1",
            "s3.access-key-id": "minioadmin",
            "s3.secret-access-key": "minioadmin",
        }


class Lake(Aquifer):
    """A cluster with a warehouse."""

    def __init__(
        self,
        warehouse: Directory,
        size: int = 1,
        more: dict[str, object] | None = None,
        name: str = "aquifer",
    ) -> None:
        self.warehouse = warehouse
        small = {"wal.size": "64MiB"} | ({"wal.mirror.size": "128MiB"} if size > 1 else {})
        super().__init__(name, size, more=small | warehouse.options | (more or {}))
        self.wait()

    def listeners(self, index: int) -> str:
        return f"PLAINTEXT://127.0.0.1:{self.ports[index]}"

    def create(self, topic: str, *configs: str, partitions: int = 1) -> None:
        """Creates a topic whose table commits every second."""
        configs = ("table.enable=true", "table.commit.interval.ms=1000", *configs)
        self.run("topic", "create", topic, "--partitions", partitions, *(f"--config={it}" for it in configs))

    def producer(self, **options: object) -> Producer:
        named = {name.replace("_", "."): value for name, value in options.items()}
        return Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, **QUIET, **named})

    def write(self, topic: str, values: Iterable[bytes | None]) -> None:
        producer = self.producer()
        for value in values:
            producer.produce(topic, value)
        check(producer.flush(60) == 0, "cannot write to", topic)

    def table_status(self, table: str) -> dict[str, Any]:
        """The status is empty while no broker reports it."""
        output = self.run("table", "status", table, "--format", "json", expect=None)
        return dict(json.loads(output.splitlines()[0])) if output.startswith("{") else {}

    def until_state(self, table: str, state: str) -> dict[str, Any]:
        def found() -> dict[str, Any]:
            return status if (status := self.table_status(table)).get("state") == state else {}

        return until(found, lambda: f"{state}: {self.table_status(table)}")

    def until_rows(self, table: str, rows: int, limit: float = 90) -> dict[str, Any]:
        def found() -> dict[str, Any]:
            status = self.table_status(table)
            has_rows = status.get("state") == "current" and status["content"]["rows"] >= rows
            return status if has_rows else {}

        return until(found, lambda: f"{rows} rows: {self.table_status(table)}", limit)

    def catalog_url(self, index: int = 0) -> str:
        return f"http://127.0.0.1:{self.http_ports[index]}/iceberg"

    def catalog(self, index: int = 0, **properties: str) -> Catalog:
        return load_catalog("aquifer", uri=self.catalog_url(index), **self.warehouse.properties, **properties)

    def by_path(self, table: str) -> Table:
        return StaticTable.from_metadata(self.table_status(table)["location"], self.warehouse.properties)

    def values(self, table: str, rows: int) -> list[Row]:
        """The rows of a table with one partition in the order of their offsets, once it has that many."""
        self.until_rows(table, rows)
        found = self.catalog().load_table(("topics", table)).scan().to_arrow().to_pylist()
        return sorted(found, key=lambda row: row["_kafka"]["offset"])

    def page(self, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.http_ports[0]}{path}", timeout=60) as page:
            return str(page.read().decode())

    def records(self, topic: str) -> list[Record]:
        """What a read_committed consumer reads."""
        options = {"group.id": "unused", "enable.partition.eof": True, "isolation.level": "read_committed"}
        consumer = Consumer(
            {"bootstrap.servers": self.bootstrap, "enable.auto.commit": False, **options, **QUIET}
        )
        unread = set(consumer.list_topics(topic, 60).topics[topic].partitions)
        consumer.assign([TopicPartition(topic, index, -2) for index in unread])
        found = []
        while unread:
            it = consumer.poll(60)
            check(it is not None, "no records of", topic, "arrive")
            if not it.error():
                headers = it.headers() or []
                found.append((it.partition(), it.offset(), it.timestamp()[1], it.key(), headers, it.value()))
            elif it.error().code() == KafkaError._PARTITION_EOF:
                unread.discard(it.partition())
        consumer.close()
        return sorted(found, key=lambda record: record[:2])


class SecuredLake(Lake):
    """Its second listener has SCRAM users, so its catalog requires a login."""

    def listeners(self, index: int) -> str:
        return Aquifer.listeners(self, index)


def as_records(table: Table) -> list[Record]:
    """The rows of a table with the format `bytes`."""

    def record(row: Row) -> Record:
        kafka = row["_kafka"]
        milliseconds = (kafka["timestamp"] - EPOCH) // timedelta(milliseconds=1)
        headers = [(header["key"], header["value"]) for header in kafka["headers"] or []]
        return kafka["partition"], kafka["offset"], milliseconds, kafka["key"], headers, row["value"]

    return sorted(map(record, table.scan().to_arrow().to_pylist()), key=lambda record: record[:2])


def check_equal(found: list[Any], expected: list[Any], what: str) -> None:
    differing = [pair for pair in zip(found, expected, strict=False) if pair[0] != pair[1]]
    check(found == expected, f"{what}: {len(found)} instead of {len(expected)}, and first", differing[:1])
