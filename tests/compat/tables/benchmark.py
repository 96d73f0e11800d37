"""Measures tables. `tests/bench/run tables [SCENARIO ...]` runs it."""

import json
import os
import random
import statistics
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Message
from pyiceberg.table import StaticTable

from lake import ROOT, Directory, Lake, Minio, check, clusters, free_port, say, spawn, until
from registry import Registry, record

RECORDS, DISTINCT, PARTITIONS = 4_000_000, 200_000, 6
FIELDS = {
    "id": "long",
    "customer": "string",
    "city": "string",
    "total": "double",
    "items": "int",
    "note": "string",
}
CONFIGS = {
    "string": [],
    "json": ["value.format=json", f"columns={', '.join(f'{name} {kind}' for name, kind in FIELDS.items())}"],
    "avro": ["value.format=registry"],
    "protobuf": ["value.format=registry"],
}
WORDS = [random.Random(seed).randbytes(3).hex() for seed in range(2000)]


def order(number: int) -> dict[str, Any]:
    """About 220 bytes as JSON."""
    draw = random.Random(number)
    texts = {
        "customer": draw.randbytes(8).hex(),
        "city": draw.choice(WORDS[:50]),
        "note": " ".join(draw.choices(WORDS, k=15)),
    }
    return {
        "id": draw.getrandbits(40),
        "total": draw.randrange(100_000) / 100,
        "items": draw.randrange(20),
        **texts,
    }


def encoder(form: str) -> Callable[[dict[str, Any]], bytes]:
    if form == "avro":
        return registry.avro(record("Order", **FIELDS))
    if form == "protobuf":
        kinds = {"long": "int64", "int": "int32"}
        fields = [
            f"{kinds.get(kind, kind)} {name} = {index};"
            for index, (name, kind) in enumerate(FIELDS.items(), 1)
        ]
        return registry.protobuf(f'syntax = "proto3"; package shop; message Order {{ {" ".join(fields)} }}')
    return lambda value: json.dumps(value).encode()


