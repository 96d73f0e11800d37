"""The members of share groups, and the administration of their offsets."""

from brokers import KAFKA_4
from clients import ShareMember
from codec import Message
from exchange import Exchange, Topic
from formats import Record, batch

RELEASES = [KAFKA_4]


def describe_offsets(x: Exchange, label: str, topics: list[Message] | None = None, version: int = 1) -> None:
    x.step(label, "DescribeShareGroupOffsets", version, Groups=[{"GroupId": x.group, "Topics": topics}])


def alter_offset(
    x: Exchange, label: str, topic: Topic, offset: int, partition: int = 0, **fields: object
) -> None:
    topics = [{"TopicName": topic.name, "Partitions": [{"PartitionIndex": partition, "StartOffset": offset}]}]
    x.step(label, "AlterShareGroupOffsets", 0, **({"GroupId": x.group, "Topics": topics} | fields))


def delete_offsets(x: Exchange, label: str, *topics: Topic, **fields: object) -> None:
    request = {"GroupId": x.group, "Topics": [{"TopicName": topic.name} for topic in topics]}
    x.step(label, "DeleteShareGroupOffsets", 0, **(request | fields))


def scenario_invalid_requests(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = ShareMember(x, "a")
    a.join("an empty group id", topic, GroupId="")
    a.join("an empty member id", topic, MemberId="")
    a.join("a long member id", topic, MemberId="m" * 37)
    a.join("an empty rack", topic, RackId="")
    a.join("a null subscription", SubscribedTopicNames=None)
    a.join("an empty subscription")
    a.heartbeat("epoch -2", MemberEpoch=-2)
    a.heartbeat("a heartbeat to an unknown group", MemberEpoch=1)
    a.heartbeat("leaving an unknown group", MemberEpoch=-1)
    x.list_groups("no group was created")
    x.step("describe unknown groups", "ShareGroupDescribe", 1, GroupIds=[x.group, ""])


def scenario_members(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    a, b, c, d = (ShareMember(x, name) for name in "abcd")
    a.join("a joins", topic, RackId="rack")
    x.note("a gets the initialized partitions", a.await_partitions(2))
    a.heartbeat("an idle heartbeat")
    a.heartbeat("a full request", SubscribedTopicNames=[topic.name])
    x.step("describe", "ShareGroupDescribe", 1, GroupIds=[x.group], IncludeAuthorizedOperations=True)
    x.list_groups("list", TypesFilter=["share"])
    previous = a.epoch
    b.join("b joins and does not wait for a", topic)
    a.heartbeat("a loses a partition")
    x.note("the assignments are disjoint and complete", sorted([*a.partitions(), *b.partitions()]))
    a.heartbeat("the previous epoch", MemberEpoch=previous)
    a.heartbeat("an ancient epoch", MemberEpoch=previous - 1)
    a.heartbeat("a future epoch", MemberEpoch=a.epoch + 1)
    a.heartbeat("an unknown member", MemberId="unknown")
    a.heartbeat("an unknown member leaves", MemberId="unknown", MemberEpoch=-1)
    a.join("a joins again with epoch 0", topic)
    c.join("c shares a partition", topic)
    d.join("d shares a partition", topic)
    ShareMember(x, "e").join("the group is full", topic)
    x.step("delete with members", "DeleteGroups", 2, GroupsNames=[x.group])
    for member in (b, c, d):
        member.heartbeat(f"{member.id} leaves", MemberEpoch=-1)
    a.describe("describe before a knows")
    a.heartbeat("a gets everything")
    a.heartbeat("a leaves", MemberEpoch=-1)
    a.describe("describe the empty group")
    x.list_groups("list the empty group")
    x.step("delete", "DeleteGroups", 2, GroupsNames=[x.group])
    a.describe("describe the deleted group")


def scenario_topic_changes(x: Exchange) -> None:
    a = ShareMember(x, "a")
    a.join("subscribe to an absent topic", SubscribedTopicNames=[x.topic_name("t")])
    topic = x.create_topic("t")
    x.note("the topic was created", {"Assignment": a.await_partitions(1)["Assignment"]})
    x.add_partitions(topic, 3)
    x.note("partitions were added", {"Assignment": a.await_partitions(3)["Assignment"]})
    x.delete_topic(topic)
    x.note("the topic was deleted", {"Assignment": a.await_partitions(0)["Assignment"]})
    describe_offsets(x, "the offsets are gone")


def scenario_session_timeout(x: Exchange) -> None:
    x.configure_group({"share.session.timeout.ms": 1_500, "share.heartbeat.interval.ms": 500})
    a = ShareMember(x, "a")
    a.join("join", x.absent_topic())
    a.await_group_size(0)
    a.heartbeat("the member has expired")
    a.describe("describe")


def scenario_offsets(x: Exchange) -> None:
    topic, other, absent = x.create_topic("t", 2), x.create_topic("u"), x.absent_topic()
    x.produce(topic, batch([Record(b"v")] * 10))
    named = [{"TopicName": topic.name, "Partitions": [0, 1]}]
    describe_offsets(x, "describe all of an unknown group")
    describe_offsets(x, "describe a topic of an unknown group", named)
    delete_offsets(x, "delete from an unknown group", topic)
    a = ShareMember(x, "a")
    a.join("join", topic)
    a.await_partitions(2)
    describe_offsets(x, "describe before the first fetch")
    alter_offset(x, "alter with a member", topic, 3)
    delete_offsets(x, "delete with a member", topic)
    a.send(MemberEpoch=-1)
    alter_offset(x, "alter", topic, 3)
    for version in (0, 1):
        describe_offsets(x, f"describe {version}", named, version)
    describe_offsets(x, "describe no topic", [])
    describe_offsets(x, "describe an absent topic", [{"TopicName": absent.name, "Partitions": [0]}])
    describe_offsets(x, "describe an absent partition", [{"TopicName": topic.name, "Partitions": [7]}])
    describe_offsets(x, "describe an unused topic", [{"TopicName": other.name, "Partitions": [0]}])
    x.step("describe an empty group id", "DescribeShareGroupOffsets", 1, Groups=[{"GroupId": ""}])
    alter_offset(x, "alter an absent topic", absent, 3)
    alter_offset(x, "alter an absent partition", topic, 3, partition=7)
    alter_offset(x, "alter an empty group id", topic, 3, GroupId="")
    alter_offset(x, "alter no topic", topic, 3, Topics=[])
    delete_offsets(x, "delete an unused topic", other)
    delete_offsets(x, "delete an absent topic", absent)
    delete_offsets(x, "delete an empty group id", topic, GroupId="")
    delete_offsets(x, "delete no topic")
    alter_offset(x, "alter an unused topic", other, 0)
    alter_offset(x, "alter beyond the end", topic, 50)
    describe_offsets(x, "describe all")
    delete_offsets(x, "delete", topic)
    describe_offsets(x, "describe all after the deletion")
    describe_offsets(x, "describe the deleted topic", named)
    x.step("delete the group", "DeleteGroups", 2, GroupsNames=[x.group])
    describe_offsets(x, "describe the deleted group", [{"TopicName": other.name, "Partitions": [0]}])


def scenario_alter_creates_the_group(x: Exchange) -> None:
    alter_offset(x, "alter", x.create_topic("t"), 0)
    x.list_groups("list")
    describe_offsets(x, "describe")
