"""Java and librdkafka members in one consumer group (KIP-848), under a steady load.

consumer_group.py BOOTSTRAP TOPIC GROUP JAVA...

JAVA is the command that runs Members.java. The script prints "going" when the group has settled, and then
answers each request of the test with the same word:

more        waits until records that are written from now on have been processed
join        adds a member with the classic protocol, and waits until the group has settled
leave       removes that member, and waits until the group has settled
rebalances  also prints how often a partition has been assigned, revoked or lost
enough      checks that all records are processed and committed, and that no partition ever had two owners
"""

import sys
import threading
from collections import Counter
from functools import partial

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaError, TopicPartition
from confluent_kafka.admin import AdminClient

from members import PARTITIONS, Event, JavaMembers, Source, events, record
from talk import LIMIT_S, check, say, told, until
from topics import when_served

BOOTSTRAP, TOPIC, GROUP, *JAVA = sys.argv[1:]
MORE_RECORDS = 100
CLASSIC = {"group.protocol": "classic", "heartbeat.interval.ms": 500}

errors: list[KafkaError] = []


class Member:
    """A librdkafka consumer."""

    def __init__(self, name: str, config: dict[str, str | int]) -> None:
        self.name = name
        common = {"bootstrap.servers": BOOTSTRAP, "group.id": GROUP, "client.id": name}
        offsets = {"auto.offset.reset": "earliest", "auto.commit.interval.ms": 200}
        self.consumer = Consumer(common | offsets | config)
        self.leaving = threading.Event()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def changed(self, kind: str, _consumer: Consumer, partitions: list[TopicPartition]) -> None:
        for partition in partitions:
            record(kind, self.name, partition.partition)

    def run(self) -> None:
        kinds = {"on_assign": "assigned", "on_revoke": "revoked", "on_lost": "lost"}
        self.consumer.subscribe(
            [TOPIC], **{name: partial(self.changed, kind) for name, kind in kinds.items()}
        )
        while not self.leaving.is_set():
            if (message := self.consumer.poll(0.1)) is None:
                continue
            if message.error() is None:
                record("processed", self.name, int(message.value()))
            else:
                errors.append(message.error())
        self.consumer.close()

    def leave(self) -> None:
        self.leaving.set()
        self.thread.join(LIMIT_S)
        check(not self.thread.is_alive(), self.name, "does not leave")


def changes() -> list[Event]:
    return sorted(events["assigned"] + events["revoked"] + events["lost"])


def owners() -> dict[int, str]:
    last = {event.number: event for event in changes()}
    return {partition: event.member for partition, event in last.items() if event.kind == "assigned"}


def until_settled(members: int) -> None:
    shares = sorted(Counter(partition % members for partition in range(PARTITIONS)).values())
    until(lambda: sorted(Counter(owners().values()).values()) == shares, lambda: f"the owners are {owners()}")


def check_single_owners() -> None:
    owner: dict[int, str] = {}
    for event in changes():
        if event.kind == "assigned":
            check(owner.setdefault(event.number, event.member) == event.member, event, "while", owner)
        else:
            owner.pop(event.number, None)


def committed(admin: AdminClient) -> int:
    request = [ConsumerGroupTopicPartitions(GROUP)]
    found = when_served(lambda: admin.list_consumer_group_offsets(request)[GROUP].result(LIMIT_S))
    return sum(partition.offset for partition in found.topic_partitions)


def main() -> None:
    source = Source(BOOTSTRAP, TOPIC)
    java = JavaMembers([*JAVA, BOOTSTRAP, TOPIC, GROUP, "consumer", "java-1", "java-2"])
    members = [Member("librdkafka", {"group.protocol": "consumer"})]
    until_settled(3)
    say("going")
    while (request := told()) != "enough":
        if request == "more":
            java.until_processed(source.sent + MORE_RECORDS)
        elif request == "join":
            members.append(Member("classic", CLASSIC))
            until_settled(4)
        elif request == "leave":
            members.pop().leave()
            until_settled(3)
        say(request, len(changes()))
    source.stop()
    java.until_processed(source.sent)
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    until(
        lambda: committed(admin) == source.sent, lambda: f"{committed(admin)} of {source.sent} are committed"
    )
    java.stop()
    members.pop().leave()
    check(not errors, "librdkafka has reported", errors[:3])
    check(not events["lost"], "a member was fenced:", events["lost"])
    check_single_owners()
    say("enough", source.sent, "records,", len(events["processed"]) - source.sent, "processed again")


main()
