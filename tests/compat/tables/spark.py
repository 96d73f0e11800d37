"""Spark reads a table on HDFS through the catalog and by its path. The argument is the warehouse's URL."""

import json
import os
import subprocess
import sys

from lake import ROOT, Directory, SecuredLake, check, check_equal, clusters, finish, say, until
from registry import Registry, record

SPARK = clusters.CACHE / "spark"
COLUMNS = "_kafka.partition, _kafka.offset, unix_millis(_kafka.timestamp), id, customer, lines[0].sku"


def spark_sql(*statements: str) -> list[list[str]]:
    """Runs the command that `aquifer table status` prints, with other statements after its own."""
    printed = lake.run("table", "status", "orders").split("# Spark\n")[1].split("\n\n")[0]
    options = f"--master local[2] --jars {SPARK}/iceberg.jar --conf spark.ui.enabled=false"
    hadoop = "--conf spark.sql.catalog.path=org.apache.iceberg.spark.SparkCatalog"
    hadoop += (
        f" --conf spark.sql.catalog.path.type=hadoop --conf spark.sql.catalog.path.warehouse={sys.argv[1]}"
    )
    command = printed.replace("\nspark-sql", f"\nspark-sql {options} {hadoop}").replace(
        "USER:PASSWORD", "link:secret"
    )
    command = command.removesuffix("'") + "".join(f"; {statement}" for statement in statements) + "'"
    environment = os.environ | {"PATH": f"{SPARK}/bin:{os.environ['PATH']}", "SPARK_LOCAL_IP": "127.0.0.1"}
    done = subprocess.run(
        command,
        shell=True,
        cwd=ROOT,
        env=environment,
        capture_output=True,
        text=True,
        timeout=400,
        check=False,
    )
    check(done.returncode == 0, command, done.stderr[-4000:])
    return [line.split("\t") for line in done.stdout.splitlines()]


warehouse, registry = Directory(), Registry()
warehouse.options = {"table.store.url": sys.argv[1]}
lake = SecuredLake(warehouse, 3, {"console.schema.registry.url": registry.url})
lake.create_user("link", "secret")
lake.create("orders", "table.value.format=registry", partitions=3)
lines = {"type": "array", "items": record("Line", sku="string")}
renamed = record("Order", id="long", customer="string", lines=lines, gift="boolean")
renamed["fields"][1]["aliases"] = ["client"]
encoders = [registry.avro(record("Order", id="int", client="string", lines=lines)), registry.avro(renamed)]
producer, rows = lake.producer(transactional_id="writer"), 0
producer.init_transactions(60)
for commit in range(30):
    producer.begin_transaction()
    for number in range(100 * commit, 100 * commit + 100):
        order = {
            "id": number,
            "client": f"c{number}",
            "customer": f"c{number}",
            "lines": [{"sku": f"s{number}"}],
        }
        producer.produce("orders", encoders[commit > 15](order | {"gift": False}), json.dumps(number))
    producer.flush(60)
    if commit % 5 == 4:
        producer.abort_transaction(60)
        continue
    producer.commit_transaction(60)
    status = lake.until_rows("orders", rows := rows + 100)
    if commit == 10:
        lake.kill(status["owner"] - 1)
        lake.start(status["owner"] - 1)
        lake.wait()

folder = status["location"].rsplit("/", 1)[1]
found = spark_sql(
    f'SELECT "catalog", {COLUMNS} FROM aquifer.topics.orders ORDER BY 2, 3',
    f'SELECT "path", {COLUMNS} FROM path.`{folder}` ORDER BY 2, 3',
    'SELECT "filtered", count(*) FROM aquifer.topics.orders '
    'WHERE id < 50 AND _kafka.timestamp > "2026-01-01"',
    'SELECT DISTINCT "operation", operation FROM aquifer.topics.orders.snapshots ORDER BY 2',
    f"INSERT INTO path.`{folder}` SELECT * FROM aquifer.topics.orders LIMIT 1",
)
consumed = [(*record[:3], int(record[3] or b"")) for record in lake.records("orders")]
expected = [[*map(str, place), str(key), f"c{key}", f"s{key}"] for *place, key in consumed]
for way, wanted in {
    "catalog": expected,
    "path": expected,
    "filtered": [["50"]],
    "operation": [["append"], ["replace"]],
}.items():
    check_equal([row[1:] for row in found if row[0] == way], wanted, way)

say("Spark has written through the path")
check("another program" in lake.until_state("orders", "paused")["error"], "another error")
lake.run("table", "resume", "orders")
check(
    ["count", str(rows)] in spark_sql(f'SELECT "count", count(*) FROM path.`{folder}`'),
    "the foreign row remains",
)
lake.run("config", "alter", "topic", "orders", "--set", "table.enable=false")
lake.run("table", "drop", "orders", "--yes")
until(lambda: lake.json("table", "status") == [], "the deletion")
finish()
