"""Records the samples of a release, and what librdkafka reads from them: record.py BINARY DIRECTORY"""

import hashlib
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import confluent_kafka as kafka
from confluent_kafka import TopicPartition, admin

BINARY, OUTPUT = sys.argv[1], Path(sys.argv[2])
# The samples remember these ports, which are below those of the tests.
ADDRESS, SOURCE = "127.0.0.1:14900", "127.0.0.1:14910"
CLIENT = {"bootstrap.servers": ADDRESS, "log_level": 0}
LIMIT_S = 60
KEEP = {"retention.ms": "-1"}
TOPICS = {
    "orders": (3, KEEP),
    "clock": (1, KEEP | {"message.timestamp.type": "LogAppendTime"}),
    "trimmed": (1, KEEP | {"max.message.bytes": "2000000"}),
    "compact": (2, KEEP | {"cleanup.policy": "compact", "segment.ms": "1000"}),
}
OPTIONS = """wal.size=64MiB wal.mirror.size=64MiB wal.unoffloaded.max.bytes=16MiB log.cleaner.backoff.ms=500
    store.offload.interval.ms=2000 auto.leader.rebalance.enable=false super.users=User:ANONYMOUS
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"""
SEALING = """store.offload.interval.ms=200 store.merge.interval.ms=1000 store.merge.min.uploads=4
    store.merge.object.bytes=2MiB store.seal.min.ranges=2"""
OPEN_JOBS = list(range(3, 100, 10))


def run(line: str, text: str = "") -> None:
    subprocess.run([BINARY, *line.split()], input=text, text=True, check=True, stdout=subprocess.DEVNULL)


@contextmanager
def running(data: Path, nodes: int, options: str = "", address: str = ADDRESS) -> Iterator[None]:
    """Runs the quickstart, and finally kills its nodes."""
    sets = [f"--set={it}" for it in f"{OPTIONS} link.config.dir={data}/links {options}".split()]
    command = [BINARY, "quickstart", f"--dir={data}", f"--nodes={nodes}", f"--listen={address}", *sets]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert any("Aquifer is ready" in line for line in process.stdout), "the quickstart has failed"
        try:
            yield
        finally:
            if nodes == 1:
                process.kill()
            else:
                for node in json.loads((data / "quickstart.json").read_text())["nodes"]:
                    os.kill(node["pid"], signal.SIGKILL)
                process.terminate()
            process.communicate()


def results(futures: dict) -> list:
    return [future.result(LIMIT_S) for future in futures.values()]


def consumer(group: str, options: dict | None = None) -> closing:
    return closing(
        kafka.Consumer(CLIENT | {"group.id": group, "enable.auto.commit": False} | (options or {}))
    )


def write(numbers: range) -> None:
    errors = []
    base = CLIENT | {"linger.ms": 20, "on_delivery": lambda error, _: errors.append(error)}
    codecs = ["none", "gzip", "snappy", "lz4", "zstd"]
    producers = [
        kafka.Producer(base | {"compression.type": it, "enable.idempotence": it != "gzip"}) for it in codecs
    ]
    for n in numbers:
        for topic, (partitions, _) in TOPICS.items():
            value = None if topic == "compact" and n % 50 == 49 else f"{topic} {n} " * (3 + n % 19)
            fields = {"headers": [("n", str(n)), ("empty", None)], "timestamp": 1_700_000_000_000 + n * 1000}
            producers[n % 5].produce(topic, value, f"k{n % 97}", n % partitions, **fields)
    assert not any(producer.flush(LIMIT_S) for producer in producers) and not any(errors), set(errors)


def transact(numbers: range) -> None:
    """Aborts every third transaction. Each transaction includes an offset of the group `ledger`."""
    producer = kafka.Producer(CLIENT | {"transactional.id": "ledger"})
    producer.init_transactions(LIMIT_S)
    with consumer("ledger") as group:
        for n in numbers:
            producer.begin_transaction()
            for index in range(10):
                producer.produce("ledger", f"{n}.{index}", partition=index % 2)
            offsets = [TopicPartition("orders", 0, n)]
            producer.send_offsets_to_transaction(offsets, group.consumer_group_metadata(), LIMIT_S)
            producer.flush(LIMIT_S)
            (producer.abort_transaction if n % 3 == 2 else producer.commit_transaction)(LIMIT_S)


def commit(group: str, offset: int) -> list:
    rows = [["orders", index, offset + index, f"{group} {index}"] for index in range(3)]
    with consumer(group) as member:
        member.commit(offsets=[TopicPartition(*row) for row in rows], asynchronous=False)
    return rows


def add_rights(client: admin.AdminClient) -> dict:
    scram = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 8192)
    user = admin.UserScramCredentialUpsertion("alice", scram, b"secret")
    results(client.alter_user_scram_credentials([user]))
    acls = ["User:alice * ALLOW READ ord PREFIXED", "User:eve 192.0.2.66 DENY ALL billing LITERAL"]
    for kind, acl in zip(["TOPIC", "GROUP"], acls, strict=True):
        principal, host, permission, operation, name, pattern = acl.split()
        binding = admin.AclBinding(kind, name, pattern, principal, host, operation, permission)
        results(client.create_acls([binding]))
    return {"acls": acls, "users": {"alice": [["SCRAM_SHA_512", 8192]]}}


