"""Planned switches between a primary and its standby."""

import signal
import subprocess
import time

import confluent_kafka as kafka

from applications import Java, Loop, Streams, check_once, numbers
from clusters import AQUIFER, ROOT, aquifer, check, run_cases, say, spawn, until
from logs import batches, produce, producer, records, send
from sites import Site, connect

LINE = "ash birch cedar elm fir"


def set_up(primary: Site, standby: Site, *topics: str) -> None:
    connect(primary, standby)
    primary.run("topic", "create", *topics, "--partitions", 3)
    standby.link("create", "--standby")
    until(lambda: "link" in standby.run("user", "list").split(), "the copy of the link's user")


def rejects_writes(site: Site, topic: str = "orders") -> bool:
    """A record that is accepted has the value -1."""
    return bool(send(producer(site, retries=0, request_timeout_ms=1000), topic, [-1]))


def position(site: Site, group: str) -> int:
    consumer = kafka.Consumer({"bootstrap.servers": site.bootstrap, "group.id": group, "log_level": 2})
    (found,) = consumer.committed([kafka.TopicPartition("orders", 0)], 60)
    consumer.close()
    return int(found.offset)


def begin_switch(standby: Site, *flags: str) -> subprocess.Popen[str]:
    command = [AQUIFER, "link", "switch", "old", "--yes", *flags, "-b", standby.bootstrap]
    return spawn("switch", command)


def hold_switch(primary: Site, standby: Site, offset: int) -> kafka.Producer:
    """Begins a switch that cannot end before the returned producer has ended its transaction.

    The transaction contains only a position of the group `pending`, so no check sees it beforehand.
    """
    writer = producer(primary, transactional_id="pending", transaction_timeout_ms=600_000)
    consumer = kafka.Consumer({"bootstrap.servers": primary.bootstrap, "group.id": "pending"})
    writer.list_topics(timeout=60)
    writer.init_transactions(60)
    writer.begin_transaction()
    positions = [kafka.TopicPartition("orders", 0, offset)]
    writer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), 60)
    consumer.close()
    command = begin_switch(standby)
    until(lambda: primary.stage() == "demoting", lambda: (ROOT / "switch.log").read_text())
    command.kill()
    return writer


def check_roles(primary: Site, standby: Site) -> None:
    until(lambda: primary.is_primary() and standby.states() == {"following"}, standby.status)
    until(lambda: "None; this cluster is a standby" in standby.link("status", expect=None), standby.status)
    check(rejects_writes(standby), "the standby accepts the writes of a super user")


def logs_in(site: Site, user: str, password: str) -> bool:
    config = site.login(user, password)
    return aquifer("topic", "list", "--command-config", config, "--format=json", expect=None)[0] == "["


class Applications:
    """A Java producer and consumer, and an exactly-once Kafka Streams application with local state."""

    def __init__(self) -> None:
        self.client, self.streams, self.lines = Java(), Streams(), 0

    def run_on(self, site: Site) -> None:
        self.client.start(site)
        self.streams.start(site)
        for _ in range(3):
            produce(site, "lines", [LINE] * 20)
            self.lines += 20
            until(lambda: self.streams.counted(site) == self.lines, "Kafka Streams", 240)

    def stop(self) -> None:
        self.streams.process.terminate()
        self.client.stop()
        self.streams.process.wait(60)


def drill() -> None:
    """There and back between two clusters of three nodes. On the way back, both lose a node."""
    north, south, applications = Site("north", 3), Site("south", 3), Applications()
    set_up(north, south, "orders", "lines", "counts", "history")
    north.create_user("leaver", "secret")
    produce(north, "history", ["x" * 1000] * 5000)
    applications.run_on(north)
    refusal = south.link("switch", "--yes", "--timeout=0", expect=1)
    check("topic 'orders' is still written" in refusal and "members of group" in refusal, refusal)
    applications.stop()
    say(south.link("switch", "--yes"))
    check_roles(south, north)

    south.run("topic", "create", "later")
    produce(south, "later", range(10))
    south.run("config", "alter", "topic", "orders", "--set=retention.ms=999999999")
    south.run("topic", "alter", "orders", "--replication-factor=2")
    south.run("user", "delete", "leaver", "--yes")
    applications.run_on(south)
    applications.stop()
    until(lambda: not logs_in(north, "leaver", "secret"), "the deletion of the user")
    check(0 < north.metric("aquifer_link_copied_bytes") < 500_000, "the history was copied again")

    writer = hold_switch(south, north, 7)
    for site in north, south:
        site.kill(0)
        site.start(0)
    writer.commit_transaction(60)
    check_roles(north, south)
    check(position(north, "pending") == 7, "the last transaction's position is", position(north, "pending"))
    check("999999999" in north.run("config", "describe", "topic", "orders"), "the config has not returned")
    (orders,) = north.json("topic", "describe", "orders")
    check(orders["replication_factor"] == 2, "the replication factor has not returned:", orders)
    check(numbers(north, "later") == list(range(10)), "the new topic has not returned")

    applications.run_on(north)
    applications.stop()
    check_once("orders", numbers(north, "orders"), applications.client.sent)
    until(lambda: batches(north, "counts", 0) == batches(south, "counts", 0), "equal transactions")
    say(south.link("verify", "--source-config", south.link_file))
    check(not any("panicked" in log.read_text() for log in ROOT.glob("*th-*.log")), "a broker has panicked")
    north.stop()
    south.stop()


