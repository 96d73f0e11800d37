"""Follows docs/operate/standby.md. STANDBY_STORE_URL selects another object store for `under_load`."""

import json
import os
import signal
import time
from collections import Counter
from typing import Any

import confluent_kafka as kafka
from confluent_kafka.admin import AdminClient, NewTopic

from applications import Load, Member, numbers
from clusters import ROOT, Aquifer, Cluster, Kafka, check, run_cases, say, until, write_properties
from logs import fetch, produce, producer, records, send

LINK_FILE, LAG = ROOT / "links/old.properties", "aquifer_link_copy_lag_seconds"
Offsets = dict[tuple[str, int], int]


def equal(found: object, expected: object, what: str) -> None:
    check(found == expected, f"{what}: {found} instead of {expected}")


def by_partition(rows: list[dict[str, Any]], field: str) -> Offsets:
    return {(it["topic"], it["partition"]): it[field] for it in rows}


def end(cluster: Cluster) -> int:
    return int(cluster.json("topic", "offsets", "orders")[0]["latest"])


def positions(cluster: Cluster, group: str) -> Offsets:
    if group == "share":
        exists = group in cluster.run("group", "list").split()
        return (
            by_partition(cluster.json("group", "describe", group)[0]["partitions"], "start") if exists else {}
        )
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
    found = admin.list_consumer_group_offsets([kafka.ConsumerGroupTopicPartitions(group)])[group].result()
    return {(it.topic, it.partition): it.offset for it in found.topic_partitions}


def commit_end(source: Cluster, *groups: str) -> None:
    for group in groups:
        kind = ["--share"] if group == "share" else []
        source.run("group", "reset", group, *kind, "--topic=orders", "--to-latest", "--execute")


def await_positions(source: Cluster, local: Cluster, *groups: str) -> None:
    until(lambda: all(positions(local, it) == positions(source, it) for it in groups), f"copies of {groups}")


def stall(source: Cluster, local: Aquifer) -> None:
    """Writes to `orders` until the link has used up its rate."""

    def lags() -> bool:
        produce(source, "orders", range(500))
        time.sleep(0.5)
        return not fetch(local.ports[0], "orders", 0, end(source) - 200)

    local.link("alter", "--rate", 1)
    until(lags, "a lag")


def transaction(cluster: Cluster, topic: str, value: int) -> kafka.Producer:
    writer = producer(cluster, transactional_id="pay", transaction_timeout_ms=600_000)
    writer.list_topics(topic, 60)
    writer.init_transactions(60)
    writer.begin_transaction()
    equal(send(writer, topic, [value]), [], "the errors of a transaction")
    return writer


def rejection(cluster: Cluster, topic: str = "orders") -> str:
    return "".join(send(producer(cluster, retries=0), topic, [-1]))


def fail_over(local: Aquifer, *words: object) -> dict[str, Any]:
    return dict(json.loads(local.link("failover", "--format", "json", *words).splitlines()[0]))


def is_fenced(local: Aquifer) -> bool:
    return bool(local.status().get("failover", {}).get("is_source_fenced"))


def lost_source() -> None:
    source, local = Aquifer("lost"), Aquifer("rescued")
    source.wait()
    local.wait()
    source.prepare_as_source()
    source.run("topic", "create", "orders", "payments")
    transaction(source, "payments", 1)
    local.link("create")
    local.link("status", "--wait")
    check(fetch(local.ports[0], "payments", 0, 0), "the open transaction was not copied")
    writer = producer(local, enable_idempotence=True)
    errors = send(writer, "orders", [1000])
    stall(source, local)
    # The copy lacks this batch, so the producer's next sequence number follows a gap.
    errors += send(writer, "orders", [1001])
    produce(source, "orders", range(100))
    commit_end(source, "idle", "moved")
    await_positions(source, local, "idle", "moved")
    member = Member(local, "moved")
    until(member.consumer.assignment, "the move of the group")
    source.kill(0)
    writer.produce("orders", "1002")
    local.link("delete", "--force", "--yes")

    check(positions(local, "idle")["orders", 0] <= end(local), "a position is beyond the end of the log")
    equal(errors + send(writer, "orders", [1003]), [], "the errors of the moved producer")
    equal([it for it in numbers(local, "orders") if it >= 1000], [1000, 1002, 1003], "the producer's records")
    member.finish([1002, 1003])
    Member(local, "idle").finish([1002, 1003])
    transaction(local, "payments", 2).commit_transaction(60)
    equal(until(lambda: numbers(local, "payments"), "the abort"), [2], "the committed records")
    local.stop()