def add_newer_groups() -> dict:
    run(f"config alter group workers --set share.auto.offset.reset=earliest -b {ADDRESS}")
    run(f"produce jobs -b {ADDRESS}", "job\n" * 100)
    worker = kafka.ShareConsumer(CLIENT | {"group.id": "workers", "share.acknowledgement.mode": "explicit"})
    worker.subscribe(["jobs"])
    seen, outcomes = set(), kafka.AcknowledgeType
    while len(seen) < 100:
        for job in worker.poll(1):
            seen.add(job.offset())
            worker.acknowledge(job, outcomes.RELEASE if job.offset() in OPEN_JOBS else outcomes.ACCEPT)
    worker.commit_sync(LIMIT_S)
    worker.close()
    with consumer("modern", {"group.protocol": "consumer", "auto.offset.reset": "earliest"}) as member:
        member.subscribe(["jobs"])
        member.commit(member.consume(42, LIMIT_S)[41], asynchronous=False)
    return {"modern": ["CONSUMER", 42], "open jobs": OPEN_JOBS}


def add_link(data: Path) -> dict:
    with running(data.with_name("source"), 1, address=SOURCE):
        run(f"topic create linked --partitions 1 -b {SOURCE}")
        run(f"config alter topic linked --set retention.ms=-1 -b {SOURCE}")
        run(f"produce linked -b {SOURCE}", "".join(f"{n}\n" for n in range(500)))
        (data / "links").mkdir(exist_ok=True)
        (data / "links/old.properties").write_text(f"bootstrap.servers={SOURCE}\n")
        config = min(data.rglob("server.properties"))
        run(f"link create old --topics linked --groups old-* --no-access --config {config}")
        run(f"link status old --wait -b {ADDRESS}")
    shutil.rmtree(data / "links")
    run(f"config alter topic trimmed --set erase.max.delay.ms=86400000 -b {ADDRESS}")
    return {"records": True, "link": True, "deadline": True}


def digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def read(topic: str, index: int) -> list[tuple]:
    with consumer("reader", {"enable.partition.eof": True, "check.crcs": True}) as reader:
        reader.assign([TopicPartition(topic, index, kafka.OFFSET_BEGINNING)])
        records = []
        while not (it := reader.poll(LIMIT_S)).error():
            records.append((it.offset(), it.key(), it.value(), it.timestamp(), it.headers()))
        assert it.error().name() == "_PARTITION_EOF", it.error()
        return records


def read_topics() -> dict:
    found = {}
    for topic, (partitions, _) in TOPICS.items():
        for index in range(partitions):
            records = read(topic, index)
            start, texts = records[0][0], [repr(it) for it in records]
            if topic == "compact":
                newest = {it[1]: it for it in records}
                start, texts = 0, sorted(repr(it) for it in newest.values() if it[2] is not None)
            found[f"{topic}-{index}"] = [start, records[-1][0] + 1, len(texts), digest("".join(texts))]
    return found


def fill_store(data: Path) -> dict:
    client, topics = admin.AdminClient(CLIENT), TOPICS | {"jobs": (1, KEEP), "ledger": (2, KEEP)}
    for name, (partitions, config) in (topics | {"gone": (1, {})}).items():
        results(client.create_topics([admin.NewTopic(name, partitions, config=config)]))
    transact(range(30))
    for first in range(0, 3000, 100):
        # This record makes the merged objects large enough to be sealed in manifests.
        run(f"produce gone --compression none -b {ADDRESS}", "0" * 200_000)
        write(range(first, first + 100))
        time.sleep(0.5)
    expected = {
        "topics": sorted([*topics, "linked"]),
        "configs": {name: config for name, (_, config) in TOPICS.items()},
        "groups": {"billing": commit("billing", 100), "audit": commit("audit", 7)},
        "rights": add_rights(client),
        "newer groups": add_newer_groups(),
        "link": add_link(data),
    }
    results(client.delete_records([TopicPartition("trimmed", 0, 1234)]))
    results(client.delete_topics(["gone"]))
    return expected


def record(layout: str, nodes: int, data: Path) -> None:
    store, moved_store = data / "store", data / "moved-store"
    with running(data, nodes, SEALING):
        expected = fill_store(data)
    with running(data, nodes, "store.journal.interval.ms=2000"):
        if nodes == 1:
            expected["restored"] = read_topics()
        time.sleep(15)  # The nodes compact the topic and write a restore point.
        store.rename(moved_store)
        store.touch()
        write(range(3000, 3700))
        transact(range(30, 35))
        time.sleep(25)  # The nodes spool these records. The following records are only in the WAL.
        write(range(3700, 4000))
        transact(range(35, 40))
        expected["groups"]["billing"] = commit("billing", 200)
    store.unlink()
    moved_store.rename(store)
    pack(data, OUTPUT / f"{layout}.tar.zst")
    with running(data, nodes):
        expected |= {"records": read_topics(), "transactions": {"offset": 39}}
        for index in range(2):
            records = [(it[0], it[2]) for it in read("ledger", index)]
            expected["transactions"][f"ledger-{index}"] = [len(records), digest(repr(records))]
    sections = ",\n".join(f'  "{name}": {json.dumps(value)}' for name, value in expected.items())
    (OUTPUT / f"{layout}.json").write_text(f"{{\n{sections}\n}}\n")


def pack(data: Path, archive: Path) -> None:
    for path in list(data.rglob("*")):
        if path.name in ("log", "server.properties", "quickstart.json", "admin.sock") and not path.is_dir():
            path.unlink()
        elif path.name.startswith("ring-"):
            subprocess.run(["fallocate", "--dig-holes", path], check=True)
    options = ["--sort=name", "--numeric-owner", "--sparse", "-I", "zstd -17 --long=25"]
    subprocess.run(["tar", *options, "-cf", archive, "-C", data, "."], check=True)


OUTPUT.mkdir(exist_ok=True)
for name, count in [("node", 1), ("cluster", 3)]:
    with tempfile.TemporaryDirectory() as scratch:
        record(name, count, Path(scratch) / "data")
