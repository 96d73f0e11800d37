"""Permissions on the topics that a group uses. The table of the rights test has one request for each API."""

from brokers import KAFKA_4
from clients import Consumer, ShareMember, StreamsMember
from exchange import TOPIC_RESOURCE, Exchange

RELEASES = [KAFKA_4]

ACL_GROUP = 3
READ, CREATE, DESCRIBE = 3, 5, 8
ALLOW = 3


def allow(x: Exchange, user: str, *grants: tuple[int, int, str]) -> None:
    """Grants operations on resources, and continues the scenario as this user."""
    x.connection = x.connect()
    for operation, kind, name in grants:
        common = {"Operation": operation, "PermissionType": ALLOW}
        acl = {"ResourceType": kind, "ResourceName": name, "Principal": f"User:{user}", "Host": "*"}
        x.require("CreateAcls", 3, Creations=[acl | common])
    x.settle()
    x.log_in(user)


def scenario_consumer_group(x: Exchange) -> None:
    visible, hidden = x.create_topic("visible"), x.create_topic("hidden", 2)
    allow(x, "consumer", (READ, ACL_GROUP, x.group), (DESCRIBE, TOPIC_RESOURCE, visible.name))
    a = Consumer(x, "a")
    a.join("subscribe to a hidden topic", visible, hidden)
    a.send(RebalanceTimeoutMs=60_000, SubscribedTopicRegex=f"{x.name}-.*", TopicPartitions=[])
    x.until("the expression is resolved", a.send, lambda _: a.assignment)
    x.note("an expression skips hidden topics", {"Assignment": a.assignment})
    x.note_errors("describe", a.description())
    user = x.connection
    x.log_in("admin")
    Consumer(x, "b").send(RebalanceTimeoutMs=60_000, SubscribedTopicNames=[hidden.name], TopicPartitions=[])
    x.connection = user
    a.describe("describe a group that uses a hidden topic")


def scenario_share_group(x: Exchange) -> None:
    visible, hidden = x.create_topic("visible"), x.create_topic("hidden")
    owner = ShareMember(x, "owner")
    owner.send(SubscribedTopicNames=[visible.name, hidden.name])
    owner.await_partitions(2)
    allow(x, "share", (READ, ACL_GROUP, x.group), (DESCRIBE, TOPIC_RESOURCE, visible.name))
    ShareMember(x, "a").join("subscribe to a hidden topic", visible, hidden)
    owner.describe("describe a group that uses a hidden topic")
    x.step("describe all offsets", "DescribeShareGroupOffsets", 1, Groups=[{"GroupId": x.group}])
    topics = [{"TopicName": topic.name, "Partitions": [0]} for topic in (visible, hidden)]
    x.step(
        "describe named offsets",
        "DescribeShareGroupOffsets",
        1,
        Groups=[{"GroupId": x.group, "Topics": topics}],
    )


def scenario_streams_group(x: Exchange) -> None:
    source, changelog = x.create_topic("source"), x.topic_name("changelog")
    topology = {
        "SubtopologyId": "0",
        "SourceTopics": [source.name],
        "StateChangelogTopics": [{"Name": changelog}],
    }
    allow(x, "streams", (READ, ACL_GROUP, x.group), (DESCRIBE, TOPIC_RESOURCE, source.name))
    a = StreamsMember(x, "a")
    a.join("the changelog is hidden", topology)
    allow(x, "streams", (DESCRIBE, TOPIC_RESOURCE, changelog))
    a.join("the changelog may not be created", topology)
    x.settle()
    x.note_errors("the changelog is absent", x.metadata(changelog))
    allow(x, "streams", (CREATE, TOPIC_RESOURCE, changelog))
    x.until("the changelog is created", a.send, lambda _: a.assignment)
    x.note("the changelog was created", {"ActiveTasks": a.assignment})
    allow(x, "observer", (DESCRIBE, ACL_GROUP, x.group), (DESCRIBE, TOPIC_RESOURCE, source.name))
    a.describe("describe a group that uses a hidden topic")
