"""After a topic has moved, the source governs neither its ACLs nor its groups."""

import threading
from typing import Any

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient

from clusters import AQUIFER, ROOT, Aquifer, Cluster, Kafka, aquifer, check, run_cases, spawn, until
from logs import produce, producer, send

source, local = Kafka("4.4"), Aquifer()


class Member:
    """A consumer in a thread. Without a position, it starts at the end."""

    def __init__(self, cluster: Cluster, group: str, *topics: str) -> None:
        options: dict[str, Any] = {"topic.metadata.refresh.interval.ms": 100, "auto.commit.interval.ms": 100}
        self.consumer = Consumer(options | {"bootstrap.servers": cluster.bootstrap, "group.id": group})
        self.consumer.subscribe(list(topics))
        self.count, self.runs = 0, True
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def run(self) -> None:
        while self.runs:
            self.count += sum(not it.error() for it in self.consumer.consume(100, 0.1))
        self.consumer.close()

    def receives(self, count: int) -> "Member":
        until(lambda: self.count == count, lambda: f"{count} records instead of {self.count}", 45)
        return self

    def stop(self) -> None:
        self.runs = False
        self.thread.join()


def position(cluster: Cluster, group: str, topic: str) -> int:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 2})
    request = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0)])
    return int(admin.list_consumer_group_offsets([request])[group].result().topic_partitions[0].offset)


def reset(cluster: Cluster, group: str, topic: str, offset: int) -> None:
    cluster.run("group", "reset", group, "--topic", topic, "--to-offset", offset, "--execute")


def create(group: str, *topics: str) -> None:
    """Creates topics of 100 records, of which the group has read 40."""
    for topic in topics:
        source.run("topic", "create", topic)
        produce(source, topic, range(100))
        reset(source, group, topic, 40)


def follow(topics: str) -> None:
    local.link("delete", "--force", "--yes", expect=None)
    local.link("create", "--topics", topics, expect=None)


def promote(topics: str, *words: str) -> None:
    local.link("status", "--wait")
    local.link("promote", "--topics", topics, "--quiet-for", "0s", "--yes", *words)


def reaches(group: str, state: str) -> None:
    until(lambda: local.group_state(group) == state, lambda: local.link("status", expect=None), 45)


def acls() -> None:
    def topics_of(user: str) -> list[str]:
        return [it for it in local.run("acl", "list", "--principal", user).split() if it.startswith("app-")]

    create("app", "app-first", "app-second")
    leaver = ["--principal", "User:leaver", "--operation", "read", "--topic", "app-", "--prefixed"]
    source.run("acl", "create", *leaver)
    # A rehearsal has left this fence.
    source.run("acl", "create", "--deny", "--principal=User:*", "--operation=write", "--topic=app-second")
    follow("app-first")
    until(lambda: "app-second" in topics_of("User:*"), "the fence of a topic without a copy")
    promote("app-first")
    source.run("acl", "create", "--principal=User:joiner", "--operation=read", "--topic=app-", "--prefixed")
    follow("app-second")
    until(lambda: topics_of("User:joiner") == ["app-second"], "the split pattern")
    produce(local, "app-first", [0])
    source.run("acl", "delete", *leaver, "--yes")
    until(lambda: topics_of("User:leaver") == ["app-first"], "the revocation")
    promote("app-second")
    until(lambda: not send(producer(local), "app-second", [0]), "the removal of the fence")
    notices = ["allow User:leaver read on topic app-first", "deny User:* write on topic app-second"]
    until(lambda: all(it in local.link("status") for it in notices), lambda: local.link("status"))


def later_topic() -> None:
    create("readers", "early", "late")
    follow("early")
    member = Member(local, "readers", "early", "late").receives(60)
    local.link("alter", "--topics", "early,late")
    member.receives(120).stop()
    until(lambda: position(source, "readers", "late") == 100, "the position on the source")


def later_topic_of_share_group() -> None:
    def work(topic: str) -> None:
        spawn(topic, [AQUIFER, "consume", topic, "--share-group", "workers", "-b", local.bootstrap])
        output = ROOT / f"{topic}.log"
        until(lambda: sum(map(str.isdigit, output.read_text().splitlines())) == 60, output.read_text, 45)

    create("unused", "jobs", "tasks")
    topics = ["--topic=jobs", "--topic=tasks"]
    source.run("group", "reset", "workers", "--share", *topics, "--to-offset", 40, "--execute")
    follow("jobs")
    work("jobs")
    local.link("alter", "--topics", "jobs,tasks")
    local.link("status", "--wait")
    work("tasks")


