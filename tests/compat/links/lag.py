"""What clients see while the copy lags, while the source deletes old records, and after its loss."""

import signal
import struct
import subprocess
import time
from typing import Any

from confluent_kafka import Consumer, IsolationLevel, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec

from applications import STREAMS_JARS, Streams
from clusters import AQUIFER, ROOT, Aquifer, Cluster, Kafka, check, java, run_cases, spawn, until
from logs import exchange, produce, producer, records, send

source, local = Kafka("4.4"), Aquifer()
Streams()
source.wait()
local.wait()
source.prepare_as_source()
local.link("create", "--topics", "none")


def status(topic: str) -> dict[str, Any]:
    return next((it for it in local.status()["topics"] if it["topic"] == topic), {})


def fill(topic: str) -> None:
    source.run("topic", "create", topic)
    produce(source, topic, range(200))


def stall(topic: str) -> None:
    """Links a topic at a rate that allows only its first batches."""
    # Another rate forgives the bytes that the previous topic has copied in advance.
    local.link("alter", "--topics", topic, "--rate", 1 + len(local.status()["topics"]))
    until(lambda: 0 < ((it := status(topic)).get("lag") or 0) < it["offsets"], local.status)


def catch_up() -> None:
    local.link("alter", "--rate", "100MiB")
    local.link("status", "--wait")


def offset(cluster: Cluster, topic: str, spec: OffsetSpec, level: str = "READ_UNCOMMITTED") -> int:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    (found,) = admin.list_offsets(
        {TopicPartition(topic, 0): spec}, isolation_level=IsolationLevel[level]
    ).values()
    return int(found.result().offset)


def last_int64(api: int, head: bytes, topic: str, partition: bytes) -> int:
    """Sends version 0 of a request for partition 0, and returns the last field of the response."""
    request = struct.pack(">hhih", api, 0, 1, -1) + head + struct.pack(">ih", 1, len(topic)) + topic.encode()
    request += struct.pack(">ii", 1, 0) + partition
    return int.from_bytes(exchange(local.ports[0], request)[-8:], signed=True)


def ends() -> None:
    fill("configs")
    stall("configs")
    later = int(time.time() * 1000)
    produce(local, "configs", ["forwarded"])
    writer = producer(source, transactional_id="open")
    writer.init_transactions(60)
    writer.begin_transaction()
    send(writer, "configs", ["undecided"])
    found = [
        offset(local, "configs", OffsetSpec.latest()),
        offset(local, "configs", OffsetSpec.latest(), "READ_COMMITTED"),
        offset(local, "configs", OffsetSpec.max_timestamp()),
        offset(local, "configs", OffsetSpec.for_timestamp(later)),
        last_int64(2, struct.pack(">i", -1), "configs", struct.pack(">qi", -1, 1)),
    ]
    check(found == [202, 201, 201, 200, 202], "the offsets are", found)
    writer.abort_transaction(60)
    local.verify()


def end_of_partition() -> None:
    fill("table")
    stall("table")
    reader = Consumer({"bootstrap.servers": local.bootstrap, "group.id": "a", "enable.partition.eof": True})
    reader.assign([TopicPartition("table", 0, 0)])
    received = until(lambda: reader.consume(500, 2), "the first records")
    check(not any(it.error() for it in received), "the consumer took the end of the copy for the end")
    catch_up()
    until(lambda: received.extend(reader.consume(500, 0.2)) or any(it.error() for it in received), "the end")
    end = next(it.offset() for it in received if it.error())
    check(end == 200, "the consumer saw the end at", end)
    reader.close()


def group_lag() -> None:
    fill("unread")
    stall("unread")
    local.run("group", "reset", "slow", "--topic", "unread", "--to-offset", 0, "--execute")
    until(lambda: local.metric('aquifer_group_lag_records{group="slow"') == 200, "the group's lag", 45)


