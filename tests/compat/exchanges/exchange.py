"""The object that a scenario uses to send requests and to write its transcript."""

import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import TypeVar

from brokers import PASSWORD, Broker
from codec import NO_UUID, Connection, Message
from errors import error_name

T = TypeVar("T")

LIMIT_SECONDS = 20
UNKNOWN_ID = b"\x07" * 16
TOPIC_RESOURCE, BROKER_RESOURCE, GROUP_RESOURCE = 2, 4, 32
# Clients retry these errors, which occur while a coordinator loads or completes a transaction.
TRANSIENT = {
    "COORDINATOR_LOAD_IN_PROGRESS",
    "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "CONCURRENT_TRANSACTIONS",
}
# The transcripts omit wording, timing and addresses.
OMITTED = ("Message", "StatusDetail", "Documentation", "ThrottleTimeMs", "Port")
# The transcripts have only the number of partitions in these fields, because assignors may choose freely.
ASSIGNMENTS = {
    "Assignment",
    "TargetAssignment",
    "ActiveTasks",
    "StandbyTasks",
    "WarmupTasks",
    "PartitionsByUserEndpoint",
}
# The order of all other arrays has no meaning.
ORDERED = {"StateBatches", "OldStyleOffsets", "Synonyms", "Records"}
NO_OPERATIONS = -(2**31)


@dataclass(frozen=True)
class Topic:
    name: str
    id: bytes


def error_names(value: object) -> Iterator[str]:
    """The names of all error codes in a response, including NONE."""
    if isinstance(value, list):
        for element in value:
            yield from error_names(element)
    elif isinstance(value, dict):
        for name, field in value.items():
            yield from [error_name(field)] if name.endswith("ErrorCode") else error_names(field)


def succeeded(response: Message) -> bool:
    return set(error_names(response)) <= {"NONE"}


