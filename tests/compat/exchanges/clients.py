"""Group members and transactional producers that several subjects use."""

import struct
from collections.abc import Sequence

from codec import Codec, Message, Reader
from exchange import Exchange, Topic, succeeded
from formats import TRANSACTIONAL, Record, batch


class Member:
    """A member of a group with epochs. It remembers its latest epoch and assignment."""

    kind = ""
    version = 1

    def __init__(self, x: Exchange, member_id: str, group: str | None = None) -> None:
        self.x = x
        self.id = member_id
        self.group = x.group if group is None else group
        self.epoch = 0
        self.assignment: list[Message] = []

    def send(self, **fields: object) -> Message:
        request = {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": self.epoch} | fields
        response = self.x.call(f"{self.kind}GroupHeartbeat", self.version, **request)
        if succeeded(response):
            self.epoch = response["MemberEpoch"]
            self.remember(response)
        return response

    def remember(self, response: Message) -> None:
        if response["Assignment"] is not None:
            self.assignment = response["Assignment"]["TopicPartitions"]

    def heartbeat(self, label: str, /, **fields: object) -> Message:
        response = self.send(**fields)
        self.x.note(label, response if succeeded(response) else {"ErrorCode": response["ErrorCode"]})
        return response

    def partitions(self) -> set[int]:
        return {partition for topic in self.assignment for partition in topic["Partitions"]}

    def description(self) -> Message:
        response = self.x.call(f"{self.kind}GroupDescribe", self.version, GroupIds=[self.group])
        group: Message = response["Groups"][0]
        return group

    def describe(self, label: str) -> None:
        self.x.note(label, self.description())

    def await_group_size(self, size: int) -> None:
        self.x.until(f"the group has {size} members", lambda: len(self.description()["Members"]) == size)


class Consumer(Member):
    kind = "Consumer"

    def join(self, label: str, /, *topics: Topic, **fields: object) -> Message:
        request = {
            "MemberEpoch": 0,
            "RebalanceTimeoutMs": 60_000,
            "SubscribedTopicNames": [topic.name for topic in topics],
            "TopicPartitions": [],
        }
        return self.heartbeat(label, **(request | fields))

    def acknowledge(self, label: str, /, **fields: object) -> Message:
        return self.heartbeat(label, TopicPartitions=self.assignment, **fields)


class ShareMember(Member):
    kind = "Share"

    def join(self, label: str, /, *topics: Topic, **fields: object) -> Message:
        request = {"MemberEpoch": 0, "SubscribedTopicNames": [topic.name for topic in topics]}
        return self.heartbeat(label, **(request | fields))

    def await_partitions(self, count: int) -> Message:
        """A partition is assigned only after its state has been initialized in the background."""
        return self.x.until(
            f"{self.id} has {count} partitions",
            self.send,
            lambda _: sum(len(topic["Partitions"]) for topic in self.assignment) == count,
        )


class StreamsMember(Member):
    kind = "Streams"
    ROLES = ("ActiveTasks", "StandbyTasks", "WarmupTasks")

    def __init__(self, x: Exchange, member_id: str, group: str | None = None) -> None:
        super().__init__(x, member_id, group)
        self.tasks: Message = {role: [] for role in self.ROLES}

    def remember(self, response: Message) -> None:
        self.tasks |= {role: response[role] for role in self.ROLES if response[role] is not None}
        self.assignment = self.tasks["ActiveTasks"]

    def join(self, label: str, /, *subtopologies: Message, **fields: object) -> Message:
        request: Message = {
            "MemberEpoch": 0,
            "RebalanceTimeoutMs": 60_000,
            "ProcessId": f"process-{self.id}",
            "Topology": {"Subtopologies": list(subtopologies)},
            "ClientTags": [],
        }
        return self.heartbeat(label, **(request | {role: [] for role in self.ROLES} | fields))

    def acknowledge(self, label: str, /, **fields: object) -> Message:
        return self.heartbeat(label, **(self.tasks | fields))


class ClassicMember:
    """A member that uses JoinGroup, SyncGroup and Heartbeat, on its own connection."""

    def __init__(self, x: Exchange, alias: str, topic: Topic, protocol_type: str = "consumer") -> None:
        self.x = x
        self.alias = alias
        self.topic = topic
        self.protocol_type = protocol_type
        self.connection = x.connect()
        self.id = ""
        self.generation = -1
        self.owned: list[int] = []

    def _assigned(self, partitions: Sequence[int]) -> list[Message]:
        return [{"Topic": self.topic.name, "Partitions": list(partitions)}] if partitions else []

    def _identity(self) -> Message:
        return {"GroupId": self.x.group, "MemberId": self.id, "GenerationId": self.generation}

    def join(self, label: str, protocol: str = "range") -> None:
        subscription = {"Topics": [self.topic.name], "OwnedPartitions": self._assigned(self.owned)}
        metadata = struct.pack(">h", 1) + Codec("ConsumerProtocolSubscription", 1).encode(subscription)
        self.x.aliases[metadata] = "subscription"
        request = {
            "GroupId": self.x.group,
            "SessionTimeoutMs": 60_000,
            "RebalanceTimeoutMs": 60_000,
            "ProtocolType": self.protocol_type,
            "Protocols": [{"Name": protocol, "Metadata": metadata}],
        }
        response = self.connection.call("JoinGroup", 9, request | {"MemberId": self.id})
        if not self.id and response["MemberId"]:
            self.id = response["MemberId"]
            self.x.aliases[self.id] = self.alias
            self.x.note(f"{label}, without a member id", response)
            response = self.connection.call("JoinGroup", 9, request | {"MemberId": self.id})
        if succeeded(response):
            self.generation = response["GenerationId"]
        self.x.note(label, response)

    def sync(
        self, label: str, assign: Sequence[int] = (), user_data: bytes | None = None, **fields: object
    ) -> None:
        """A leader assigns the partitions in `assign` to itself."""
        assignment = {"AssignedPartitions": self._assigned(assign), "UserData": user_data}
        data = struct.pack(">h", 1) + Codec("ConsumerProtocolAssignment", 1).encode(assignment)
        request = self._identity() | {
            "ProtocolType": self.protocol_type,
            "ProtocolName": "range",
            "Assignments": [{"MemberId": self.id, "Assignment": data}] if assign else [],
        }
        response = self.connection.call("SyncGroup", 5, request | fields)
        if response["Assignment"]:
            reader = Reader(response["Assignment"])
            response["Assignment"] = Codec("ConsumerProtocolAssignment", reader.number("h")).decode(reader)
            self.owned = [
                p for topic in response["Assignment"]["AssignedPartitions"] for p in topic["Partitions"]
            ]
        self.x.note(label, response)

    def heartbeat(self, label: str, /, **fields: object) -> None:
        self.x.step(label, "Heartbeat", 4, **(self._identity() | fields))

    def leave(self, label: str) -> None:
        self.x.step(label, "LeaveGroup", 5, GroupId=self.x.group, Members=[{"MemberId": self.id}])


def offsets_of(topic: Topic, partition: int = 0, offset: int = 5) -> list[Message]:
    """The `Topics` of OffsetCommit and TxnOffsetCommit."""
    partitions = [{"PartitionIndex": partition, "CommittedOffset": offset, "CommittedMetadata": ""}]
    return [{"Name": topic.name, "TopicId": topic.id, "Partitions": partitions}]


def commit(
    x: Exchange, label: str, member_id: str, epoch: int, topics: list[Message], version: int = 9
) -> None:
    request = {
        "GroupId": x.group,
        "MemberId": member_id,
        "GenerationIdOrMemberEpoch": epoch,
        "Topics": topics,
    }
    x.note_errors(label, x.call("OffsetCommit", version, **request))


def fetch_offsets(x: Exchange, label: str, stable: bool = False, version: int = 9, **fields: object) -> None:
    x.step(label, "OffsetFetch", version, Groups=[{"GroupId": x.group} | fields], RequireStable=stable)


class Producer:
    """A transactional producer that adds partitions and groups to its transactions explicitly."""

    def __init__(self, x: Exchange) -> None:
        self.x = x
        self.name = f"{x.name}-producer"
        response = x.require("InitProducerId", 4, TransactionalId=self.name, TransactionTimeoutMs=60_000)
        self.id, self.epoch = response["ProducerId"], response["ProducerEpoch"]
        self.identity = {"TransactionalId": self.name, "ProducerId": self.id, "ProducerEpoch": self.epoch}
        self.sequence = 0

    def send(self, topic: Topic, *values: bytes) -> None:
        request = {f"V3AndBelow{name}": value for name, value in self.identity.items()}
        topics = [{"Name": topic.name, "Partitions": [0]}]
        self.x.require("AddPartitionsToTxn", 3, V3AndBelowTopics=topics, **request)
        records = batch(
            [Record(value) for value in values], TRANSACTIONAL, (self.id, self.epoch, self.sequence)
        )
        self.x.produce(topic, records, transaction=self.name)
        self.sequence += len(values)

    def add_group(self, group: str) -> None:
        self.x.require("AddOffsetsToTxn", 3, GroupId=group, **self.identity)

    def commit_offsets(self, version: int, topics: list[Message], **fields: object) -> Message:
        request = self.identity | {"GroupId": self.x.group, "Topics": topics} | fields
        return self.x.call("TxnOffsetCommit", version, **request)

    def end(self, committed: bool) -> None:
        """Ends the transaction, and waits until its markers are written."""
        self.x.require("EndTxn", 3, Committed=committed, **self.identity)
        self.x.until(
            "the transaction is complete",
            lambda: self.x.require("DescribeTransactions", 0, TransactionalIds=[self.name]),
            lambda response: response["TransactionStates"][0]["TransactionState"].startswith("Complete"),
        )
        self.x.settle()