def mistakes() -> None:
    primary, standby = Site("careless"), Site("waiting")
    set_up(primary, standby, "orders")

    def check_refusal(reason: str, site: Site = standby) -> None:
        check(reason in (text := site.link("switch", "--yes", expect=1)), text)
        check(primary.is_primary(), "a refused switch has changed the primary")

    until(lambda: "orders" in standby.run("topic", "list"), "the copy of the topic")
    dry_run = ["config", "alter", "topic", "orders", "--set=segment.ms=9999999", "--dry-run"]
    check("follows the source" in (text := standby.run(*dry_run, expect=1)), text)
    check_refusal("it is not a standby", primary)
    primary.link_file.unlink()
    check_refusal(str(primary.link_file))
    primary.login("link", "link-secret", primary.link_file)
    check_refusal("leads to cluster")
    standby.login("link", "link-secret", primary.link_file)
    denial = ["--deny", "--principal=User:link", "--operation=read", "--topic=orders"]
    standby.run("acl", "create", *denial)
    check_refusal("Read, to copy the records")
    standby.run("acl", "delete", *denial, "--yes")
    primary.run("topic", "delete", "orders", "--yes")
    until(lambda: "delete it here too" in standby.link("status", expect=None), standby.status)
    check_refusal("has stopped partitions")
    primary.run("topic", "undelete", "orders")
    until(
        lambda: "link resume old --topics orders" in standby.link("status", expect=None), standby.status, 30
    )
    standby.link("resume", "--topics=orders")
    standby.link("alter", "--exclude-topics=orders")
    check_refusal("no longer selected")
    standby.link("alter", "--exclude-topics=hidden")
    primary.run("topic", "create", "hidden", "newest")
    check("2 topic(s) would switch" in (text := standby.link("switch", "--dry-run")), text)
    standby.link("switch", "--yes")
    check_roles(standby, primary)
    check(not rejects_writes(primary, "hidden"), "a topic that is not selected has become read-only")
    primary.stop()
    standby.stop()


def interruptions() -> None:
    primary, standby = Site("first"), Site("second")
    set_up(primary, standby, "orders")
    produce(primary, "orders", range(30))

    say("a cancelled switch")
    writer = hold_switch(primary, standby, 1)
    check(rejects_writes(primary) and rejects_writes(standby), "a cluster accepts writes during the switch")
    check("is switching" in primary.run("topic", "delete", "orders", "--yes", expect=1), "a deletion passes")
    standby.link("switch", "--cancel")
    check_roles(primary, standby)
    writer.abort_transaction(60)
    produce(primary, "orders", range(30, 60))

    say("a switch that takes too long")
    writer = hold_switch(primary, standby, 2)
    primary.until_condition("switch-unfinished")
    text = standby.link("switch", "--yes", expect=1)
    check("was cancelled" in text and "transaction has positions" in text, text)
    check_roles(primary, standby)
    writer.abort_transaction(60)

    say("a standby that is down meanwhile")
    writer = hold_switch(primary, standby, 3)
    standby.kill(0)
    writer.commit_transaction(60)
    primary.kill(0)
    primary.start(0)
    primary.wait()
    check(rejects_writes(primary), "the primary has not waited for the result")
    standby.start(0)
    check_roles(standby, primary)
    check(position(standby, "pending") == 3, "the position is", position(standby, "pending"))

    say("the loss of the new primary")
    produce(standby, "orders", range(60, 90))
    until(lambda: records(primary, "orders") == records(standby, "orders"), "the copy")
    standby.stop()
    primary.link("failover", "--yes")
    produce(primary, "orders", range(90, 120))
    check_once("orders", numbers(primary, "orders"), 120)
    primary.stop()


