"""ShareFetch and ShareAcknowledge: sessions, acquisition, acknowledgements and dead letters."""

import time
from collections.abc import Iterable, Sequence

from brokers import KAFKA_4
from clients import Producer, ShareMember
from codec import Message
from exchange import TOPIC_RESOURCE, Exchange, Topic
from formats import CONTROL, TIMESTAMP, Record, batch, read_records

RELEASES = [KAFKA_4]

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
RECORD_LIMIT = 1
# A fetch that should find records returns as soon as it does. Other fetches wait only briefly.
LONG_WAIT_MS, SHORT_WAIT_MS = 10_000, 300
DEAD_LETTER_TOPIC = {"errors.deadletterqueue.group.enable": "true"}


def ack(first: int, last: int, *types: int) -> Message:
    return {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": list(types)}


def ranges(counts: Iterable[tuple[int, int]]) -> str:
    """Joins consecutive offsets with equal delivery counts. `3-5x2` means offsets 3 to 5 in delivery 2."""
    runs: list[list[int]] = []
    for offset, count in counts:
        if runs and runs[-1][1:] == [offset - 1, count]:
            runs[-1][1] = offset
        else:
            runs.append([offset, offset, count])
    return ",".join(f"{first}-{last}x{count}" for first, last, count in runs)


def delivered(partition: Message) -> list[tuple[int, int]]:
    """The offsets and delivery counts of the records that are both acquired and present."""
    records = read_records(partition["Records"] or b"")
    present = {record.offset for record in records if not record.attributes & CONTROL}
    return [
        (offset, acquired["DeliveryCount"])
        for acquired in partition["AcquiredRecords"]
        for offset in range(acquired["FirstOffset"], acquired["LastOffset"] + 1)
        if offset in present
    ]


class Session:
    """A share session for one topic, on its own connection."""

    def __init__(self, x: Exchange, member_id: str, topic: Topic, version: int = 2) -> None:
        self.x = x
        self.member_id = member_id
        self.topic = topic
        self.version = version
        self.connection = x.connect()
        self.epoch = 0
        self.response: Message = {}

    def topics(self, acks: Sequence[Message] = (), partition: int = 0) -> list[Message]:
        partitions = [{"PartitionIndex": partition, "AcknowledgementBatches": list(acks)}]
        return [{"TopicId": self.topic.id, "Partitions": partitions}]

    def send(self, api: str, acks: Sequence[Message], fields: Message) -> None:
        self.request: Message = {
            "GroupId": self.x.group,
            "MemberId": self.member_id,
            "ShareSessionEpoch": self.epoch,
            "Topics": self.topics(acks),
        } | fields
        self.connection.send(api, self.version, self.request)

    def read_response(self, api: str) -> None:
        self.response = self.connection.receive(api, self.version)
        if not self.response["ErrorCode"]:
            self.epoch = self.request["ShareSessionEpoch"] + 1

    def receive(self, api: str, label: str) -> None:
        self.read_response(api)
        acknowledged = {
            partition["PartitionIndex"]
            for topic in self.request["Topics"]
            for partition in topic["Partitions"]
            if partition["AcknowledgementBatches"]
        }
        partitions = []
        for topic in self.response["Responses"]:
            for partition in topic["Partitions"]:
                shown = {name: value for name, value in partition.items() if name.endswith("ErrorCode")}
                shown["Delivered"] = ranges(delivered(partition)) if api == "ShareFetch" else ""
                # A client needs no entry for a partition without records, errors and acknowledgements.
                if any(shown.values()) or partition["PartitionIndex"] in acknowledged:
                    partitions.append({"Partition": str(partition["PartitionIndex"])} | shown)
        self.x.note(label, {"ErrorCode": self.response["ErrorCode"], "Partitions": partitions or None})

    def start_fetch(self, *acks: Message, **fields: object) -> None:
        limits = {"MaxWaitMs": LONG_WAIT_MS, "MinBytes": 1, "MaxRecords": 500, "BatchSize": 500}
        self.send("ShareFetch", acks, limits | fields)

    def fetch(self, label: str, /, *acks: Message, **fields: object) -> None:
        self.start_fetch(*acks, **fields)
        self.receive("ShareFetch", label)

    def fetch_through(self, label: str, last_offset: int) -> None:
        """Fetches until this offset is delivered. A broker may take several fetches to skip other offsets."""
        records: list[tuple[int, int]] = []

        def fetch_more() -> list[int]:
            self.start_fetch(MaxWaitMs=SHORT_WAIT_MS)
            self.read_response("ShareFetch")
            for topic in self.response["Responses"]:
                records.extend(record for partition in topic["Partitions"] for record in delivered(partition))
            return [offset for offset, _ in records]

        self.x.until(label, fetch_more, lambda offsets: last_offset in offsets)
        self.x.note(label, ranges(records))

    def poll(self, label: str, /, *acks: Message, **fields: object) -> None:
        """A fetch that is expected to find no records."""
        self.fetch(label, *acks, **({"MaxWaitMs": SHORT_WAIT_MS} | fields))

    def acknowledge(self, label: str, /, *acks: Message, **fields: object) -> None:
        self.send("ShareAcknowledge", acks, fields)
        self.receive("ShareAcknowledge", label)


def join(x: Exchange, topic: Topic, configs: Message | None = None) -> ShareMember:
    x.configure_group({"share.auto.offset.reset": "earliest"} | (configs or {}))
    member = ShareMember(x, "a")
    member.send(SubscribedTopicNames=[topic.name])
    member.await_partitions(1)
    return member


def prepare(x: Exchange, *batch_sizes: int, configs: Message | None = None) -> tuple[Session, Session]:
    """Creates a topic with batches of these sizes and a group that reads it, and returns two sessions."""
    topic = x.create_topic("t")
    for size in batch_sizes:
        produce(x, topic, size)
    join(x, topic, configs)
    return Session(x, "a", topic), Session(x, "b", topic)


def produce(x: Exchange, topic: Topic, count: int) -> None:
    x.produce(topic, batch([Record(b"value")] * count))


def lag(x: Exchange) -> object:
    """Only the lag is exact. The start offset that Kafka stores is behind by one acknowledgement."""
    response = x.call("DescribeShareGroupOffsets", 1, Groups=[{"GroupId": x.group}])
    return response["Groups"][0]["Topics"][0]["Partitions"][0]["Lag"]


def scenario_sessions(x: Exchange) -> None:
    a, _ = prepare(x, 3)
    a.poll("a null group id", GroupId=None)
    Session(x, "c", a.topic).fetch("an empty group id", GroupId="")
    a.poll("an empty member id", MemberId="")
    a.poll("a long member id", MemberId="m" * 37)
    a.poll("continue without a session", ShareSessionEpoch=1)
    a.poll("close without a session", ShareSessionEpoch=-1)
    a.poll("open with acknowledgements", ack(0, 0, ACCEPT))
    a.acknowledge("acknowledge with epoch 0", ack(0, 0, ACCEPT))
    a.acknowledge("acknowledge without a session", ack(0, 0, ACCEPT), ShareSessionEpoch=1)
    a.acknowledge("acknowledge and close without a session", ack(0, 0, ACCEPT), ShareSessionEpoch=-1)
    a.acknowledge("acknowledge with an empty member id", MemberId="", ShareSessionEpoch=1)
    a.fetch("open")
    x.note("the lock timeout of a fetch", a.response["AcquisitionLockTimeoutMs"])
    a.poll("a future epoch", ShareSessionEpoch=5)
    a.acknowledge("acknowledge with a future epoch", ack(0, 0, ACCEPT), ShareSessionEpoch=5)
    a.acknowledge("acknowledge", ack(0, 0, ACCEPT))
    x.note("the lock timeout of an acknowledgement", a.response["AcquisitionLockTimeoutMs"])
    a.poll("a repeated epoch", ShareSessionEpoch=a.epoch - 1)
    produce(x, a.topic, 1)
    a.fetch("the session remembers the partition", Topics=[])
    a.poll(
        "forget the partition", Topics=[], ForgottenTopicsData=[{"TopicId": a.topic.id, "Partitions": [0]}]
    )
    produce(x, a.topic, 1)
    a.poll("the partition is forgotten", Topics=[])
    a.fetch("add the partition again")
    a.poll("open again", ShareSessionEpoch=0)
    a.acknowledge("the locks survive the new session", ack(1, 1, ACCEPT))
    a.poll("close by a fetch", ack(2, 2, ACCEPT), ShareSessionEpoch=-1)
    a.poll("the session is closed", ShareSessionEpoch=3)
    x.settle()
    a.fetch("closing released the other records", ShareSessionEpoch=0)


def scenario_unknown_partitions(x: Exchange) -> None:
    a, b = prepare(x)
    a.poll("an absent partition", Topics=a.topics(partition=7))
    a.acknowledge("acknowledge an absent partition", Topics=a.topics([ack(0, 0, ACCEPT)], 7))
    a.acknowledge("acknowledge a partition that was not fetched", ack(0, 0, ACCEPT))
    b.poll("open a session without partitions", Topics=[])
    b.topic = x.absent_topic()
    b.acknowledge("acknowledge an unknown topic id", ack(0, 0, ACCEPT))
    b.poll("an unknown topic id", ShareSessionEpoch=0)
    Session(x, "c", x.create_topic("u")).fetch("a topic that the group has not initialized")
    Session(x, "d", a.topic).fetch("an unknown group", GroupId=f"{x.group}2")


def scenario_acknowledgement_types(x: Exchange) -> None:
    a, b = prepare(x, 10)
    a.fetch("a acquires everything")
    b.poll("b finds nothing")
    a.acknowledge("accept in the middle", ack(2, 3, ACCEPT))
    x.note("the lag after the middle", lag(x))
    a.acknowledge("accept the start", ack(0, 1, ACCEPT))
    x.note("the lag after the start", lag(x))
    a.acknowledge("a type for each offset", ack(4, 7, RELEASE, REJECT, GAP, RELEASE))
    x.note("rejected records and gaps are complete", lag(x))
    b.fetch("b gets the released records")
    b.poll("b accepts in a fetch", ack(4, 4, ACCEPT), ack(7, 7, ACCEPT))
    a.acknowledge("a accepts one record and closes", ack(8, 8, ACCEPT), ShareSessionEpoch=-1)
    b.fetch("b gets the last record")
    b.fetch("a release and the next delivery in one fetch", ack(9, 9, RELEASE))
    b.acknowledge("accept the last record", ack(9, 9, ACCEPT))
    x.note("no lag", lag(x))


def scenario_invalid_acknowledgements(x: Exchange) -> None:
    a, b = prepare(x, 10)
    a.fetch("a acquires everything")
    b.poll("b opens")
    a.acknowledge("first after last", ack(3, 2, ACCEPT))
    a.acknowledge("descending batches", ack(4, 5, ACCEPT), ack(0, 1, ACCEPT))
    a.acknowledge("overlapping batches", ack(0, 3, ACCEPT), ack(2, 5, ACCEPT))
    a.acknowledge("no type", ack(0, 1))
    a.acknowledge("too few types", ack(0, 2, ACCEPT, ACCEPT))
    a.acknowledge("type 5", ack(0, 0, 5))
    a.acknowledge("type -1", ack(0, 0, -1))
    a.acknowledge("a renewal without its flag", ack(0, 0, RENEW))
    a.poll("an invalid batch in a fetch", ack(3, 2, ACCEPT))
    a.acknowledge("offsets that were never acquired", ack(20, 21, ACCEPT))
    a.acknowledge("a range beyond the acquired offsets", ack(8, 12, ACCEPT))
    b.acknowledge("the records of another member", ack(0, 1, ACCEPT))
    b.poll("the records of another member in a fetch", ack(0, 1, ACCEPT))
    a.acknowledge("accept", ack(4, 5, ACCEPT))
    a.acknowledge("accept twice", ack(4, 5, ACCEPT))
    a.acknowledge("a valid and an invalid batch", ack(0, 1, ACCEPT), ack(4, 4, ACCEPT))
    a.acknowledge("the valid batch was rolled back", ack(0, 1, ACCEPT))
    x.settle()
    a.acknowledge("below the start offset", ack(0, 1, ACCEPT))
    a.acknowledge("across the start offset", ack(1, 2, ACCEPT))
    a.acknowledge("no batch")
    x.note("the lag", lag(x))


def scenario_limits_of_a_fetch(x: Exchange) -> None:
    a, _ = prepare(x, 5, 5, 5, 5, 5, 5, 5)
    a.fetch("a batch is not split", MaxRecords=2, BatchSize=2)
    a.fetch("the limit is rounded up to a batch", MaxRecords=7, BatchSize=7)
    a.fetch("a strict limit", MaxRecords=2, ShareAcquireMode=RECORD_LIMIT)
    a.fetch("a strict limit continues in the batch", MaxRecords=3, ShareAcquireMode=RECORD_LIMIT)
    a.fetch("one byte gets one batch", MaxBytes=1)
    a.poll("no records", MaxRecords=0, BatchSize=0)
    a.fetch("the rest", BatchSize=5)
    acquired = a.response["Responses"][0]["Partitions"][0]["AcquiredRecords"]
    x.note("the batch size splits the acquired ranges", acquired)


def scenario_record_locks(x: Exchange) -> None:
    a, b = prepare(x, 50, 50, 50, configs={"share.partition.max.record.locks": 100})
    a.fetch("the window limits the fetch")
    b.poll("the window is full")
    a.acknowledge("accept the end of the window", ack(50, 99, ACCEPT))
    b.poll("the window is still full")
    b.start_fetch()
    a.acknowledge("accept the start of the window", ack(0, 49, ACCEPT))
    b.receive("ShareFetch", "the waiting fetch continues")


def scenario_long_poll(x: Exchange) -> None:
    a, b = prepare(x)
    a.start_fetch()
    x.settle()
    produce(x, a.topic, 2)
    a.receive("ShareFetch", "new records end the wait")
    b.start_fetch()
    x.settle()
    a.acknowledge("release", ack(1, 1, RELEASE))
    b.receive("ShareFetch", "a release ends the wait")
    a.connection.close()
    b.fetch("a disconnect releases the records")


def scenario_lock_timeout(x: Exchange) -> None:
    a, b = prepare(x, 2, configs={"share.record.lock.duration.ms": 1_000})
    a.fetch("a acquires")
    x.note("the lock timeout", a.response["AcquisitionLockTimeoutMs"])
    time.sleep(2)
    a.acknowledge("a is too late", ack(0, 1, ACCEPT))
    b.fetch("b gets the expired records")
    a.fetch("an expiry ends the wait", MaxRecords=1, BatchSize=1, ShareAcquireMode=RECORD_LIMIT)


def scenario_renewal(x: Exchange) -> None:
    a, b = prepare(x, 3)
    only_renew = {"IsRenewAck": True, "MaxWaitMs": 0, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}
    a.fetch("a acquires")
    a.acknowledge("renew", ack(0, 2, RENEW), IsRenewAck=True)
    a.acknowledge("renew and accept", ack(0, 1, ACCEPT, RENEW), IsRenewAck=True)
    a.fetch("renew in a fetch", ack(1, 1, RENEW), **only_renew)
    a.poll("renew in a fetch that asks for records", ack(1, 1, RENEW), IsRenewAck=True)
    b.poll("b opens")
    b.acknowledge("renew the record of another member", ack(1, 1, RENEW), IsRenewAck=True)
    x.configure_group({"share.renew.acknowledge.enable": "false"})
    a.acknowledge("continue after the refused fetch", ack(2, 2, ACCEPT))
    a.poll("open again", ShareSessionEpoch=0)
    a.acknowledge("renewals are disabled", ack(1, 1, RENEW), IsRenewAck=True)


def scenario_version_1(x: Exchange) -> None:
    a, _ = prepare(x, 3)
    a.version = 1
    a.fetch("fetch")
    a.acknowledge("renew", ack(0, 0, RENEW))
    a.acknowledge("accept", ack(0, 0, ACCEPT))
    a.fetch("release in a fetch", ack(1, 2, RELEASE))


def scenario_delivery_limit(x: Exchange) -> None:
    a, _ = prepare(x, 1, configs={"share.delivery.count.limit": 3})
    for delivery in (1, 2, 3):
        a.fetch(f"delivery {delivery}")
        a.acknowledge(f"release {delivery}", ack(0, 0, RELEASE))
    a.poll("the record is archived")
    x.note("the lag", lag(x))


def scenario_repeated_failures(x: Exchange) -> None:
    """A broker delivers fewer records at a time as they approach the delivery limit."""
    a, _ = prepare(x, 8)
    for attempt in range(1, 7):
        a.fetch(f"fetch {attempt}")
        acquired = a.response["Responses"][0]["Partitions"][0]["AcquiredRecords"]
        a.acknowledge(
            f"release {attempt}", *(ack(r["FirstOffset"], r["LastOffset"], RELEASE) for r in acquired)
        )


def scenario_start_at_latest(x: Exchange) -> None:
    a, _ = prepare(x, 3, configs={"share.auto.offset.reset": "latest"})
    a.fetch("old records are skipped", MaxWaitMs=2_000)
    produce(x, a.topic, 2)
    a.fetch("new records are delivered")


def scenario_start_by_duration(x: Exchange) -> None:
    a, _ = prepare(x, 3, configs={"share.auto.offset.reset": "by_duration:PT1H"})
    x.produce(a.topic, batch([Record(b"recent", timestamp=int(time.time() * 1000))]))
    a.fetch("only recent records are delivered")


def scenario_reset(x: Exchange) -> None:
    topic = x.create_topic("t")
    produce(x, topic, 6)
    member = join(x, topic)
    a = Session(x, "a", topic)
    a.fetch("fetch")
    a.acknowledge("accept and close", ack(0, 5, ACCEPT), ShareSessionEpoch=-1)
    # Kafka keeps the old start offset in memory until the last consumer of the group disconnects.
    a.connection.close()
    member.send(MemberEpoch=-1)
    topics = [{"TopicName": topic.name, "Partitions": [{"StartOffset": 2}]}]
    x.require("AlterShareGroupOffsets", 0, GroupId=x.group, Topics=topics)
    join(x, topic)
    Session(x, "a", topic).fetch("fetch from the new start offset")


def scenario_deleted_records(x: Exchange) -> None:
    a, _ = prepare(x, 3, 3, 3)
    a.fetch("fetch a batch", MaxRecords=3, BatchSize=3)
    topics = [{"Name": a.topic.name, "Partitions": [{"Offset": 6}]}]
    x.require("DeleteRecords", 2, Topics=topics, TimeoutMs=30_000)
    a.acknowledge("accept deleted records", ack(0, 2, ACCEPT))
    a.fetch_through("fetch from the log start offset", 8)
    x.delete_topic(a.topic)
    a.acknowledge("acknowledge a deleted topic", ack(6, 8, ACCEPT))


def write_transactions(x: Exchange, topic: Topic) -> Producer:
    """Offsets 0-1 are committed, 3-4 are aborted, 6 is outside of transactions, and 7 is in an open one."""
    producer = Producer(x)
    for committed in (True, False):
        producer.send(topic, b"one", b"two")
        producer.end(committed)
    produce(x, topic, 1)
    producer.send(topic, b"open")
    return producer


def scenario_read_committed(x: Exchange) -> None:
    a, _ = prepare(x, configs={"share.isolation.level": "read_committed"})
    producer = write_transactions(x, a.topic)
    a.fetch_through("aborted and open transactions are hidden", 6)
    a.poll("the open transaction is not delivered")
    producer.end(committed=True)
    a.fetch_through("the commit reveals the record", 7)


def scenario_read_uncommitted(x: Exchange) -> None:
    a, _ = prepare(x)
    write_transactions(x, a.topic)
    a.fetch_through("all records are delivered", 7)


def note_dead_letters(x: Exchange, label: str, topic: Topic, count: int) -> None:
    def read() -> list[Record]:
        topics = [{"Topic": topic.name, "Partitions": [{"PartitionMaxBytes": 1 << 20}]}]
        response = x.require("Fetch", 12, Topics=topics)
        return read_records(response["Responses"][0]["Partitions"][0]["Records"] or b"")

    for record in x.until(label, read, lambda records: len(records) >= count):
        # The header with the cause contains a message, whose wording is not compared.
        headers = {
            name: "text" if name.endswith("message") else value for name, value in record.headers.items()
        }
        shown = (
            f"key {record.key!r} value {record.value!r} original timestamp {record.timestamp == TIMESTAMP}"
        )
        x.note(f"{label} {record.offset}", f"{shown} headers {sorted(headers.items())}")


def scenario_dead_letters(x: Exchange) -> None:
    name = f"dlq.{x.topic_name('letters')}"
    configs = [{"Name": key, "Value": value} for key, value in DEAD_LETTER_TOPIC.items()]
    x.require(
        "CreateTopics",
        7,
        Topics=[{"Name": name, "NumPartitions": 1, "ReplicationFactor": 1, "Configs": configs}],
    )
    letters = x.await_topic(name, 1)
    a, _ = prepare(x, 3, configs={"errors.deadletterqueue.topic.name": name, "share.delivery.count.limit": 2})
    a.fetch("fetch")
    a.acknowledge("reject, release and accept", ack(0, 2, REJECT, RELEASE, ACCEPT))
    note_dead_letters(x, "after the rejection, letter", letters, 1)
    a.fetch("fetch the released record")
    a.acknowledge("release at the limit", ack(1, 1, RELEASE))
    note_dead_letters(x, "after the limit, letter", letters, 2)
    x.until("the records are archived", lambda: lag(x) == 0)


def scenario_copied_dead_letters(x: Exchange) -> None:
    name = f"dlq.{x.topic_name('letters')}"
    configs = {"errors.deadletterqueue.topic.name": name, "errors.deadletterqueue.copy.record.enable": "true"}
    a, _ = prepare(x, configs=configs)
    x.produce(a.topic, batch([Record(b"value", b"key", headers={"own": b"header"})]))
    a.fetch("fetch")
    a.acknowledge("reject", ack(0, 0, REJECT))
    note_dead_letters(x, "letter", x.await_topic(name, 1), 1)
    created = x.configs(TOPIC_RESOURCE, name)
    x.note("the created topic", [created[key]["Value"] for key in DEAD_LETTER_TOPIC])
    x.until("the records are archived", lambda: lag(x) == 0)


def scenario_unusable_dead_letter_topic(x: Exchange) -> None:
    letters = x.create_topic("letters")
    a, _ = prepare(x, 1, configs={"errors.deadletterqueue.topic.name": letters.name})
    a.fetch("fetch")
    a.acknowledge("reject", ack(0, 0, REJECT))
    x.until("the records are archived", lambda: lag(x) == 0)
    topics = [{"Name": letters.name, "Partitions": [{"Timestamp": -1}]}]
    response = x.require("ListOffsets", 7, ReplicaId=-1, Topics=topics)
    x.note("the number of letters", response["Topics"][0]["Partitions"][0]["Offset"])
