"""A table must equal what a read_committed consumer reads, although its owners die and its warehouse fails.

The argument is the warehouse. With `minio`, the warehouse freezes. With `file`, the cluster is restored.
"""

import itertools
import re
import shutil
import signal
import subprocess
import sys
import threading
import time

from confluent_kafka import KafkaException

from lake import Directory, Lake, Minio, aquifer, as_records, check, check_equal, finish, say, until

DAY_MS = 86_400_000


class Writer(threading.Thread):
    """Writes transactions, aborts every third one, and spreads the timestamps over three days."""

    def __init__(self) -> None:
        super().__init__(daemon=True)
        self.stopping = threading.Event()
        self.start()

    def run(self) -> None:
        producer = lake.producer(transactional_id="writer", compression_type="lz4")
        producer.init_transactions(60)
        for number in itertools.count():
            producer.begin_transaction()
            for index in range(30):
                value = None if index == 7 else f"{number}.{index}".encode() * index
                headers = [("trace", b"\xff\0"), ("trace", None)][: index % 3]
                timestamp = int(time.time() * 1000) - index % 3 * DAY_MS
                producer.produce("orders", value, f"k{index}", headers=headers, timestamp=timestamp)
            producer.flush(60)
            try:
                (producer.commit_transaction if number % 3 else producer.abort_transaction)(60)
            except KafkaException as error:
                check(error.args[0].txn_requires_abort(), error)
                producer.abort_transaction(60)
            if self.stopping.wait(0.1):
                return

    def stop(self) -> None:
        self.stopping.set()
        self.join()


def until_commits(count: int) -> None:
    def version() -> int:
        return int((lake.table_status("orders").get("content") or {"version": 0})["version"])

    first = until(version, "a version")
    until(lambda: version() >= first + count, lambda: lake.table_status("orders"))


def compare() -> None:
    records = lake.records("orders")
    lake.until_rows("orders", len(records))
    for index in range(3):
        table = lake.catalog(index).load_table(("topics", "orders"))
        check_equal(as_records(table), records, f"the catalog of broker {index + 1}")
    until(lambda: as_records(lake.by_path("orders")) == records, "the table's path")
    say(len(records), "rows are equal:", lake.table_status("orders")["content"])


def restore_cluster() -> None:
    """Returns to a point that lacks the last rows of the table."""
    writer = Writer()
    until_commits(2)
    lake.stop()
    writer.stopping.set()
    for index, name in itertools.product(range(3), ["metadata", "wal"]):
        shutil.rmtree(lake.directory(index) / name)
    config = lake.directory(0) / "aquifer.properties"
    aquifer("restore", "--config", config, "--brokers", "1,2,3", "--fence-running", "--yes")
    for index in range(3):
        lake.start(index)
    lake.wait("orders")
    check("restored" in lake.until_state("orders", "paused")["error"], "the pause has another reason")
    check(
        "--keep-files" in lake.run("table", "drop", "orders", "--yes", expect=1), "a copy could delete files"
    )
    lake.write("orders", [b"after the restore"] * 100)
    lake.run("table", "resume", "orders")


warehouse = Minio() if sys.argv[1] == "minio" else Directory()
lake = Lake(warehouse, 3, {"store.journal.interval.ms": 5000})
lake.run("topic", "create", "orders", "--partitions", 6)
writer = Writer()
time.sleep(1)
configs = ["enable=true", "value.format=bytes", "commit.interval.ms=1000"]
lake.run("config", "alter", "topic", "orders", *(f"--set=table.{it}" for it in configs))
for partition in range(2):
    until_commits(3)
    lake.run("partition", "move", f"orders:{partition}", "--to", partition + 1, "--execute")
    owner = until(lambda: lake.table_status("orders").get("owner") or 0, "an owner") - 1
    lake.kill(owner)
    until_commits(2)
    lake.start(owner)
    lake.wait()
if isinstance(warehouse, Minio):
    warehouse.process.send_signal(signal.SIGSTOP)
    time.sleep(5)
    warehouse.process.send_signal(signal.SIGCONT)
until_commits(8)
writer.stop()
compare()
operations = {it.summary.operation.value for it in lake.by_path("orders").snapshots() if it.summary}
check(operations == {"append", "replace"}, "files were not joined:", operations)
if isinstance(warehouse, Minio):
    aquifer("store", "probe", "s3://lake/topics", "--config", lake.directory(0) / "aquifer.properties")
    lines = lake.run("table", "status", "orders").split("# PyIceberg")[1]
    subprocess.run([sys.executable, "-c", re.sub("KEY|SECRET", "minioadmin", lines)], check=True)
else:
    restore_cluster()
    compare()
finish()