def fill(lake: Lake, topic: str, form: str, records: int = RECORDS) -> float:
    """Returns the megabytes of the values. No page of a data file has a value twice."""
    lake.run("topic", "create", topic, "--partitions", PARTITIONS)
    values = list(map(encoder(form), map(order, range(DISTINCT))))
    producer = lake.producer(compression_type="lz4", linger_ms=100, batch_size=128 << 10)
    for number in range(records):
        producer.produce(topic, values[number % DISTINCT], partition=number // 500 % PARTITIONS)
        if number % 50_000 == 0:
            producer.flush(120)
    check(producer.flush(120) == 0, "cannot write")
    # The uploads and merges of these records must not count as the work of a table.
    time.sleep(10)
    return sum(map(len, values)) / DISTINCT * records / 1e6


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def megabytes(pid: int, field: str) -> int:
    line = next(it for it in Path(f"/proc/{pid}/status").read_text().splitlines() if it.startswith(field))
    return int(line.split()[1]) // 1000


def enable(lake: Lake, topic: str, form: str) -> None:
    lake.run(
        "config", "alter", "topic", topic, *(f"--set=table.{it}" for it in ["enable=true", *CONFIGS[form]])
    )


def convert(lake: Lake, topic: str, form: str, records: int = RECORDS) -> tuple[float, float, int]:
    """Returns the seconds, the broker's CPU seconds, and its peak memory."""
    broker = lake.processes[0].pid
    Path(f"/proc/{broker}/clear_refs").write_text("5")
    began, used = time.monotonic(), cpu_seconds(broker)
    enable(lake, topic, form)
    until(lambda: lake.metric(f'aquifer_table_rows{{table="{topic}"') >= records, "the table", 900)
    figures = time.monotonic() - began, cpu_seconds(broker) - used, megabytes(broker, "VmHWM")
    check(lake.table_status(topic)["content"]["undecodable_rows"] == 0, "some values were not decoded")
    return figures


def started(name: str, warehouse: Directory) -> Lake:
    options = {
        "wal.size": "1GiB",
        "console.schema.registry.url": registry.url,
        "store.offload.interval.ms": 5000,
    }
    return Lake(warehouse, more=options, name=name)


def formats() -> None:
    """The conversion of existing records by one broker, and by Iceberg's sink, into a directory."""
    lake = started("formats", Directory())
    for form in CONFIGS:
        size = fill(lake, form, form)
        seconds, cpu, _ = convert(lake, form, form)
        stored = lake.table_status(form)["content"]["bytes"] / 1e6
        rates = f"{RECORDS / seconds:,.0f} records/s, {size / seconds:.0f} MB/s"
        say(f"{form}: {rates}, {cpu / RECORDS * 1e6:.2f} CPU-s per million, {size:.0f} MB in {stored:.0f} MB")
    sink(lake)
    lake.stop()


def sink(lake: Lake) -> None:
    """Leaves out the first records, so that the start and the warm-up of the JVM do not count."""
    converters = {f"{it}.converter": "org.apache.kafka.connect.json.JsonConverter" for it in ["key", "value"]}
    worker: dict[str, object] = {
        "bootstrap.servers": lake.bootstrap,
        "listeners": f"http://127.0.0.1:{free_port()}",
        "offset.storage.file.filename": ROOT / "offsets",
        "value.converter.schemas.enable": "false",
        "plugin.path": clusters.CACHE / "iceberg-sink/1.12.0",
        "plugin.discovery": "only_scan",
        **converters,
    }
    connector: dict[str, object] = {
        "name": "sink",
        "connector.class": "org.apache.iceberg.connect.IcebergSinkConnector",
        "topics": "sunk",
        "iceberg.tables": "topics.sunk",
        "iceberg.tables.auto-create-enabled": "true",
        "iceberg.catalog.type": "hadoop",
        "iceberg.catalog.warehouse": f"file://{ROOT}/sink",
        "iceberg.control.commit.interval-ms": 10_000,
    }
    lake.run("topic", "create", "control-iceberg", "--partitions", 1)
    fill(lake, "sunk", "json", 3 * RECORDS)
    files = [
        clusters.write_properties(ROOT / f"{it}.properties", options)
        for it, options in [("worker", worker), ("sink", connector)]
    ]
    jars = f"{clusters.CACHE}/applications/4.3.1/lib/*"
    main = "org.apache.kafka.connect.cli.ConnectStandalone"
    pids = [
        spawn("connect", ["java", "-Xmx2g", "-cp", jars, main, *map(str, files)]).pid,
        lake.processes[0].pid,
    ]
    hint = ROOT / "sink/topics/sunk/metadata/version-hint.text"
    # The rows, the time, and the CPU seconds of the sink and the broker.
    commits: list[tuple[int, float, float, float]] = []

    def has_all_rows() -> bool:
        used = time.monotonic(), cpu_seconds(pids[0]), cpu_seconds(pids[1])
        if hint.exists() and (version := hint.read_text()):
            table = StaticTable.from_metadata(str(hint.parent / f"v{version}.metadata.json"))
            rows = int(it.summary["total-records"]) if (it := table.current_snapshot()) else 0
            if not commits or rows > commits[-1][0]:
                commits.append((rows, *used))
        return bool(commits) and commits[-1][0] >= 3 * RECORDS

    until(has_all_rows, "the sink", 600)
    # The last commit includes idle time.
    first, last = next(it for it in commits if it[0] >= RECORDS // 2), commits[-2]
    rows, seconds, own, broker = (after - before for after, before in zip(last, first, strict=True))
    cpu = f"{own / rows * 1e6:.2f} CPU-s per million, and {broker / rows * 1e6:.2f} in the broker"
    say(f"Iceberg's sink, json: {rows / seconds:,.0f} records/s, {cpu}, {megabytes(pids[0], 'VmHWM')} MB")
    clusters.PROCESSES[-1].kill()


def memory() -> None:
    """The peak memory of a restarted broker for two backlogs, with a warehouse on MinIO."""
    lake = started("memory", Minio())
    for records in [RECORDS, 4 * RECORDS]:
        fill(lake, topic := f"backlog-{records}", "avro", records)
        lake.kill(0)
        lake.start(0)
        lake.wait()
        seconds, _, peak = convert(lake, topic, "avro", records)
        say(f"{records:,} records: {records / seconds:,.0f} records/s, {peak} MB at the peak")
    lake.stop()


def p99(lake: Lake, is_over: Callable[[], bool]) -> float:
    """Of a producer with 1 000 records/s, in milliseconds."""
    producer, latencies = lake.producer(linger_ms=0), list[float]()

    def note(_: object, message: Message) -> None:
        latencies.append(1000 * (message.latency() or 0))

    # The first record waits for the connection and the producer id.
    producer.produce("probe", b"")
    producer.flush(60)
    while not is_over():
        producer.produce("probe", bytes(1000), on_delivery=note)
        time.sleep(0.001)
        producer.poll(0)
    producer.flush(60)
    return statistics.quantiles(latencies, n=100)[98]


def producers() -> None:
    """The latency of a producer while the broker is quiet, and while it converts a backlog."""
    lake = started("producers", Directory())
    lake.run("topic", "create", "probe", "--partitions", 1)
    fill(lake, "backlog", "json", 2 * RECORDS)
    for _ in range(3):
        (pause := threading.Timer(10, lambda: None)).start()
        quiet = p99(lake, pause.finished.is_set)
        (work := threading.Thread(target=convert, args=(lake, "backlog", "json", 2 * RECORDS))).start()
        busy = p99(lake, lambda work=work: not work.is_alive())  # type: ignore[misc]
        say(f"p99: {quiet:.2f} ms when quiet, {busy:.2f} ms beside the table, ratio {busy / quiet:.2f}")
        lake.run("config", "alter", "topic", "backlog", "--set=table.enable=false")
        lake.run("table", "drop", "backlog", "--yes")
        until(lambda: lake.json("table", "status") == [], "the deletion")
    lake.stop()


registry = Registry()
clusters.run_cases(formats, memory, producers)
