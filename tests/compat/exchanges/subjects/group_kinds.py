"""Migration between classic and consumer groups, and requests for a group of another kind."""

from brokers import KAFKA_4
from clients import ClassicMember, Consumer, ShareMember, StreamsMember, commit, fetch_offsets, offsets_of
from exchange import Exchange, Topic

RELEASES = [KAFKA_4]


def describe_classic(x: Exchange, label: str) -> None:
    group = x.call("DescribeGroups", 6, Groups=[x.group])["Groups"][0]
    for member in group["Members"]:
        # These bytes contain the partitions that the assignor chose.
        member["MemberMetadata"] = bool(member["MemberMetadata"])
        member["MemberAssignment"] = bool(member["MemberAssignment"])
    x.note(label, group)


def scenario_upgrade_and_downgrade(x: Exchange) -> None:
    topic = x.create_topic("t", 4)
    old, new = ClassicMember(x, "old", topic), Consumer(x, "new")
    old.join("old joins")
    old.sync("old syncs", assign=range(4))
    commit(x, "old commits", old.id, old.generation, offsets_of(topic), 8)
    new.describe("describe the classic group as a consumer group")
    new.heartbeat("a heartbeat without a join", MemberEpoch=1)
    new.join("new joins and converts the group", topic)
    x.list_groups("list the converted group")
    new.describe("describe the converted group")
    old.heartbeat("old must join again")
    old.heartbeat("old has a wrong generation", GenerationId=9)
    old.heartbeat("an unknown classic member", MemberId="unknown")
    old.heartbeat("a classic heartbeat of new", MemberId=new.id, GenerationId=new.epoch)
    commit(x, "old commits in the converted group", old.id, old.generation, offsets_of(topic), 8)
    commit(x, "old commits with a wrong generation", old.id, 9, offsets_of(topic), 8)
    old.join("old joins with all its partitions")
    old.sync("old learns what to revoke")
    old.heartbeat("old must join after revoking")
    new.heartbeat("new waits")
    old.join("old joins after revoking")
    old.sync("a sync with a wrong generation", GenerationId=9)
    old.sync("a sync with another protocol", ProtocolName="other")
    old.sync("old syncs after revoking")
    old.heartbeat("old is stable")
    new.heartbeat("new gets the partitions")
    x.note("the assignments are disjoint and complete", sorted([*old.owned, *new.partitions()]))
    new.describe("describe the mixed group")
    new.heartbeat("new leaves and converts the group back", MemberEpoch=-1)
    x.list_groups("list the classic group")
    describe_classic(x, "describe the classic group")
    old.heartbeat("old must join the classic group")
    old.join("old joins the classic group")
    old.sync("old syncs in the classic group", assign=range(4))
    fetch_offsets(x, "the offsets remain")


