"""A member of a group that follows a topic of produce.py at its tail and commits, beside groups that committed once and are silent.

tail.py BOOTSTRAP TOPIC PARTITIONS SIZE
Says "following". Each record must come once, in order and as it was written, and the member must never lose its partitions.
Told "reach OFFSET": says "reached COMMITS" once that offset is committed in each partition, and all groups have what they committed.
Before it commits anew it looks at what was acknowledged so far: a later commit would cover one that was lost.
Told "stop": ends.
"""

import sys
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition

from payload import number_of
from talk import check, say, told_already, until

BOOTSTRAP, TOPIC = sys.argv[1:3]
PARTITIONS, SIZE = map(int, sys.argv[3:5])
# Their names spread over the partitions of __consumer_offsets.
SILENT_GROUPS = 5
COMMIT_EVERY_S = 0.2
# What a client hears while a coordinator moves.
MOVING = ("NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS", "_WAIT_COORD", "_TRANSPORT")


def member_of(group):
    return Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": group, "enable.auto.commit": False, "check.crcs": True,
                     "auto.offset.reset": "error", "reconnect.backoff.max.ms": 200, "fetch.error.backoff.ms": 100,
                     "log_level": 2})


def places(offsets):
    return [TopicPartition(TOPIC, partition, offset) for partition, offset in enumerate(offsets)]


def unless_moving(call):
    try:
        answer = call()
    except KafkaException as error:
        check(error.args[0].name() in MOVING, error)
        return None
    check(all(place.error is None for place in answer), answer)
    return [place.offset for place in answer]


def commit(client, offsets):
    until(lambda: unless_moving(lambda: client.commit(offsets=places(offsets), asynchronous=False)), "a commit")


def has(client, offsets):
    found = until(lambda: unless_moving(lambda: client.committed(places(offsets), timeout=60)), "committed offsets")
    check(found == offsets, "committed", offsets, "but found", found)


silent = [(member_of(f"silent-{number}"), [number + 1] * PARTITIONS) for number in range(SILENT_GROUPS)]
consumer, committed = member_of("tail"), [0] * PARTITIONS
for client, offsets in [*silent, (consumer, committed)]:
    commit(client, offsets)
lost = []
consumer.subscribe([TOPIC], on_revoke=lambda _, gone: lost.append(gone), on_lost=lambda _, gone: lost.append(gone))
say("following")
position, goal, commits, last_commit = list(committed), None, 0, time.monotonic()
while (word := told_already()) != "stop":
    if word is not None:
        goal = int(word.split()[1])
        for client, offsets in [*silent, (consumer, committed)]:
            has(client, offsets)
    for message in consumer.consume(500, 0.05):
        check(message.error() is None, message.error())
        partition, offset = message.partition(), message.offset()
        check(offset == position[partition], "offset", offset, "of", partition, "comes in place of", position[partition])
        check(number_of(message.value(), SIZE) == offset * PARTITIONS + partition, "another record at", partition, offset)
        position[partition] += 1
    check(not lost, "the member has lost", lost)
    if position != committed and time.monotonic() >= last_commit + COMMIT_EVERY_S:
        commit(consumer, position)
        committed, commits, last_commit = list(position), commits + 1, time.monotonic()
    if goal is not None and min(committed) >= goal:
        say("reached", commits)
        goal = None
consumer.close()