def writes(cluster: Aquifer) -> dict[str, float]:
    """The numbers of requests that can change the cluster, by the prefixes of their names."""
    apis = "Produce Init Add End Txn Write Create Delete Alter Incremental OffsetCommit OffsetDelete Join"
    return {it: cluster.metric(f'aquifer_server_request_seconds_count{{api="{it}') for it in apis.split()}


def use_read_only(local: Aquifer) -> None:
    check("NOT_ENOUGH_REPLICAS" in (error := rejection(local)), "a producer got", error)
    send(producer(local, acks=0), "orders", [-1])
    check(send(producer(local, message_timeout_ms=2000), "automatic", [-1]), "a producer has created a topic")
    admin = AdminClient({"bootstrap.servers": local.bootstrap, "log_level": 2})
    check(admin.create_topics([NewTopic("new", 1)])["new"].exception(), "a selected topic was created")
    (purge,) = admin.delete_records([kafka.TopicPartition("a-repartition", 0, 5)]).values()
    check("POLICY" in str(purge.exception()), "a purge was accepted")
    brief = f"--command-config={write_properties(ROOT / 'brief', {'default.api.timeout.ms': 3000})}"
    for group in "classic", "share":
        error = local.run(
            "group", "reset", group, "--topic=orders", "--to-offset=3", "--execute", brief, expect=1
        )
        check("COORDINATOR_LOAD_IN_PROGRESS" in error, "a commit got", error)
        equal(positions(local, group), {("orders", 0): 10}, f"the position of {group}")
    local.run("group", "reset", "own", "--topic=orders", "--to-earliest", "--execute")
    Member(local, "own").finish(list(range(20)))
    equal(positions(local, "own"), {("orders", 0): 20}, "the position of the standby's own group")
    check("is a standby" in local.link("promote", "--yes", expect=1), "a promotion's refusal")
    check("still responds" in local.link("failover", "--yes", expect=1), "a failover's refusal")


def freeze(primary: Aquifer, local: Aquifer) -> None:
    local.until_condition("standby-behind", holds=False)
    primary.processes[0].send_signal(signal.SIGSTOP)
    frozen = time.monotonic()
    local.until_condition("standby-behind")
    least = max(30, time.monotonic() - frozen - 2)
    check(local.metric(LAG) >= least, "the metric is", local.metric(LAG), "after", least, "s")
    topics = local.status()["topics"]
    check(all(it["lag_seconds"] >= least - 2 for it in topics), "the status hides the lag")
    check(all(it["lag"] is None for it in topics), "the status claims to know the lag in offsets:", topics)
    report = local.link("failover", "--dry-run")
    is_honest = "number is unknown" in report and "--offset-gap" in report and "none" not in report
    check(is_honest, "the report hides what it cannot know:", report)
    primary.processes[0].send_signal(signal.SIGCONT)
    until(lambda: local.metric(LAG) <= 2, "no lag while the primary is idle", 20)
    local.until_condition("standby-behind", holds=False)


