"""Trino reads a table on MinIO, with the lines that `aquifer table status` prints. No tier runs this script.

micromamba create -p trino -c conda-forge trino-server=434     # 750 MB
tests/services/install.sh pyiceberg minio
~/.cache/aquifer-tests/pyiceberg/bin/python tests/compat/tables/trino.py trino
"""

import json
import sys
import time
import urllib.request
from decimal import Decimal
from pathlib import Path
from typing import Any

from lake import ROOT, Minio, SecuredLake, check, check_equal, clusters, finish, free_port, spawn, until
from registry import Registry, record

PREFIX, PORT = Path(sys.argv[1]).resolve(), free_port()


def start_trino() -> None:
    printed = lake.run("table", "status", "orders").split("# Trino\n")[1].split("\n\n")[0]
    filled = (
        printed.replace("USER:PASSWORD", "link:secret")
        .replace("KEY", "minioadmin")
        .replace("SECRET", "minioadmin")
    )
    (ROOT / "etc/catalog").mkdir(parents=True)
    (ROOT / "etc/catalog/aquifer.properties").write_text(filled)
    (ROOT / "plugin").mkdir()
    (ROOT / "plugin/iceberg").symlink_to(PREFIX / "opt/trino-server/plugin/iceberg")
    options: dict[str, object] = {
        "node.environment": "test",
        "node.bind-ip": "127.0.0.1",
        "node.internal-address": "127.0.0.1",
        "http-server.http.port": PORT,
        "discovery.uri": f"http://127.0.0.1:{PORT}",
    }
    config = clusters.write_properties(ROOT / "etc/config.properties", options)
    jvm = [str(PREFIX / "bin/java"), "-Xmx2g", *clusters.QUICK_JVM, "-Djdk.attach.allowAttachSelf=true"]
    jars = f"{PREFIX}/opt/trino-server/lib/*"
    spawn("trino", [*jvm, f"-Dconfig={config}", "-cp", jars, "io.trino.server.TrinoServer"])
    until(lambda: "SERVER STARTED" in (ROOT / "trino.log").read_text(), "Trino", 300)


def query(statement: str) -> list[list[Any]]:
    url, body, rows = f"http://127.0.0.1:{PORT}/v1/statement", statement.encode(), []
    while url:
        request = urllib.request.Request(url, body or None, {"X-Trino-User": "test"})
        with urllib.request.urlopen(request, timeout=120) as response:
            page = json.load(response)
        check("error" not in page, statement, page.get("error"))
        rows += page.get("data", [])
        url, body = page.get("nextUri"), b""
    return rows


registry = Registry()
lake = SecuredLake(Minio(), more={"console.schema.registry.url": registry.url})
lake.create_user("link", "secret")
lake.create("orders", "table.value.format=registry", partitions=3)
total = {"type": "bytes", "logicalType": "decimal", "precision": 22, "scale": 2}
common: dict[str, object] = {"total": total, "tags": {"type": "array", "items": "string"}}
encoders = [
    registry.avro(record("Order", id=id, weight=weight, **common))
    for id, weight in [("int", "float"), ("long", "double")]
]
producer = lake.producer()
for commit in range(14):
    for number in range(100 * commit, 100 * commit + 100):
        order = {"id": number, "weight": number / 4, "total": Decimal(number) / 100, "tags": [f"t{number}"]}
        # The first commit has so many days that some of its rows are unpartitioned.
        timestamp = int(time.time() - (number if commit == 0 else 0) * 86_400) * 1000
        producer.produce("orders", encoders[commit > 11](order), str(number), timestamp=timestamp)
    producer.flush(60)
    lake.until_rows("orders", 100 * commit + 100)

start_trino()
columns = "_kafka.partition, _kafka.offset, id, weight, total, tags[1]"
consumed = [(*record[:2], int(record[3] or b"")) for record in lake.records("orders")]
expected = [[*place, key, key / 4, f"{key / 100:.2f}", f"t{key}"] for *place, key in consumed]
check_equal(query(f"SELECT {columns} FROM aquifer.topics.orders ORDER BY 1, 2"), expected, "the rows")
for condition, count in {
    "id < 150 AND weight >= 25": 50,
    "_kafka.timestamp < now() - INTERVAL '1188' HOUR": 50,
}.items():
    check_equal(query(f"SELECT count(*) FROM aquifer.topics.orders WHERE {condition}"), [[count]], condition)
check_equal(query("SHOW TABLES FROM aquifer.topics"), [["orders"]], "the list")
check(["replace"] in query('SELECT operation FROM aquifer.topics."orders$snapshots"'), "no files were joined")
finish()