def scenario_classic_member_in_consumer_group(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    old, new = ClassicMember(x, "old", topic), Consumer(x, "new")
    new.join("new joins", topic)
    ClassicMember(x, "connect", topic, "connect").join("another protocol type")
    old.join("old joins")
    old.sync("old gets nothing yet")
    ClassicMember(x, "other", topic).join("no common protocol", protocol="other")
    old.heartbeat("old waits")
    new.heartbeat("new must revoke")
    new.acknowledge("new has revoked")
    old.heartbeat("old must join for the partition")
    old.join("old joins again")
    old.sync("old gets the partition")
    old.leave("old leaves")
    old.leave("old leaves again")
    new.heartbeat("new gets everything")
    x.step("an administrator removes new", "LeaveGroup", 5, GroupId=x.group, Members=[{"MemberId": new.id}])
    x.list_groups("list the empty group")
    successor = ClassicMember(x, "successor", topic)
    successor.join("a classic member joins the empty group")
    x.list_groups("list the replaced group")


def scenario_upgrade_with_user_data(x: Exchange) -> None:
    topic = x.create_topic("t")
    old = ClassicMember(x, "old", topic)
    old.join("old joins")
    old.sync("old syncs", assign=[0], user_data=b"state")
    Consumer(x, "new").join("new cannot convert the group", topic)
    old.heartbeat("old is unaffected")
    old.leave("old leaves")
    Consumer(x, "new").join("new joins the empty group", topic)


def scenario_upgrade_of_another_protocol_type(x: Exchange) -> None:
    topic = x.create_topic("t")
    old = ClassicMember(x, "old", topic, "connect")
    old.join("old joins")
    old.sync("old syncs", assign=[0])
    Consumer(x, "new").join("new cannot convert the group", topic)


def use_as_other_kinds(x: Exchange, kind: str, topic: Topic, when: str) -> None:
    if kind != "Share":
        ShareMember(x, "share").join(f"a share member joins {when}", topic)
        ShareMember(x, "share").describe(f"describe as a share group {when}")
        request = {"GroupId": x.group, "Topics": [{"TopicName": topic.name}]}
        x.step(f"delete share offsets {when}", "DeleteShareGroupOffsets", 0, **request)
        request["Topics"] = [{"TopicName": topic.name, "Partitions": [{"StartOffset": 0}]}]
        x.step(f"alter share offsets {when}", "AlterShareGroupOffsets", 0, **request)
    if kind != "Streams":
        StreamsMember(x, "streams").describe(f"describe as a streams group {when}")
        subtopology = {"SubtopologyId": "0", "SourceTopics": [topic.name]}
        StreamsMember(x, "streams").join(f"a streams member joins {when}", subtopology)
    if kind in ("Share", "Streams"):
        Consumer(x, "consumer").describe(f"describe as a consumer group {when}")
        Consumer(x, "consumer").join(f"a consumer joins {when}", topic)
        describe_classic(x, f"describe as a classic group {when}")
        classic = ClassicMember(x, "classic", topic)
        classic.heartbeat(f"a classic heartbeat {when}", MemberId="a")
        classic.sync(f"a classic sync {when}", MemberId="a")
        classic.join(f"a classic member joins {when}")
    x.list_groups(f"list {when}")


def scenario_classic_group(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = ClassicMember(x, "a", topic)
    a.join("join")
    a.sync("sync", assign=[0])
    use_as_other_kinds(x, "Classic", topic, "with a member")
    a.leave("leave")
    use_as_other_kinds(x, "Classic", topic, "when empty")


def scenario_consumer_group(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = Consumer(x, "a")
    a.join("join", topic)
    use_as_other_kinds(x, a.kind, topic, "with a member")
    a.heartbeat("leave", MemberEpoch=-1)
    use_as_other_kinds(x, a.kind, topic, "when empty")


def scenario_share_group(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = ShareMember(x, "a")
    a.join("join", x.absent_topic())
    use_as_other_kinds(x, a.kind, topic, "with a member")
    commit(x, "commit", a.id, a.epoch, offsets_of(topic))
    fetch_offsets(x, "fetch offsets")
    deleted = [{"Name": topic.name, "Partitions": [{"PartitionIndex": 0}]}]
    x.step("delete offsets", "OffsetDelete", 0, GroupId=x.group, Topics=deleted)
    x.step("LeaveGroup", "LeaveGroup", 5, GroupId=x.group, Members=[{"MemberId": a.id}])
    a.heartbeat("leave", MemberEpoch=-1)
    commit(x, "commit without a member", "", -1, offsets_of(topic))
    use_as_other_kinds(x, a.kind, topic, "when empty")


def scenario_streams_group(x: Exchange) -> None:
    topic = x.create_topic("t")
    a = StreamsMember(x, "a")
    a.join("join", {"SubtopologyId": "0", "SourceTopics": [topic.name]})
    use_as_other_kinds(x, a.kind, topic, "with a member")
    a.heartbeat("leave", MemberEpoch=-1)
    use_as_other_kinds(x, a.kind, topic, "when empty")