def reset_on_source() -> None:
    def consume(count: int) -> None:
        Member(local, "returned", "events").receives(count).stop()
        # The member may have come and gone between two rounds, which the state does not show.
        until(lambda: position(source, "returned", "events") == 100, "the position on the source")
        reaches("returned", "moved-idle")

    create("returned", "events")
    follow("events")
    consume(60)
    reset(source, "returned", "events", 10)
    reaches("returned", "idle")
    check(position(source, "returned", "events") == 10, "the reset was undone")
    promote("events", "--keep-source-current")
    consume(90)
    for offset in (20, 30):
        reset(source, "returned", "events", offset)
        consume(100 - offset)
    produce(local, "events", range(5))
    member = Member(source, "returned", "events").receives(5)
    reaches("returned", "on-source")
    member.stop()


def rehearsed_group() -> None:
    create("pilot", "flights")
    follow("flights")
    local.link("status", "--wait")
    local.link("delete", "--force", "--yes")
    local.run("topic", "create", "trial")
    produce(local, "trial", range(5))
    reset(local, "pilot", "trial", 0)
    Member(local, "pilot", "trial").receives(5).stop()
    local.run("topic", "delete", "flights", "--yes")
    member = Member(source, "pilot", "flights").receives(60)
    follow("flights")
    reaches("pilot", "on-source")
    member.stop()


def group_configs() -> None:
    def configure(value: str) -> None:
        for group in ("gone", "staying"):
            source.run("config", "alter", "group", group, "--set", f"consumer.session.timeout.ms={value}")
        until(lambda: value in local.run("config", "describe", "group", "staying"), "the config", 45)

    create("gone", "sales")
    create("staying", "stock")
    follow("sales,stock")
    configure("50000")
    Member(local, "gone", "sales").receives(60).stop()
    promote("sales")
    configure("55000")
    until(lambda: "groups are not applied: gone" in local.link("status"), lambda: local.link("status"))
    check("50000" in local.run("config", "describe", "group", "gone"), "the moved group has lost its config")


def forgotten_member() -> None:
    def restart() -> None:
        reaches("shop", "on-both")
        check("Finish" not in local.link("status", expect=3), "the status advises finishing")
        check(position(local, "shop", "orders") == 70, "the position has come from the source")
        Member(local, "shop", "orders").receives(30).stop()
        reset(local, "shop", "orders", 70)

    create("shop", "orders", "billing", "refunds")
    follow("orders,billing")
    promote("orders")
    reset(source, "shop", "orders", 50)
    Member(local, "shop", "orders").receives(50).stop()
    reset(local, "shop", "orders", 70)
    forgotten = Member(source, "shop", "orders").receives(50)
    restart()
    check(
        "group shop" in local.link("detach", "--topics", "billing", "--force", "--yes"), "no group is named"
    )
    restart()
    follow("refunds")
    restart()
    forgotten.stop()
    reaches("shop", "moved-idle")


def late_group_of_diverged_source() -> None:
    create("sleeper", "mail")
    follow("mail")
    promote("mail")
    aquifer("produce", "mail", "--command-config", ROOT / "links/old.properties", text="only there\n")
    reset(source, "sleeper", "mail", 101)
    produce(local, "mail", range(5))
    Member(local, "sleeper", "mail").receives(5).stop()


def restart_without_source() -> None:
    """Comes last, because it stops the source."""
    create("steady", "busy")
    source.run("topic", "create", "empty")
    follow("busy,empty")
    Member(local, "steady", "busy", "empty").receives(60).stop()
    reset(local, "steady", "busy", 90)
    # The next round of the link records that the first copy is complete.
    for topic in "next", "after-next":
        source.run("topic", "create", topic)
        local.link("alter", "--topics", topic)
        until(lambda: topic in local.run("topic", "list"), topic)  # noqa: B023
    source.kill(0)
    local.kill(0)
    local.start(0)
    Member(local, "steady", "busy", "empty").receives(10).stop()


source.wait()
local.wait()
source.prepare_as_source()
run_cases(
    acls,
    later_topic,
    reset_on_source,
    rehearsed_group,
    group_configs,
    forgotten_member,
    later_topic_of_share_group,
    late_group_of_diverged_source,
    restart_without_source,
)
