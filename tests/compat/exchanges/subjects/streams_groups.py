"""Streams groups with the protocol of KIP-1071."""

from brokers import KAFKA_4
from clients import Producer, StreamsMember, commit, fetch_offsets, offsets_of
from codec import Message
from exchange import TOPIC_RESOURCE, Exchange, Topic

RELEASES = [KAFKA_4]

DYNAMIC_TOPIC_CONFIG = 1


def subtopology(name: str, *sources: Topic, **fields: object) -> Message:
    return {"SubtopologyId": name, "SourceTopics": [topic.name for topic in sources]} | fields


def stateful(x: Exchange, source: Topic) -> Message:
    """A subtopology whose changelog topic already exists."""
    changelog = x.create_topic("changelog", len(x.metadata(source.name)["Partitions"]))
    return subtopology("0", source, StateChangelogTopics=[{"Name": changelog.name}])


def scenario_invalid_requests(x: Exchange) -> None:
    topic = x.create_topic("t")
    simple = subtopology("0", topic)
    tasks = [{"SubtopologyId": "0", "Partitions": [0]}]
    a = StreamsMember(x, "a")
    a.join("an empty group id", simple, GroupId="")
    a.join("an empty member id", simple, MemberId="")
    a.join("an empty instance id", simple, InstanceId="")
    a.join("an empty rack", simple, RackId="")
    a.join("no rebalance timeout", simple, RebalanceTimeoutMs=-1)
    a.join("no topology", Topology=None)
    for role in a.ROLES:
        a.join(f"null {role}", simple, **{role: None})
        a.join(f"owned {role}", simple, **{role: tasks})
    a.join("a source regex", subtopology("0", SourceTopicRegex=["t.*"]))
    a.join("an internal topic of Kafka", subtopology("0", SourceTopics=["__consumer_offsets"]))
    a.join("an invalid topic name", subtopology("0", SourceTopics=["a b"]))
    sized = [{"Name": x.topic_name("changelog"), "Partitions": 2}]
    a.join("a changelog with a partition count", subtopology("0", topic, StateChangelogTopics=sized))
    a.heartbeat("epoch -3", MemberEpoch=-3)
    a.heartbeat("epoch -2 without an instance id", MemberEpoch=-2)
    a.heartbeat("a heartbeat to an unknown group", MemberEpoch=1)
    a.heartbeat("leaving an unknown group", MemberEpoch=-1)
    x.list_groups("no group was created")
    x.step("describe unknown groups", "StreamsGroupDescribe", 1, GroupIds=[x.group, ""])
    a.join("a valid join", simple)
    a.heartbeat("a topology after the join", Topology={"Subtopologies": [simple]})
    a.heartbeat("only some task lists", ActiveTasks=tasks)
    a.acknowledge("an unknown subtopology", ActiveTasks=[{"SubtopologyId": "9", "Partitions": [0]}])
    a.acknowledge("an unknown task", ActiveTasks=[{"SubtopologyId": "0", "Partitions": [9]}])


def scenario_one_member(x: Exchange) -> None:
    topic = x.create_topic("t", 2)
    a = StreamsMember(x, "a")
    a.join("join", subtopology("0", topic), RackId="rack", ClientTags=[{"Key": "zone", "Value": "one"}])
    a.acknowledge("acknowledge")
    a.heartbeat("an idle heartbeat")
    offsets = [{"SubtopologyId": "0", "Partition": 1, "Offset": 5}]
    a.heartbeat("task offsets", TaskOffsets=offsets, TaskEndOffsets=offsets)
    request = {"GroupIds": [x.group], "IncludeAuthorizedOperations": True}
    for version in (0, 1):
        x.step(f"describe {version}", "StreamsGroupDescribe", version, **request)
    x.step(
        "describe the topology",
        "StreamsGroupDescribe",
        1,
        GroupIds=[x.group],
        IncludeTopologyDescription=True,
    )
    x.step(
        "update the description", "StreamsGroupTopologyDescriptionUpdate", 0, GroupId=x.group, MemberId=a.id
    )
    x.list_groups("list", TypesFilter=["streams"])
    a.version = 0
    a.heartbeat("version 0")
    a.version = 1
    a.heartbeat("another process id", ProcessId="other")
    x.add_partitions(topic, 3)
    a.acknowledge("a partition was added")
    x.step("delete with a member", "DeleteGroups", 3, GroupsNames=[x.group])
    a.heartbeat("leave", MemberEpoch=-1)
    a.heartbeat("leave again", MemberEpoch=-1)
    a.describe("describe the empty group")
    x.step("delete", "DeleteGroups", 3, GroupsNames=[x.group])
    a.describe("describe the deleted group")


