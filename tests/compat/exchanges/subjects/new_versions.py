"""The smaller additions of Kafka 4.4, and the APIs that change the set of nodes."""

from brokers import KAFKA_4
from clients import Consumer, Producer, commit, fetch_offsets, offsets_of
from codec import NO_UUID, Message
from exchange import UNKNOWN_ID, Exchange, Topic
from formats import Record, batch

RELEASES = [KAFKA_4]

OTHER_CLUSTER = "AAAAAAAAAAAAAAAAAAAAAQ"


def cluster_id(x: Exchange) -> object:
    return x.require("Metadata", 12, Topics=[])["ClusterId"]


def scenario_api_versions(x: Exchange) -> None:
    own = cluster_id(x)
    identities: dict[str, Message] = {
        "no identity": {},
        "the right identity": {"ClusterId": own, "NodeId": 1},
        "another cluster": {"ClusterId": OTHER_CLUSTER, "NodeId": 1},
        "another node": {"ClusterId": own, "NodeId": 2},
        "only the cluster": {"ClusterId": own},
        "only the node": {"NodeId": 1},
    }
    for label, fields in identities.items():
        request = {"ClientSoftwareName": "exchanges", "ClientSoftwareVersion": "1"} | fields
        response = x.connect().call("ApiVersions", 5, request)
        x.note(label, {"ErrorCode": response["ErrorCode"], "ListsApis": bool(response["ApiKeys"])})


def scenario_txn_offset_commit(x: Exchange) -> None:
    topic = x.create_topic("t")
    producer = Producer(x)
    x.note("commit without AddOffsetsToTxn", producer.commit_offsets(6, offsets_of(topic)))
    x.note("an unknown topic id", producer.commit_offsets(6, offsets_of(x.absent_topic())))
    x.note("the zero topic id", producer.commit_offsets(6, offsets_of(Topic("", NO_UUID))))
    x.note("an absent partition", producer.commit_offsets(6, offsets_of(topic, 7)))
    x.note("known and unknown", producer.commit_offsets(6, offsets_of(topic) + offsets_of(x.absent_topic())))
    for version in (5, 6):
        unknown = {"GroupId": f"{x.group}2", "MemberId": "a", "GenerationIdOrMemberEpoch": 1}
        x.note(
            f"an unknown group in version {version}",
            producer.commit_offsets(version, offsets_of(topic), **unknown),
        )
    x.note(
        "a wrong producer epoch",
        producer.commit_offsets(6, offsets_of(topic), ProducerEpoch=producer.epoch + 5),
    )
    producer.end(committed=True)
    fetch_offsets(x, "fetch", stable=True, version=10)


def scenario_delete_groups(x: Exchange) -> None:
    topic = x.create_topic("t")
    commit(x, "commit", "", -1, offsets_of(topic))
    Consumer(x, "a", f"{x.group}-busy").join("join", topic)
    x.step("delete", "DeleteGroups", 3, GroupsNames=[x.group, f"{x.group}-busy", f"{x.group}-unknown", ""])


def scenario_describe_log_dirs(x: Exchange) -> None:
    topic = x.create_topic("t")
    x.produce(topic, batch([Record(b"value")]))
    response = x.call("DescribeLogDirs", 5, Topics=[{"Topic": topic.name, "Partitions": [0, 7]}])
    for result in response["Results"]:
        result |= {"LogDir": bool(result["LogDir"]), "TotalBytes": None, "UsableBytes": None}
    x.note("describe", response)


def scenario_nodes(x: Exchange) -> None:
    """Only requests that are refused, because the other scenarios need the node."""
    own = cluster_id(x)
    x.step("unregister an unknown broker", "UnregisterBroker", 0, BrokerId=9)
    x.step("unregister an unknown controller", "UnregisterController", 0, ControllerId=9)
    x.step("unregister the active controller", "UnregisterController", 0, ControllerId=1)
    voter = {"ClusterId": own, "VoterId": 9, "VoterDirectoryId": UNKNOWN_ID}
    x.step("remove an unknown voter", "RemoveRaftVoter", 0, **voter)
    x.step("remove from another cluster", "RemoveRaftVoter", 0, **(voter | {"ClusterId": OTHER_CLUSTER}))
    x.step("remove a negative id", "RemoveRaftVoter", 0, **(voter | {"VoterId": -1}))
    voter |= {
        "TimeoutMs": 1_000,
        "Listeners": [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": x.broker.port}],
    }
    for version in (0, 1):
        x.step(
            f"add an existing voter, version {version}", "AddRaftVoter", version, **(voter | {"VoterId": 1})
        )
    x.step("add to another cluster", "AddRaftVoter", 1, **(voter | {"ClusterId": OTHER_CLUSTER}))
    x.step("add a negative id", "AddRaftVoter", 1, **(voter | {"VoterId": -1}))
    x.step("add without listeners", "AddRaftVoter", 1, **(voter | {"Listeners": []}))


def scenario_features(x: Exchange) -> None:
    for name, current in {"group.version": 1, "share.version": 2, "streams.version": 1}.items():
        for label, level in {
            "keep": current,
            "raise too far": current + 1,
            "lower by an upgrade": current - 1,
        }.items():
            update = {"Feature": name, "MaxVersionLevel": level}
            response = x.call("UpdateFeatures", 2, FeatureUpdates=[update], ValidateOnly=True)
            x.note_errors(f"{label} {name}", response)