def switch_back(old: Aquifer, new: Aquifer, copied_end: int) -> None:
    """The steps of the section "Returning after a failover"."""
    equal([it["promoted_ends"] for it in new.status()["topics"]], [[10], [copied_end]], "the copied ends")
    saved = old.run("consume", "orders", "--partition", 0, "--offset", copied_end, "--until-end")
    equal(
        [int(it) for it in saved.splitlines() if it.isdigit()], numbers(old, "orders")[copied_end:], "saved"
    )
    new.link("delete", "--yes")
    old.run("topic", "delete", "orders", "a-repartition", "--yes")
    new.prepare_as_source()
    old.link("create", "--standby")
    old.link("status", "--wait")
    await_positions(new, old, "classic", "share", "waiting", "own")
    member, writer = Member(old, "waiting"), producer(old, enable_idempotence=True, message_timeout_ms=0)
    writer.produce("orders", "2000")
    old.link("switch", "--yes")
    equal(send(writer, "orders", [2001]), [], "the errors of the waiting producer")
    member.finish([2000, 2001])
    until(lambda: records(old, "orders") == records(new, "orders"), "equal logs")
    check("NOT_ENOUGH_REPLICAS" in rejection(new), "both clusters are writable")


def standby() -> None:
    options: dict[str, object] = {"auto.create.topics.enable": "true"}
    own_links = ROOT / "standby-links"
    primary, local = (
        Aquifer("primary", 1, options | {"authorizer.class.name": ""}),
        Aquifer("standby", 1, options | {"link.config.dir": own_links}),
    )
    primary.wait()
    local.wait()
    write_properties(own_links / "old.properties", {"bootstrap.servers": primary.bootstrap})
    produce(primary, "a-repartition", range(10))
    produce(primary, "orders", range(10))
    commit_end(primary, "classic", "share", "waiting")
    produce(primary, "orders", range(10, 20))
    check((before := writes(primary))["Produce"], "the primary counts no requests")
    local.link("create", "--standby")
    await_positions(primary, local, "classic", "share", "waiting")
    member, writer = Member(local, "waiting"), producer(local, enable_idempotence=True, message_timeout_ms=0)
    writer.produce("orders", "1000")
    use_read_only(local)
    freeze(primary, local)
    equal(writes(primary), before, "the writes to the primary")

    stall(primary, local)
    commit_end(primary, "classic", "share")
    await_positions(primary, local, "classic", "share")
    original = numbers(primary, "orders")
    primary.kill(0)
    # The restarted standby does not know the primary's end, so it cannot skip to the positions.
    local.kill(0)
    local.start(0)
    local.wait()
    check(not member.received and writer.flush(1) == 1, "a client has not waited for the failover")
    report = fail_over(local, "--yes")["failover"]
    copied_end = by_partition(report["partitions"], "copied_end")["orders", 0]
    lowered = [(it["group"], it["position"], it["next_position"]) for it in report["groups"]]
    equal(lowered, [(it, len(original), copied_end) for it in ("classic", "share")], "the reported groups")
    for group in "classic", "share":
        equal(positions(local, group), {("orders", 0): copied_end}, f"the position of {group}")
    equal(send(writer, "orders", [1001]), [], "the errors of the waiting producer")
    member.finish([*original[10:copied_end], 1000, 1001])
    Member(local, "classic").finish([1000, 1001])
    equal(
        local.run("consume", "orders", "--share-group=share", "-n2").split()[:2], ["1000", "1001"], "shared"
    )
    offsets = [end(local), positions(local, "classic")]
    fail_over(local, "--yes")
    equal([end(local), positions(local, "classic")], offsets, "the offsets after a second failover")
    check("has failed over" in local.link("revert", expect=1), "a revert's refusal")
    local.until_condition("standby-behind", holds=False)

    check(not is_fenced(local), "an unreachable primary counts as fenced")
    primary.start(0)
    until(lambda: is_fenced(local), local.status)
    check(all("TOO_LARGE" in rejection(primary, it) for it in ("orders", "a-repartition")), "no fence")
    equal(numbers(primary, "orders"), original, "the old primary's records")
    switch_back(primary, local, copied_end)
    primary.stop()
    local.stop()