def scenario_revocation_and_fencing(x: Exchange) -> None:
    topic = x.create_topic("t", 4)
    simple = subtopology("0", topic)
    a, b = StreamsMember(x, "a"), StreamsMember(x, "b")
    a.join("a joins", simple)
    previous, everything = a.epoch, dict(a.tasks)
    b.join("b joins", simple)
    a.heartbeat("a must revoke")
    a.heartbeat("a still owns all", **everything)
    b.heartbeat("b waits")
    a.describe("describe during the revocation")
    a.acknowledge("a has revoked")
    b.heartbeat("b gets the tasks")
    x.note("the assignments are disjoint and complete", sorted([*a.partitions(), *b.partitions()]))
    a.heartbeat("a future epoch", MemberEpoch=a.epoch + 1)
    a.heartbeat("the previous epoch without tasks", MemberEpoch=previous)
    a.heartbeat("the previous epoch with revoked tasks", MemberEpoch=previous, **everything)
    a.acknowledge("the previous epoch after a lost response", MemberEpoch=previous)
    a.heartbeat("an unknown member", MemberId="unknown")
    kept, revoked = min(a.partitions()), min(b.partitions())
    commit(x, "commit", a.id, a.epoch, offsets_of(topic, 0))
    commit(x, "commit 8", a.id, a.epoch, offsets_of(topic, 0), 8)
    commit(x, "commit with a future epoch", a.id, a.epoch + 1, offsets_of(topic, kept))
    commit(x, "commit a kept task with an old epoch", a.id, previous, offsets_of(topic, kept))
    commit(x, "commit a revoked task with an old epoch", a.id, previous, offsets_of(topic, revoked))
    commit(x, "commit as an unknown member", "unknown", a.epoch, offsets_of(topic))
    commit(x, "commit without a member", "", -1, offsets_of(topic))
    fetch_offsets(x, "fetch offsets", MemberId=a.id, MemberEpoch=a.epoch, Topics=[])
    fetch_offsets(x, "fetch offsets with an old epoch", MemberId=a.id, MemberEpoch=previous, Topics=[])
    producer = Producer(x)
    producer.add_group(x.group)
    for version in (5, 6):
        for label, epoch, partition in [
            ("current", a.epoch, kept),
            ("old and kept", previous, kept),
            ("old and revoked", previous, revoked),
        ]:
            offsets = offsets_of(topic, partition)
            response = producer.commit_offsets(
                version, offsets, MemberId=a.id, GenerationIdOrMemberEpoch=epoch
            )
            x.note_errors(f"TxnOffsetCommit {version}, {label}", response)
    producer.end(committed=False)
    deleted = [{"Name": topic.name, "Partitions": [{"PartitionIndex": 0}]}]
    x.step("delete the offsets of a source topic", "OffsetDelete", 0, GroupId=x.group, Topics=deleted)
    b.heartbeat("b leaves", MemberEpoch=-1)
    a.heartbeat("a gets everything")


def scenario_missing_source_topic(x: Exchange) -> None:
    a = StreamsMember(x, "a")
    a.join("join", subtopology("0", SourceTopics=[x.topic_name("t")]))
    a.heartbeat("the status is repeated")
    a.describe("describe")
    x.list_groups("list")
    topic = x.create_topic("t", 2)
    a.heartbeat("the topic was created")
    x.delete_topic(topic)
    a.acknowledge("the topic was deleted")


def scenario_internal_topics(x: Exchange) -> None:
    topic = x.create_topic("t", 3)
    repartition, fixed, changelog = (x.topic_name(name) for name in ("repartition", "fixed", "changelog"))
    compact = [{"Key": "cleanup.policy", "Value": "compact"}]
    a = StreamsMember(x, "a")
    a.join(
        "join",
        subtopology("0", topic, RepartitionSinkTopics=[repartition, fixed]),
        subtopology(
            "1",
            RepartitionSourceTopics=[{"Name": repartition}],
            StateChangelogTopics=[{"Name": changelog, "TopicConfigs": compact}],
        ),
        subtopology("2", RepartitionSourceTopics=[{"Name": fixed, "Partitions": 2, "ReplicationFactor": 1}]),
    )
    for name in (repartition, fixed, changelog):
        x.await_topic(name, 1)
        configs = x.configs(TOPIC_RESOURCE, name).values()
        own = [f"{c['Name']}={c['Value']}" for c in configs if c["ConfigSource"] == DYNAMIC_TOPIC_CONFIG]
        x.note(
            name.removeprefix(f"{x.name}-"),
            {"Partitions": len(x.metadata(name)["Partitions"]), "Configs": own},
        )
    a.heartbeat("the topics were created")
    a.describe("describe")