def leftovers() -> None:
    """What one site has deleted or left behind does not undo the other site's changes."""
    primary, standby = Site("former"), Site("latter")
    set_up(primary, standby, "orders")
    produce(primary, "orders", range(90))

    say("a member that stays, and records that were just deleted")
    options = {"group.id": "static", "group.instance.id": "one", "enable.auto.commit": False, "log_level": 2}
    member = kafka.Consumer(
        {"bootstrap.servers": primary.bootstrap, "session.timeout.ms": 120_000, **options}
    )
    member.subscribe(["orders"])
    until(lambda: member.poll(0.1) or member.assignment(), "the assignment")
    member.commit(offsets=[kafka.TopicPartition("orders", 0, 11)], asynchronous=False)
    member.close()
    primary.run("topic", "delete-records", "orders:0", "--before-offset=5", "--execute")
    standby.link("switch", "--yes", "--force")
    check(standby.json("topic", "offsets", "orders:0")[0]["earliest"] == 5, "deleted records have returned")
    standby.run("group", "reset", "static", "--topic=orders:0", "--to-offset=20", "--execute")
    primary.link("switch", "--yes", "--force")
    check(position(primary, "static") == 20, "the position is", position(primary, "static"))

    say("a problem")
    primary.run("group", "reset", "reused", "--topic=orders", "--to-earliest", "--execute")
    until(lambda: "reused" in standby.run("group", "list"), "the copy of the group")
    primary.run("group", "delete", "reused", "--yes")
    primary.run("group", "reset", "reused", "--share", "--topic=orders", "--to-earliest", "--execute")
    until(lambda: "another kind of group" in standby.link("status", expect=None), standby.status)
    check("another kind of group" in (text := standby.link("switch", "--yes", "--timeout=0", expect=1)), text)
    standby.run("group", "delete", "reused", "--yes")
    standby.link("switch", "--yes", "--force")
    primary.stop()
    standby.stop()


def under_load() -> None:
    """Every acknowledged record survives forced switches, and a consumer of a fixed site sees each once."""
    sites = [Site("east"), Site("west")]
    set_up(sites[0], sites[1], "orders")
    acknowledged: list[int] = []
    values = iter(range(1_000_000))

    def await_writes(count: int) -> None:
        until(lambda: len(acknowledged) > count, "writes")

    def writing(site: Site) -> Loop:
        writer = producer(site, retries=0, linger_ms=0, request_timeout_ms=1000)

        def note(error: object, message: kafka.Message) -> None:
            if not error:
                acknowledged.append(int(message.value()))

        def step() -> None:
            for _ in range(20):
                writer.produce("orders", str(next(values)), on_delivery=note)
            writer.flush(30)

        return Loop(step)

    options = {"group.id": "unused", "enable.auto.commit": False, "log_level": 2}
    reader = kafka.Consumer({"bootstrap.servers": sites[0].bootstrap, **options})
    reader.assign([kafka.TopicPartition("orders", index, 0) for index in range(3)])
    received: list[int] = []
    reading = Loop(
        lambda: received.extend(int(it.value()) for it in reader.consume(500, 0.1) if not it.error())
    )
    loops = [writing(site) for site in sites]
    for _ in range(6):
        await_writes(len(acknowledged) + 500)
        began = time.monotonic()
        sites[1].link("switch", "--yes", "--force")
        say(f"the switch took {time.monotonic() - began:.1f} s")
        sites.reverse()
    for loop in loops:
        loop.stop()
    check_roles(sites[0], sites[1])
    stored = numbers(sites[0], "orders")
    missing = set(acknowledged) - set(stored)
    check(not missing and len(stored) == len(set(stored)), "records are repeated, or missing:", missing)
    until(lambda: records(sites[0], "orders") == records(sites[1], "orders"), "equal logs")
    until(lambda: len(received) >= len(stored), "the consumer")
    reading.stop()
    check(sorted(received) == sorted(stored), "the consumer has missed or repeated records")
    for site in sites:
        site.stop()


def dead_host() -> None:
    """A host that loses power is silent at first, and refuses connections later. Its partitions are idle."""
    primary, standby = Site("sick", 3, {"broker.session.timeout.ms": 5000}), Site("watching")
    set_up(primary, standby, "orders", "idle")
    produce(primary, "orders", range(30))
    standby.link("status", "--wait")
    # The partitions reach their final lanes.
    time.sleep(3)
    primary.processes[2].send_signal(signal.SIGSTOP)
    # The takeover, and the link's change of lanes.
    time.sleep(18)
    primary.kill(2)
    # The fetches that were hanging fail now.
    time.sleep(2)
    until(
        lambda: "None; this cluster is a standby" in standby.link("status", expect=None), standby.status, 40
    )
    standby.link("switch", "--yes")
    check_roles(standby, primary)
    primary.stop()
    standby.stop()


run_cases(drill, mistakes, interruptions, leftovers, under_load, dead_host)
