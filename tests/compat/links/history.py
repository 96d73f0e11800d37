"""Copies every kind of log from a source, follows its changes, stops at its losses, promotes and reverts.

history.py SOURCE, where SOURCE is 2.8, 3.9, 4.4 or aquifer.
"""

import sys
import time

from clusters import ROOT, Aquifer, Cluster, Kafka, aquifer, check, finish, say, until
from logs import batches, final_values, produce, producer, records, send

SOURCE = sys.argv[1]
PROMOTE = ["--keep-source-current", "--quiet-for", "1s"]
OLD_FORMATS = {"format-0": "0.9.0", "format-1": "0.10.2"} if SOURCE == "2.8" else {}
source: Cluster = Aquifer("source") if SOURCE == "aquifer" else Kafka(SOURCE)
local = Aquifer()


def create(topic: str, partitions: int = 1, *configs: str) -> None:
    source.run(
        "topic", "create", topic, "--partitions", partitions, *(f"--config={config}" for config in configs)
    )


def transact(cluster: Cluster, topic: str, outcomes: str) -> None:
    writer = producer(cluster, transactional_id=f"writer-{topic}")
    writer.init_transactions(60)
    for outcome in outcomes.split():
        writer.begin_transaction()
        check(not send(writer, topic, [outcome] * 20), "a transactional write failed")
        writer.commit_transaction(60) if outcome == "commit" else writer.abort_transaction(60)


def current() -> None:
    def ends(cluster: Cluster) -> list[tuple[str, int, int]]:
        return [
            (it["topic"], it["partition"], it["latest"])
            for it in cluster.json("topic", "offsets")
            if it["topic"][0] != "_"
        ]

    until(lambda: ends(source) == ends(local), lambda: local.link("status", expect=None))
    # A following topic reports the source's ends before it has the records.
    until(lambda: all(it["lag"] == 0 and it["is_current"] for it in local.status()["topics"]), local.status)


def check_equal(topic: str) -> None:
    different = set(records(source, topic)) ^ set(records(local, topic))
    check(not different, "only one cluster has these records of", topic, sorted(different)[:4])


def problem(text: str) -> None:
    until(
        lambda: text in local.link("status", expect=None),
        lambda: f"'{text}' in {local.link('status', expect=None)}",
    )


def metric(name: str) -> float:
    return local.metric(f"aquifer_link_{name}{{")


def fill_source() -> None:
    create("plain", 3, "retention.ms=-1")
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"]:
        produce(source, "plain", range(500), compression_type=codec, enable_idempotence=codec != "none")
    create("transactions", 2)
    transact(source, "transactions", "commit abort commit abort")
    create("stamped", 1, "message.timestamp.type=LogAppendTime")
    produce(source, "stamped", range(100))
    create("trimmed")
    create("emptied")
    for topic, before in [("trimmed", 75), ("emptied", 200)]:
        produce(source, topic, range(200))
        source.run("topic", "delete-records", topic, "--before-offset", before, "--execute")
    create("compacted", 1, "cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0.01")
    transact(source, "compacted", "commit abort commit")
    for values in [range(300), [None] * 5, range(2)]:
        produce(source, "compacted", values, keys=30)
        time.sleep(0.3)
    for topic, version in OLD_FORMATS.items():
        create(topic, 1, f"message.format.version={version}")
        for codec in ["none", "gzip", "snappy", "lz4"]:
            produce(source, topic, range(120), compression_type=codec)
        source.run("config", "alter", "topic", topic, "--delete", "message.format.version")
        produce(source, topic, range(10))
    if isinstance(source, Kafka):
        until(lambda: len(records(source, "compacted")) < 100, "the source's log cleaner")
    source.run("consume", "plain", "--group", "billing", "--from-beginning", "-n", 700)
    source.run("quota", "alter", "--user", "ann", "--set", "producer_byte_rate=1000000")
    source.create_user("ann", "ann-secret")


def check_copy() -> None:
    report = aquifer("link", "check", "--source-config", config)
    check("the positions of 1 classic group(s)" in report and "2 SCRAM user(s)" in report, report)
    say(local.link("create"))
    current()
    until(lambda: local.json("topic", "offsets", "trimmed")[0]["earliest"] == 75, "the log start")
    for topic, partitions in [("plain", 3), ("transactions", 2), ("stamped", 1), ("trimmed", 1)]:
        for index in range(partitions):
            check(
                batches(source, topic, index) == batches(local, topic, index),
                "the batches of",
                topic,
                "differ",
            )
    for topic in ["transactions", "trimmed", "emptied", *OLD_FORMATS]:
        check_equal(topic)
    check(final_values(source, "compacted") == final_values(local, "compacted"), "the final values differ")
    say(local.verify())
    if isinstance(source, Kafka):
        local.run("link", "import-users", source.export_users())
        aquifer("topic", "list", "--command-config", local.login("ann", "ann-secret"))


