"""The APIs with which brokers store the state of share partitions."""

import base64

from brokers import KAFKA_4
from codec import Message
from exchange import Exchange, Topic

RELEASES = [KAFKA_4]

SHARE_COORDINATOR = 2
AVAILABLE, ACKNOWLEDGED, ARCHIVED = 0, 2, 4
APIS = {
    "initialize": ("InitializeShareGroupState", 0),
    "read": ("ReadShareGroupState", 0),
    "write": ("WriteShareGroupState", 1),
    "write 0": ("WriteShareGroupState", 0),
    "summary": ("ReadShareGroupStateSummary", 1),
    "summary 0": ("ReadShareGroupStateSummary", 0),
    "delete": ("DeleteShareGroupState", 0),
}


def coordinator_key(x: Exchange, topic: Topic) -> str:
    return f"{x.group}:{base64.urlsafe_b64encode(topic.id).decode().rstrip('=')}:0"


def prepare(x: Exchange) -> Topic:
    topic = x.create_topic("t", 2)
    x.require("FindCoordinator", 6, KeyType=SHARE_COORDINATOR, CoordinatorKeys=[coordinator_key(x, topic)])
    return topic


def send(x: Exchange, topic: Topic, api: str, label: str, **partition: object) -> None:
    topics = [{"TopicId": topic.id, "Partitions": [partition]}]
    x.step(f"{api} {label}", *APIS[api], GroupId=x.group, Topics=topics)


def state(first: int, last: int, delivery_state: int, count: int = 1) -> Message:
    return {"FirstOffset": first, "LastOffset": last, "DeliveryState": delivery_state, "DeliveryCount": count}


def scenario_find_coordinator(x: Exchange) -> None:
    key = coordinator_key(x, prepare(x))
    x.aliases[key] = "key"
    x.step("a valid key", "FindCoordinator", 6, KeyType=SHARE_COORDINATOR, CoordinatorKeys=[key])
    x.step("version 5", "FindCoordinator", 5, KeyType=SHARE_COORDINATOR, CoordinatorKeys=[key])
    invalid = ["group", "group:no-id:0", "group:AAAAAAAAAAAAAAAAAAAAAQ:x", ":AAAAAAAAAAAAAAAAAAAAAQ:0"]
    x.step("invalid keys", "FindCoordinator", 6, KeyType=SHARE_COORDINATOR, CoordinatorKeys=invalid)


def scenario_invalid_requests(x: Exchange) -> None:
    topic = prepare(x)
    for api in ("read", "write", "summary", "delete"):
        send(x, topic, api, "before the initialization")
    for api in ("initialize", "read", "write", "summary", "delete"):
        send(x, x.absent_topic(), api, "of an absent topic")
        send(x, topic, api, "of an absent partition", Partition=7)
        send(x, topic, api, "of a negative partition", Partition=-1)
        x.step(f"{api} of no topic", *APIS[api], GroupId=x.group)
        x.step(f"{api} of no partition", *APIS[api], GroupId=x.group, Topics=[{"TopicId": topic.id}])
        x.step(f"{api} of no group", *APIS[api], Topics=[{"TopicId": topic.id, "Partitions": [{}]}])


def scenario_life_cycle(x: Exchange) -> None:
    topic = prepare(x)
    epochs = {"StateEpoch": 5, "LeaderEpoch": 3}
    send(x, topic, "initialize", "the partition", StateEpoch=5, StartOffset=-1)
    send(x, topic, "initialize", "again", StateEpoch=5, StartOffset=-1)
    send(x, topic, "initialize", "with an old state epoch", StateEpoch=4, StartOffset=7)
    send(x, topic, "summary", "of the new partition")
    send(x, topic, "read", "the new partition", LeaderEpoch=3)
    send(x, topic, "summary", "after the read")
    send(x, topic, "read", "with an old leader epoch", LeaderEpoch=2)
    send(x, topic, "write", "with an old leader epoch", StateEpoch=5, LeaderEpoch=2)
    send(x, topic, "write", "with an old state epoch", StateEpoch=4, LeaderEpoch=3)
    batches = [state(10, 19, AVAILABLE), state(20, 29, ACKNOWLEDGED)]
    send(
        x,
        topic,
        "write",
        "two ranges",
        StartOffset=10,
        DeliveryCompleteCount=10,
        StateBatches=batches,
        **epochs,
    )
    send(x, topic, "read", "two ranges", LeaderEpoch=3)
    batches = [state(12, 13, ARCHIVED), state(18, 19, ACKNOWLEDGED), state(15, 15, AVAILABLE, 2)]
    send(
        x,
        topic,
        "write",
        "overlaps",
        StartOffset=10,
        DeliveryCompleteCount=14,
        StateBatches=batches,
        **epochs,
    )
    send(x, topic, "read", "the merged ranges", LeaderEpoch=3)
    send(x, topic, "summary", "of the ranges")
    send(x, topic, "summary 0", "of the ranges")
    send(x, topic, "write", "a later start", StartOffset=15, DeliveryCompleteCount=12, **epochs)
    send(x, topic, "read", "the pruned ranges", LeaderEpoch=3)
    send(x, topic, "write", "no start", StartOffset=-1, DeliveryCompleteCount=12, **epochs)
    send(x, topic, "summary", "after no start")
    send(x, topic, "write 0", "without a count", StartOffset=16, **epochs)
    send(x, topic, "summary", "without a count")
    send(x, topic, "initialize", "with a new state epoch", StateEpoch=6, StartOffset=2)
    send(x, topic, "summary", "after the reset")
    send(x, topic, "read", "after the reset", LeaderEpoch=3)
    send(x, topic, "write", "of the previous state epoch", StartOffset=20, **epochs)
    send(x, topic, "delete", "the partition")
    send(x, topic, "summary", "after the deletion")
    send(x, topic, "read", "after the deletion", LeaderEpoch=3)