def mishaps() -> None:
    """A forced failover after a rehearsal, with a rejected login and with topics in every bad state."""
    primary, local = Aquifer("careless"), Aquifer("neglected")
    primary.wait()
    local.wait()
    primary.prepare_as_source()
    primary.run("topic", "create", "orders", "rehearsed", "recreated", "fenced")
    produce(primary, "orders", range(10))
    local.link("create", "--standby", "--topics=orders")
    local.link("status", "--wait")
    local.link("delete", "--force", "--yes")
    local.run("group", "reset", "readers", "--topic=orders", "--to-earliest", "--execute")
    Member(local, "readers").finish(list(range(10)))
    local.run("topic", "create", "rehearsed")
    local.run("group", "reset", "readers", "--topic=rehearsed", "--to-earliest", "--execute")
    local.run("topic", "delete", "orders", "--yes")
    local.run("acl", "create", "--deny", "--principal=User:*", "--operation=write", "--topic=fenced")

    commit_end(primary, "readers")
    local.link("create", "--standby", expect=None)
    local.until_condition("standby-behind")
    local.link("alter", "--exclude-topics=rehearsed")
    check("denies all writes" in local.link("status", expect=None), "a leftover fence is not reported")
    produce(primary, "orders", range(10, 30))
    until(lambda: fetch(local.ports[0], "orders", 0, 29), "the copy")
    primary.run("topic", "delete-records", "orders", "--before-offset=20", "--execute")
    primary.run("config", "alter", "topic", "orders", "--set=max.message.bytes=1")
    primary.run("topic", "delete", "recreated", "--yes")
    primary.run("topic", "create", "recreated")
    until(lambda: "another standby" in local.link("status", expect=None), "the size limit's report", 30)
    local.until_condition("link-stopped")
    until(lambda: local.metric(LAG) >= 8, "the lag of a stopped topic", 30)

    primary.run("config", "alter", "topic", "orders", "--delete=max.message.bytes")
    local.link("alter", "--no-standby")
    check(
        "denies all writes" in local.link("promote", "--topics=fenced", "--yes"), "a promotion hides a fence"
    )

    primary.login("link", "wrong", LINK_FILE)
    local.kill(0)
    local.start(0)
    local.wait()
    check("may still be running" in local.link("failover", "--yes", expect=None), "a login counts as a loss")
    report = fail_over(local, "--yes", "--force").get("failover", {})
    equal(report.get("incomplete_topics"), ["recreated"], "the incomplete topics")
    equal(positions(local, "readers").get(("orders", 0)), 20, "a position before the start of the log")
    equal(rejection(local), "", "the error of a producer")
    primary.stop()
    local.stop()


def keys(cluster: Cluster) -> dict[tuple[str, int, int], bytes]:
    return {(topic, *it[:2]): it[3] or b"" for topic in Load.TOPICS for it in records(cluster, topic)}


def check_report(local: Aquifer, report: dict[str, Any], before: dict[str, Offsets]) -> None:
    copied, following = (by_partition(report["partitions"], it) for it in ("copied_end", "next_offset"))
    markers = Counter(place for it in report["transactions"] for place in it["aborted"])
    ends = {key: offset + markers["{}-{}".format(*key)] for key, offset in following.items()}
    equal(by_partition(local.json("topic", "offsets", *Load.TOPICS), "latest"), ends, "the ends")
    for group, old in before.items():
        rows = [it for it in report["groups"] if it["group"] == group]
        equal(by_partition(rows, "position"), {key: it for key, it in old.items() if it > copied[key]}, group)
        equal(positions(local, group), old | by_partition(rows, "next_position"), group)
        check(
            all(it <= following[key] for key, it in positions(local, group).items()), group, "skips records"
        )