class Exchange:
    """The state of one scenario. Its name is the prefix of its groups and topics on the shared broker."""

    def __init__(self, broker: Broker, name: str) -> None:
        self.broker = broker
        self.name = name
        self.group = f"{name}-group"
        self.transcript: dict[str, str] = {}
        # Replacements for values that differ in each run.
        self.aliases: dict[str | bytes, str] = {UNKNOWN_ID: "unknown-id", NO_UUID: ""}
        self.connections: list[Connection] = []
        self.connection = self.connect()

    def connect(self, port: int | None = None) -> Connection:
        self.connections.append(Connection(port or self.broker.port))
        return self.connections[-1]

    def log_in(self, user: str) -> None:
        """Continues on a new connection as this user."""
        self.connection = self.connect(self.broker.sasl_port)
        self.require("SaslHandshake", 1, Mechanism="PLAIN")
        self.require("SaslAuthenticate", 2, AuthBytes=f"\0{user}\0{PASSWORD}".encode())

    def close(self) -> None:
        for connection in self.connections:
            connection.close()

    def call(self, api: str, version: int, /, **request: object) -> Message:
        """Sends a request without recording it, and repeats it after transient errors."""
        deadline = time.monotonic() + LIMIT_SECONDS
        while True:
            response = self.connection.call(api, version, request)
            if TRANSIENT.isdisjoint(error_names(response)) or time.monotonic() > deadline:
                return response
            time.sleep(0.05)

    def require(self, api: str, version: int, /, **request: object) -> Message:
        """Sends a request that prepares the scenario and must succeed."""
        response = self.call(api, version, **request)
        assert succeeded(response), f"{api} failed: {response}"
        return response

    def step(self, label: str, api: str, version: int, /, **request: object) -> Message:
        """Sends a request and records the response. The result is empty if the broker disconnects."""
        try:
            response = self.call(api, version, **request)
        except ConnectionError:
            self.connection = self.connect()
            self.note(label, "disconnected")
            return {}
        self.note(label, response)
        return response

    def note(self, label: str, value: object) -> None:
        assert label not in self.transcript, f"the label '{label}' is used twice"
        self.transcript[label] = self.render(value).replace(f"{self.name}-", "")

    def note_errors(self, label: str, response: Message) -> None:
        self.note(label, " ".join(error_names(response)))

    def render(self, value: object, name: str = "", in_assignment: bool = False) -> str:
        """The normalized text of a value. It omits fields that are null, zero, false or an empty string."""
        if isinstance(value, dict):
            fields = [self._render_field(*field, in_assignment) for field in value.items()]
            text = " ".join(field for field in fields if field)
            return f"{{{text}}}" if name else text
        if isinstance(value, list):
            if in_assignment and name == "Partitions":
                return f"<{len(value)}>"
            elements = [self.render(element, name or "element", in_assignment) for element in value]
            return f"[{', '.join(elements if name in ORDERED else sorted(elements))}]"
        if isinstance(value, str | bytes) and value in self.aliases:
            return self.aliases[value]
        return value.hex() if isinstance(value, bytes) else str(value)

    def _render_field(self, name: str, value: object, in_assignment: bool) -> str:
        if name.endswith("ErrorCode") and isinstance(value, int):
            prefix = "" if name == "ErrorCode" else f"{name}="
            return prefix + error_name(value) if value else ""
        if name.endswith(OMITTED) or value in (None, 0, NO_OPERATIONS):
            return ""
        text = self.render(value, name, in_assignment or name in ASSIGNMENTS)
        return f"{name}={text}" if text else ""

    def until(self, what: str, poll: Callable[[], T], done: Callable[[T], object] = bool) -> T:
        deadline = time.monotonic() + LIMIT_SECONDS
        while not done(result := poll()):
            if time.monotonic() > deadline:
                raise TimeoutError(f"waited in vain until {what}: {self.render(result)}")
            time.sleep(0.05)
        return result

    def settle(self) -> None:
        """Waits for coordinators to apply a metadata change that the broker already reports."""
        time.sleep(self.broker.settle_seconds)

    def topic_name(self, suffix: str) -> str:
        return f"{self.name}-{suffix}"

    def absent_topic(self) -> Topic:
        return Topic(self.topic_name("absent"), UNKNOWN_ID)

    def create_topic(
        self, suffix: str, partitions: int = 1, configs: Mapping[str, str] | None = None
    ) -> Topic:
        topic = {
            "Name": self.topic_name(suffix),
            "NumPartitions": partitions,
            "ReplicationFactor": 1,
            "Configs": [{"Name": name, "Value": value} for name, value in (configs or {}).items()],
        }
        self.require("CreateTopics", 7, Topics=[topic])
        return self.await_topic(self.topic_name(suffix), partitions)

    def await_topic(self, name: str, partitions: int) -> Topic:
        wanted = [{"PartitionIndex": index, "Timestamp": -1} for index in range(partitions)]
        request = {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": wanted}]}
        self.until(f"{name} has leaders", lambda: self.call("ListOffsets", 7, **request), succeeded)
        topic = Topic(name, self.metadata(name)["TopicId"])
        self.aliases[topic.id] = f"id({name})"
        self.settle()
        return topic

    def metadata(self, name: str) -> Message:
        response = self.call("Metadata", 12, Topics=[{"Name": name}], AllowAutoTopicCreation=False)
        topic: Message = response["Topics"][0]
        return topic

    def add_partitions(self, topic: Topic, count: int) -> None:
        self.require("CreatePartitions", 3, Topics=[{"Name": topic.name, "Count": count}], TimeoutMs=30_000)
        self.await_topic(topic.name, count)

    def delete_topic(self, topic: Topic) -> None:
        self.require("DeleteTopics", 5, TopicNames=[topic.name], TimeoutMs=30_000)
        self.until("the topic is deleted", lambda: self.metadata(topic.name)["ErrorCode"])
        self.settle()

    def configs(self, kind: int, name: str) -> dict[str, Message]:
        resource = {"ResourceType": kind, "ResourceName": name}
        response = self.require("DescribeConfigs", 4, Resources=[resource], IncludeSynonyms=True)
        return {config["Name"]: config for config in response["Results"][0]["Configs"]}

    def configure_group(self, configs: Mapping[str, object], group: str | None = None) -> None:
        name = group or self.group
        changes = [{"Name": key, "Value": str(value)} for key, value in configs.items()]
        resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": name, "Configs": changes}
        self.require("IncrementalAlterConfigs", 1, Resources=[resource])
        self.until(
            "the group is configured",
            lambda: self.configs(GROUP_RESOURCE, name),
            lambda actual: all(actual[key]["Value"] == str(value) for key, value in configs.items()),
        )
        self.settle()

    def produce(
        self, topic: Topic, records: bytes, partition: int = 0, transaction: str | None = None
    ) -> None:
        data = [{"Name": topic.name, "PartitionData": [{"Index": partition, "Records": records}]}]
        self.require("Produce", 9, TransactionalId=transaction, Acks=-1, TimeoutMs=30_000, TopicData=data)

    def list_groups(self, label: str, /, **filters: object) -> None:
        groups = self.require("ListGroups", 5, **filters)["Groups"]
        self.note(label, [group for group in groups if group["GroupId"].startswith(f"{self.name}-")])