def scenario_invalid_topologies(x: Exchange) -> None:
    two, three = x.create_topic("two", 2), x.create_topic("three", 3)
    orphan = [{"Name": x.topic_name("orphan")}]
    for label, fields in {
        "unequal copartitioned topics": subtopology(
            "0", two, three, CopartitionGroups=[{"SourceTopics": [0, 1]}]
        ),
        "a changelog of the wrong size": subtopology("0", two, StateChangelogTopics=[{"Name": three.name}]),
        "a repartition topic without a writer": subtopology("0", RepartitionSourceTopics=orphan),
        "no source topic": subtopology("0"),
    }.items():
        StreamsMember(x, "a", f"{x.group}-{label}").join(label, fields)


def scenario_topology_changes(x: Exchange) -> None:
    first, second = subtopology("0", x.create_topic("t")), subtopology("0", x.create_topic("u"))
    a, b = StreamsMember(x, "a"), StreamsMember(x, "b")
    a.join("a joins", Topology={"Epoch": 1, "Subtopologies": [first]})
    b.join("another topology with the same epoch", Topology={"Epoch": 1, "Subtopologies": [second]})
    b.join("another topology with the next epoch", Topology={"Epoch": 2, "Subtopologies": [second]})
    a.heartbeat("a leaves", MemberEpoch=-1)
    b.join("another topology in the empty group", Topology={"Epoch": 1, "Subtopologies": [second]})
    a.join("an older epoch", Topology={"Epoch": 0, "Subtopologies": [first]})


def scenario_standby_tasks(x: Exchange) -> None:
    x.configure_group({"streams.num.standby.replicas": 1})
    topology = stateful(x, x.create_topic("t", 2))
    a, b = StreamsMember(x, "a"), StreamsMember(x, "b")
    a.join("a joins", topology)
    b.join("b joins", topology)
    for turn in (1, 2, 3):
        a.acknowledge(f"a in turn {turn}")
        b.acknowledge(f"b in turn {turn}")
    a.describe("describe")
    x.configure_group({"streams.num.standby.replicas": 0})
    a.acknowledge("no standby tasks any more")


def scenario_endpoints(x: Exchange) -> None:
    topology = subtopology("0", x.create_topic("t", 2))
    a, b = StreamsMember(x, "a"), StreamsMember(x, "b")
    known = {"a": 0, "b": 0}

    def acknowledge(member: StreamsMember, label: str) -> None:
        response = member.acknowledge(label, EndpointInformationEpoch=known[member.id])
        known[member.id] = response["EndpointInformationEpoch"]

    a.join("a joins", topology, UserEndpoint={"Host": "a", "Port": 1})
    acknowledge(a, "a acknowledges")
    acknowledge(a, "a is up to date")
    b.join("b joins", topology, UserEndpoint={"Host": "b", "Port": 2})
    for turn in (1, 2, 3):
        acknowledge(a, f"a in turn {turn}")
        acknowledge(b, f"b in turn {turn}")


def scenario_shutdown(x: Exchange) -> None:
    topology = subtopology("0", x.create_topic("t", 2))
    a, b = StreamsMember(x, "a"), StreamsMember(x, "b")
    a.join("a joins", topology)
    b.join("b joins", topology)
    b.heartbeat("b requests the shutdown", ShutdownApplication=True)
    a.heartbeat("a learns of the shutdown")
    b.heartbeat("b leaves", MemberEpoch=-1)
    a.heartbeat("a leaves", MemberEpoch=-1)
    a.join("the empty group has forgotten the request", topology)


def scenario_static_members(x: Exchange) -> None:
    topology = subtopology("0", x.create_topic("t", 2))
    a, b = StreamsMember(x, "a"), StreamsMember(x, "b")
    a.join("a joins", topology, InstanceId="one")
    epoch = a.epoch
    b.join("the instance id is in use", topology, InstanceId="one")
    a.heartbeat("a leaves temporarily", MemberEpoch=-2, InstanceId="one")
    a.describe("describe while a is away")
    b.join("b replaces a", topology, InstanceId="one", ProcessId="process-a")
    a.heartbeat("a is fenced", MemberEpoch=epoch, InstanceId="one")
    b.heartbeat("b leaves permanently", MemberEpoch=-1, InstanceId="one")


def scenario_initial_delay(x: Exchange) -> None:
    x.configure_group({"streams.initial.rebalance.delay.ms": 3_000})
    a = StreamsMember(x, "a")
    a.join("join", subtopology("0", x.create_topic("t")))
    x.note("after the delay", x.until("a has a task", a.send, lambda _: a.partitions()))


def scenario_session_timeout(x: Exchange) -> None:
    x.configure_group({"streams.session.timeout.ms": 1_500, "streams.heartbeat.interval.ms": 500})
    a = StreamsMember(x, "a")
    a.join("join", subtopology("0", x.create_topic("t")))
    a.await_group_size(0)
    a.heartbeat("the member has expired")


def scenario_maximum_size(x: Exchange) -> None:
    topology = subtopology("0", x.absent_topic())
    for name in "abcde":
        StreamsMember(x, name).join(f"{name} joins", topology)