def check_following() -> None:
    def equal(*words: str) -> None:
        until(
            lambda: source.json(*words) == local.json(*words),
            lambda: f"{source.json(*words)} in {local.json(*words)}",
        )

    def positions(cluster: Cluster, group: str) -> list[tuple[int, int]]:
        found = cluster.json("group", "describe", group) if group in cluster.run("group", "list") else []
        return [
            (it["partition"], it.get("committed", it.get("start")))
            for one in found
            for it in one["partitions"]
        ]

    create("later")
    source.run("topic", "alter", "plain", "--partitions", 4)
    source.run("config", "alter", "topic", "plain", "--set", "max.message.bytes=2000000")
    source.run("acl", "create", "--principal", "User:ann", "--operation", "read", "--topic", "plain")
    produce(source, "later", range(10))
    groups = ["billing"]
    if SOURCE in ["4.4", "aquifer"]:
        source.run("config", "alter", "group", "workers", "--set", "share.auto.offset.reset=earliest")
        source.run("consume", "later", "--share-group", "workers", "-n", 10)
        groups.append("workers")
        until(lambda: "earliest" in local.run("config", "describe", "group", "workers"), "the group's config")
    current()
    until(lambda: "2000000" in local.run("config", "describe", "topic", "plain"), "the topic's config")
    equal("acl", "list")
    equal("quota", "list")
    until(lambda: all(positions(source, it) == positions(local, it) for it in groups), "the positions")
    source.run("acl", "delete", "--principal", "User:ann", "--operation", "read", "--topic", "plain", "--yes")
    equal("acl", "list")
    check(
        "follows the source" in local.run("topic", "alter", "plain", "--partitions", 9, expect=1),
        "a local change",
    )


def check_stops() -> None:
    local.kill(0)
    produce(source, "trimmed", range(100))
    source.run("topic", "delete-records", "trimmed", "--before-offset", 255, "--execute")
    source.run("topic", "delete", "later", "--yes")
    until(lambda: "aquifer:" not in source.run("topic", "create", "later", expect=None), "the deletion")
    produce(source, "later", range(100, 150))
    local.start(0)
    local.wait()
    problem("the source deleted the offsets 200 to 254")
    problem("deleted and created again")
    check(metric("stopped_partitions") == 2 and len(records(local, "later")) == 10, "the copy has continued")
    check(
        "stopped partitions" in local.link("promote", "--yes", "--quiet-for", "0s", expect=1),
        "a stopped topic was promoted",
    )
    local.link("resume")
    local.run("topic", "delete", "later", "--yes")
    current()
    local.link("status", "--wait")
    say(local.verify())


def check_cut_over() -> None:
    moved, left = producer(local, enable_idempotence=True), producer(source, enable_idempotence=True)
    check(not send(moved, "plain", range(100)) and not send(left, "plain", range(100)), "a write failed")
    produce(local, "plain", range(100), acks=1)
    time.sleep(1)
    refusal = local.link("promote", "--yes", "--topics", "plain", expect=1)
    check("topic 'plain' is still written on the source by" in refusal and "producer id" in refusal, refusal)
    source.run("topic", "alter", "later", "--partitions", 2)
    produce(source, "later", range(100))
    until(lambda: "are promoted" in local.link("promote", *PROMOTE, expect=None), "the promotion")
    check_equal("later")
    check("AUTHORIZATION" in send(producer(source), "plain", [0])[0], "the source is not fenced")
    check(not send(moved, "plain", range(100)), "a write after the promotion failed")
    transact(local, "transactions", "abort commit commit abort")
    for topic in ["stamped", "emptied", "compacted", *OLD_FORMATS]:
        produce(local, topic, range(200), keys=30, compression_type="lz4")
    local.run("topic", "alter", "stamped", "--partitions", 2)
    produce(local, "stamped", range(20))
    local.run("group", "reset", "billing", "--topic", "plain", "--to-earliest", "--execute")
    local.run("consume", "plain", "--group", "billing", "--from-beginning", "-n", 500)
    # A revert is refused until the link has added the new partition to the source.
    until(
        lambda: "are reverted" in local.link("revert", expect=None), lambda: local.link("status", expect=None)
    )
    check(not send(moved, "plain", range(100)), "a write after the revert failed")
    transact(source, "transactions", "commit")
    current()
    for topic in ["plain", "transactions", "emptied", *OLD_FORMATS]:
        check_equal(topic)
    say(local.verify())
    rest = source.run(
        "consume", "plain", "--group", "billing", "--from-beginning", "--until-end"
    ).splitlines()
    check(len(rest) == 3000 - 500, "the group has", len(rest), "records left on the source")
    check("deny" not in local.run("acl", "list") + source.run("acl", "list"), "a fence is left")


def check_divergence() -> None:
    time.sleep(1)
    local.link("promote", *PROMOTE)
    aquifer("produce", "plain", "--command-config", config, text="a super user is not fenced\n")
    problem("another client has written to it since the promotion")
    check(metric("stopped_partitions") == 1, "the alert would not fire")
    check("stopped partitions" in local.link("revert", expect=1), "a diverged topic was reverted")
    produce(local, "plain", range(100))
    check("differ" in local.verify("--topics", "plain", expect=3), "the divergence was not found")
    local.link("delete", "--yes")
    produce(local, "plain", range(100))


source.wait()
local.wait()
config = source.prepare_as_source()
for step in [fill_source, check_copy, check_following, check_stops, check_cut_over, check_divergence]:
    say(step.__name__)
    step()
check("panicked" not in (ROOT / "aquifer-0.log").read_text(), "the broker has panicked")
finish()