def silent_source() -> None:
    fill("frozen")
    stall("frozen")
    source.processes[0].send_signal(signal.SIGSTOP)
    began = time.monotonic()
    # OffsetForLeaderEpoch, with which a client validates its position, also beyond the copy.
    epoch_end = last_int64(23, b"", "frozen", struct.pack(">i", 0))
    local.run("topic", "offsets", "frozen", expect=None)
    waited = time.monotonic() - began
    check(epoch_end == 2**63 - 1 and waited < 55, "the epoch ends at", epoch_end, "and the end took", waited)
    source.processes[0].send_signal(signal.SIGCONT)
    until(lambda: not local.status()["problems"], local.status)


def share_group() -> None:
    fill("jobs")
    stall("jobs")
    spawn("worker", [AQUIFER, "consume", "jobs", "--share-group", "workers", "-b", local.bootstrap])
    until(lambda: "jobs" in local.run("group", "describe", "workers", expect=None), "the worker")
    time.sleep(3)
    catch_up()

    def received() -> list[str]:
        produce(source, "jobs", [999])
        return [line for line in (ROOT / "worker.log").read_text().splitlines() if line.isdigit()]

    check(set(until(received, "a new job")) == {"999"}, "a new group has received history")


def retention() -> None:
    fill("clicks")
    stall("clicks")
    local.kill(0)
    source.run("topic", "delete-records", "clicks", "--before-offset", 175, "--execute")
    local.start(0)
    local.wait()
    catch_up()
    until(lambda: records(local, "clicks") == records(source, "clicks"), "the rest of the topic")


def streams() -> None:
    """Only the changelog lags, so the group's positions are within the copy."""

    def count(cluster: Cluster) -> subprocess.Popen[str]:
        options = ["processing.guarantee=at_least_once", "commit.interval.ms=100", "session.timeout.ms=6000"]
        words = ["WordCount", cluster.bootstrap, f"state.dir=state-{cluster.name}", *options]
        return spawn("streams", java(STREAMS_JARS, *words))

    def counts() -> list[int]:
        return [int(record[4] or b"") for record in records(source, "counts")]

    for topic in ["lines", "counts"]:
        source.run("topic", "create", topic)
    process = count(source)
    for total in range(5, 31, 5):
        produce(source, "lines", ["ash"] * 5)
        until(lambda: len(counts()) == total, counts)  # noqa: B023
    until(
        lambda: (
            [it["lag"] for it in source.json("group", "describe", "word-count")[0]["partitions"]] == [0, 0]
        ),
        "the commit",
    )
    process.kill()
    local.link("alter", "--topics", "lines,counts,*-repartition")
    catch_up()
    stall(next(it for it in source.run("topic", "list").split() if it.endswith("-changelog")))
    process = count(local)
    until(lambda: "stable" in local.run("group", "describe", "word-count", expect=None).lower(), "the move")
    # An application that gets a stale end completes its restore meanwhile.
    time.sleep(5)
    catch_up()
    produce(local, "lines", ["ash"] * 30)
    until(lambda: len(counts()) >= 60, counts)
    process.kill()
    check(counts()[-1] == 60, "the application has counted", counts()[-1], "of 60")


def lost_source() -> None:
    fill("orders")
    stall("orders")
    source.kill(0)
    local.kill(0)
    local.start(0)
    local.wait()
    reader = Consumer({"bootstrap.servers": local.bootstrap, "group.id": "a", "enable.partition.eof": True})
    reader.assign([TopicPartition("orders", 0, 0)])
    received = until(lambda: reader.consume(500, 3), "the first records")
    check(not any(it.error() for it in received), "a restart has made the end of the copy the end")
    (bounds,) = local.json("topic", "offsets", "orders")
    check(0 < len(records(local, "orders")) == bounds["latest"] < 200, "the copy ends at", bounds)


run_cases(ends, end_of_partition, group_lag, share_group, retention, streams, silent_source, lost_source)
