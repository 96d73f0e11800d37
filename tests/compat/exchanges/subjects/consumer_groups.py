"""Consumer groups with the protocol of KIP-848."""

from brokers import KAFKA_4
from clients import Consumer, Producer, commit, fetch_offsets, offsets_of
from exchange import Exchange, Topic

RELEASES = [KAFKA_4]


def share_between(a: Consumer, b: Consumer, topic: Topic, **fields: object) -> None:
    """`b` joins the stable group of `a`, which gives up half of its partitions."""
    b.join("b joins", topic, **fields)
    a.heartbeat("a must revoke")
    a.acknowledge("a has revoked")
    b.heartbeat("b gets the partitions")


def scenario_invalid_requests(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = Consumer(x, "a")
    a.join("an empty group id", topic, GroupId="")
    a.join("a blank group id", topic, GroupId="  ")
    a.join("an empty member id", topic, MemberId="")
    a.join("an empty instance id", topic, InstanceId="")
    a.join("an empty rack", topic, RackId="")
    a.join("no rebalance timeout", topic, RebalanceTimeoutMs=-1)
    a.join("null partitions", topic, TopicPartitions=None)
    a.join("owned partitions", topic, TopicPartitions=[{"TopicId": topic.id, "Partitions": [0]}])
    a.join("no subscription", SubscribedTopicNames=None)
    a.join("an unknown assignor", topic, ServerAssignor="unknown")
    a.join("an invalid regex", SubscribedTopicRegex="[")
    a.join("a regex with a backreference", SubscribedTopicRegex=r"(a)\1")
    a.heartbeat("epoch -3", MemberEpoch=-3)
    a.heartbeat("epoch -2 without an instance id", MemberEpoch=-2)
    a.heartbeat("a heartbeat to an unknown group", MemberEpoch=1)
    a.heartbeat("leaving an unknown group", MemberEpoch=-1)
    x.list_groups("no group was created")
    x.step("describe unknown groups", "ConsumerGroupDescribe", 1, GroupIds=[x.group, ""])
    x.step("describe no group", "ConsumerGroupDescribe", 1, GroupIds=[])


def scenario_one_member(x: Exchange) -> None:
    topic, other = x.create_topic("t", 2), x.create_topic("u", 3)
    a = Consumer(x, "a")
    a.join("join", topic, RackId="rack")
    a.acknowledge("acknowledge")
    a.heartbeat("an idle heartbeat")
    a.acknowledge("a full request", RebalanceTimeoutMs=60_000, SubscribedTopicNames=[topic.name])
    for version in (0, 1):
        request = {"GroupIds": [x.group], "IncludeAuthorizedOperations": True}
        x.step(f"describe {version}", "ConsumerGroupDescribe", version, **request)
    for version in (5, 6):
        x.step(f"DescribeGroups {version}", "DescribeGroups", version, Groups=[x.group])
    x.list_groups("list")
    x.list_groups("list by type and state", TypesFilter=["CONSUMER"], StatesFilter=["stable"])
    x.list_groups("list another type", TypesFilter=["classic"])
    a.heartbeat("another rack", RackId="other")
    a.heartbeat("another rebalance timeout", RebalanceTimeoutMs=50_000)
    a.heartbeat("another assignor", ServerAssignor="range")
    a.describe("describe after the changes")
    a.heartbeat("a second topic", SubscribedTopicNames=[topic.name, other.name])
    a.acknowledge("acknowledge the second topic")
    a.heartbeat("unsubscribe", SubscribedTopicNames=[])
    a.acknowledge("acknowledge the empty assignment")
    x.step("delete with a member", "DeleteGroups", 2, GroupsNames=[x.group])
    a.heartbeat("leave", MemberEpoch=-1)
    a.heartbeat("leave again", MemberEpoch=-1)
    a.describe("describe the empty group")
    x.list_groups("list the empty group")
    a.join("join the empty group", topic)
    a.heartbeat("leave the second time", MemberEpoch=-1)
    x.step("delete", "DeleteGroups", 2, GroupsNames=[x.group])
    a.describe("describe the deleted group")
    a.join("join after the deletion", topic)


def scenario_version_0(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = Consumer(x, "")
    a.version = 0
    joined = a.send(RebalanceTimeoutMs=60_000, SubscribedTopicNames=[topic.name], TopicPartitions=[])
    a.id = joined["MemberId"]
    x.aliases[a.id] = "generated" if a.id else ""
    x.note("the broker generates the member id", joined)
    a.heartbeat("an empty member id later", MemberId="")
    a.acknowledge("acknowledge")


def scenario_revocation(x: Exchange) -> None:
    topic = x.create_topic("t", 4)
    a, b = Consumer(x, "a"), Consumer(x, "b")
    a.join("a joins", topic)
    everything = a.assignment
    b.join("b joins", topic)
    a.describe("describe before a knows")
    x.list_groups("list while reconciling")
    a.heartbeat("a must revoke")
    a.heartbeat("a reports nothing")
    a.heartbeat("a still owns all", TopicPartitions=everything)
    b.heartbeat("b waits")
    a.describe("describe during the revocation")
    a.acknowledge("a has revoked")
    a.describe("describe before b knows")
    b.heartbeat("b gets the partitions")
    x.note("the assignments are disjoint and complete", sorted([*a.partitions(), *b.partitions()]))
    a.describe("describe the stable group")
    b.heartbeat("b leaves", MemberEpoch=-1)
    a.describe("describe after b left")
    a.heartbeat("a gets everything")


def scenario_fencing(x: Exchange) -> None:
    topic = x.create_topic("t", 4)
    a, b = Consumer(x, "a"), Consumer(x, "b")
    a.join("a joins", topic)
    previous, everything = a.epoch, a.assignment
    share_between(a, b, topic)
    a.heartbeat("a future epoch", MemberEpoch=a.epoch + 1)
    a.heartbeat("an ancient epoch", MemberEpoch=previous - 1, TopicPartitions=a.assignment)
    a.heartbeat("the previous epoch without partitions", MemberEpoch=previous)
    a.heartbeat(
        "the previous epoch with revoked partitions", MemberEpoch=previous, TopicPartitions=everything
    )
    a.heartbeat(
        "the previous epoch after a lost response", MemberEpoch=previous, TopicPartitions=a.assignment
    )
    a.heartbeat("an unknown member", MemberId="unknown")
    a.heartbeat("an unknown member leaves", MemberId="unknown", MemberEpoch=-1)
    a.join("a joins again with epoch 0", topic)
    a.describe("describe")


def scenario_static_members(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    a, b, c = Consumer(x, "a"), Consumer(x, "b"), Consumer(x, "c")
    a.join("a joins", topic, InstanceId="one")
    a.join("a repeats its join", topic, InstanceId="one")
    b.join("the instance id is in use", topic, InstanceId="one")
    b.heartbeat("another member uses the instance id", MemberEpoch=a.epoch, InstanceId="one")
    a.heartbeat("an unknown instance id", InstanceId="two")
    a.heartbeat("an unknown instance leaves", MemberEpoch=-2, InstanceId="two")
    b.heartbeat("another member leaves for the instance", MemberEpoch=-2, InstanceId="one")
    epoch = a.epoch
    a.heartbeat("a leaves temporarily", MemberEpoch=-2, InstanceId="one")
    a.describe("describe while a is away")
    a.heartbeat("a continues without a join", MemberEpoch=epoch, InstanceId="one")
    b.join("b replaces a", topic, InstanceId="one")
    a.heartbeat("a is fenced", MemberEpoch=epoch, InstanceId="one")
    b.describe("describe after the replacement")
    commit(x, "b commits", b.id, b.epoch, offsets_of(topic))
    b.heartbeat("b leaves permanently", MemberEpoch=-1, InstanceId="one")
    c.join("c takes the instance id", topic, InstanceId="one")
    x.step(
        "an administrator removes c", "LeaveGroup", 5, GroupId=x.group, Members=[{"GroupInstanceId": "one"}]
    )
    c.describe("describe after the removal")


def scenario_topic_changes(x: Exchange) -> None:
    a = Consumer(x, "a")
    a.join("subscribe to an absent topic", SubscribedTopicNames=[x.topic_name("t")])
    topic = x.create_topic("t", 2)
    a.heartbeat("the topic was created")
    x.add_partitions(topic, 3)
    a.acknowledge("a partition was added")
    x.delete_topic(topic)
    a.acknowledge("the topic was deleted")
    a.acknowledge("acknowledge the deletion")
    a.describe("describe")


def scenario_regex(x: Exchange) -> None:
    x.create_topic("a1", 2)
    x.create_topic("a22")
    named = x.create_topic("b")
    a = Consumer(x, "a")

    def resolved(label: str, partitions: int) -> None:
        # The broker resolves the expression in the background, so the number of epochs depends on timing.
        def poll() -> int:
            a.send(TopicPartitions=a.assignment)
            return sum(len(topic["Partitions"]) for topic in a.assignment)

        x.until(label, poll, lambda count: count == partitions)
        x.note(label, {"Assignment": a.assignment})

    regex = f"{x.name}-a."
    x.note_errors("join", a.send(RebalanceTimeoutMs=60_000, SubscribedTopicRegex=regex, TopicPartitions=[]))
    resolved("the expression matches whole names", 2)
    x.note("describe", a.description()["Members"][0]["SubscribedTopicRegex"])
    x.note_errors("an invalid change", a.send(SubscribedTopicRegex="("))
    x.note_errors("add a name", a.send(SubscribedTopicNames=[named.name]))
    resolved("names and the expression are combined", 3)
    x.note_errors("remove the expression", a.send(SubscribedTopicRegex=""))
    resolved("only the name remains", 1)
    b = Consumer(x, "b", f"{x.group}2")
    quoted = rf"(?i)\Q{x.name}-\EA\d+"
    x.note_errors(
        "RE2 syntax", b.send(RebalanceTimeoutMs=60_000, SubscribedTopicRegex=quoted, TopicPartitions=[])
    )
    a = b
    resolved("quotation and flags", 3)


def scenario_range_assignor(x: Exchange) -> None:
    topics = [x.create_topic("t", 4), x.create_topic("u", 4)]
    a, b = Consumer(x, "a"), Consumer(x, "b")
    a.join("a joins", *topics, ServerAssignor="range")
    b.join("b joins", *topics, ServerAssignor="range")
    a.heartbeat("a must revoke")
    a.acknowledge("a has revoked")
    b.heartbeat("b gets the partitions")
    x.note("both topics are split alike", [len(a.partitions()), len(b.partitions())])
    a.describe("describe")


def scenario_maximum_size(x: Exchange) -> None:
    for name in "abcde":
        Consumer(x, name).join(f"{name} joins", x.absent_topic())
    Consumer(x, "a").join("a member of the full group joins again", x.absent_topic())


def scenario_session_timeout(x: Exchange) -> None:
    x.configure_group({"consumer.session.timeout.ms": 1_500, "consumer.heartbeat.interval.ms": 500})
    a = Consumer(x, "a")
    a.join("join", x.create_topic("t"))
    a.await_group_size(0)
    a.heartbeat("the member has expired")
    a.describe("describe")


def scenario_rebalance_timeout(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    a, b = Consumer(x, "a"), Consumer(x, "b")
    a.join("a joins", topic, RebalanceTimeoutMs=500)
    b.join("b joins", topic)
    a.heartbeat("a must revoke")
    b.await_group_size(1)
    a.acknowledge("a is too late")
    b.heartbeat("b gets everything")


def scenario_offsets(x: Exchange) -> None:
    topic, other = x.create_topic("t", 2), x.create_topic("u")
    a, b = Consumer(x, "a"), Consumer(x, "b")
    first = offsets_of(topic)
    for version in (8, 9):
        commit(x, f"commit {version} to an unknown group", "a", 1, first, version)
    commit(x, "commit without a member", "", -1, offsets_of(other))
    a.join("a joins the group of plain offsets", topic)
    old = a.epoch
    commit(x, "commit", a.id, a.epoch, first)
    commit(x, "commit by topic id", a.id, a.epoch, offsets_of(topic, 1), 10)
    commit(x, "commit 8", a.id, a.epoch, first, 8)
    commit(x, "a future epoch", a.id, a.epoch + 1, first)
    commit(x, "an epoch before the assignment", a.id, a.epoch - 1, first)
    commit(x, "an unknown member", "unknown", a.epoch, first)
    commit(x, "no member while the group has one", "", -1, first)
    commit(x, "an unassigned topic", a.id, a.epoch, offsets_of(other))
    b.join("b joins", topic)
    a.heartbeat("a must revoke")
    kept = min(a.partitions())
    commit(x, "a partition that is being revoked", a.id, a.epoch, offsets_of(topic, 1 - kept))
    a.acknowledge("a has revoked")
    commit(x, "an old epoch for a kept partition", a.id, old, offsets_of(topic, kept))
    commit(x, "an old epoch for a revoked partition", a.id, old, offsets_of(topic, 1 - kept))
    commit(x, "an old epoch for an unassigned topic", a.id, old, offsets_of(other))
    fetch_offsets(x, "fetch", MemberId=a.id, MemberEpoch=a.epoch)
    fetch_offsets(x, "fetch by topic id", version=10, MemberId=a.id, MemberEpoch=a.epoch)
    fetch_offsets(x, "fetch without a member")
    fetch_offsets(x, "fetch with an old epoch", MemberId=a.id, MemberEpoch=old)
    fetch_offsets(x, "fetch with a future epoch", MemberId=a.id, MemberEpoch=a.epoch + 1)
    fetch_offsets(x, "fetch as an unknown member", MemberId="unknown", MemberEpoch=a.epoch)
    deleted = [{"Name": each.name, "Partitions": [{"PartitionIndex": 0}]} for each in (topic, other)]
    x.step("delete offsets", "OffsetDelete", 0, GroupId=x.group, Topics=deleted)
    a.heartbeat("a leaves", MemberEpoch=-1)
    b.heartbeat("b leaves", MemberEpoch=-1)
    commit(x, "no member in the empty group", "", -1, offsets_of(topic, offset=9))
    fetch_offsets(x, "fetch from the empty group")


def scenario_transactional_offsets(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    a, b = Consumer(x, "a"), Consumer(x, "b")
    a.join("a joins", topic)
    old = a.epoch
    share_between(a, b, topic)
    kept = min(a.partitions())
    producer = Producer(x)
    producer.add_group(x.group)
    for version in (3, 5, 6):
        for label, member, epoch, partition in [
            ("the current epoch", a.id, a.epoch, 0),
            ("a future epoch", a.id, a.epoch + 1, 0),
            ("an old epoch for a kept partition", a.id, old, kept),
            ("an old epoch for a revoked partition", a.id, old, 1 - kept),
            ("an unknown member", "unknown", a.epoch, 0),
            ("no member", "", -1, 1),
        ]:
            offsets = offsets_of(topic, partition)
            response = producer.commit_offsets(
                version, offsets, MemberId=member, GenerationIdOrMemberEpoch=epoch
            )
            x.note_errors(f"version {version}, {label}", response)
    wanted = [{"Name": topic.name, "PartitionIndexes": [0, 1]}]
    fetch_offsets(x, "fetch pending offsets", Topics=wanted)
    fetch_offsets(x, "fetch stable offsets", stable=True, Topics=wanted)
    producer.end(committed=True)
    fetch_offsets(x, "fetch after the commit", stable=True, Topics=wanted)