def check_records(primary: Kafka, found: dict[tuple[str, int, int], bytes], report: dict[str, Any]) -> None:
    """Compares the standby's committed records with those of the restarted primary."""
    until(lambda: "Ongoing" not in primary.run("transaction", "list"), "the primary's open transactions")
    ids = {it["transactional_id"].encode(): it["producer_id"] for it in primary.json("transaction", "list")}
    aborted = {it["producer_id"]: it["aborted"] for it in report["transactions"]}
    copied, original, expected = by_partition(report["partitions"], "copied_end"), keys(primary), set()
    for (topic, partition, offset), key in original.items():
        firsts = aborted.get(ids.get(key.split(b":")[0]), {})
        if offset < firsts.get(f"{topic}-{partition}", copied[topic, partition]):
            expected.add(((topic, partition, offset), key))
    equal(sorted(found.items() ^ expected)[:10], [], "the differences between the report and the records")
    torn = [key for key, count in Counter(found.values()).items() if b":" in key and count < 6]
    tearing = {ids[key.split(b":")[0]] for key in torn}
    say(f"{len(found)} of {len(original)} records remain, and {len(torn)} transactions are torn")
    say(f"of {len(ids)} producers, {len(aborted)} are listed and {len(tearing)} have torn transactions")
    check(tearing and tearing <= set(aborted) < set(ids.values()), "torn:", tearing, "listed:", aborted)


def under_load() -> None:
    store = os.environ.get("STANDBY_STORE_URL")
    primary, local = Kafka("4.4"), Aquifer(size=3, more={"store.url": store} if store else None)
    primary.wait()
    local.wait()
    primary.prepare_as_source()
    primary.run("topic", "create", *Load.TOPICS, "--partitions", 3)
    local.link("create", "--standby")
    load, gap = Load(primary), 10
    until(lambda: sum(it[1] > 1 for it in list(load.acknowledged.values())) > 150, "transactions", 240)
    until(lambda: all(len(positions(local, it)) == 3 for it in Load.GROUPS), "the positions")
    local.link("status", "--wait")
    local.link("alter", "--rate", "30KiB")
    until(lambda: any((it["lag_seconds"] or 0) >= 15 for it in local.status()["topics"]), local.status)
    primary.kill(0)
    for loop in load.loops:
        loop.stop()

    before = {group: positions(local, group) for group in Load.GROUPS}
    preview, began = fail_over(local, "--dry-run", "--offset-gap", gap), time.monotonic()
    equal(fail_over(local, "--yes", "--offset-gap", gap), preview, "the failover's report")
    say(f"the failover took {time.monotonic() - began:.2f} s")
    report, found = preview["failover"], keys(local)
    check(report["groups"] and any(it["aborted"] for it in report["transactions"]), "no repairs:", report)
    for it in report["partitions"]:
        equal(it["next_offset"], max(it["copied_end"], it["source_end"] or 0) + gap, "the next offset")
    safe = {key: count for key, (at, count) in load.acknowledged.items() if at * 1000 < report["complete_ms"]}
    missing = Counter(safe) - Counter(found.values())
    check(safe and not missing, "records from before", report["complete_ms"], "are missing:", missing)
    check_report(local, report, before)
    local.kill(0)
    check(keys(local) == found, "the failure of a node has changed the records")
    check_report(local, report, before)
    for topic in Load.TOPICS:
        produce(local, topic, range(30), enable_idempotence=True)
    equal(len(final := keys(local)), len(found) + 90, "the number of readable records")

    primary.login("link", "wrong", LINK_FILE)
    # The brokers must have read the file again before the primary responds.
    time.sleep(10)
    primary.start(0)
    primary.wait()
    local.until_condition("source-not-fenced")
    check(not is_fenced(local), "the primary counts as fenced")
    check_records(primary, found, report)
    primary.kill(0)
    primary.login("link", "link-secret", LINK_FILE)
    primary.start(0)
    primary.wait()
    began = time.monotonic()
    until(lambda: is_fenced(local), local.status)
    say(f"the primary was fenced {time.monotonic() - began:.1f} s after its first response")
    check(all("AUTHORIZATION" in rejection(primary, it) for it in Load.TOPICS), "the primary is writable")
    local.until_condition("source-not-fenced", holds=False)
    check(keys(local) == final, "the return of the primary has changed the records")
    local.link("delete", "--yes")
    primary.run(
        "acl", "delete", "--deny", "--principal=User:*", "--operation=write", "--topic=orders", "--yes"
    )
    until(lambda: not rejection(primary), "the removal of the fence")


run_cases(lost_source, standby, mishaps, under_load)
