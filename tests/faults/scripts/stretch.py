"""Reads a stretch of each partition of a topic that an idempotent produce.py wrote.

stretch.py read BOOTSTRAP TOPIC PARTITIONS SIZE FIRST END
    Says "read N" once it has all offsets from FIRST to before END. It waits for them as long as the test lets it.
stretch.py past-gap BOOTSTRAP TOPIC PARTITIONS SIZE END
    Reads from the begin up to END. Says "gap PARTITION FIRST END" for offsets that have no records, then "read N".
stretch.py refused BOOTSTRAP TOPIC
    Asks the leader of partition 0 for its first record, twice on one connection. Each answer must be one that a client repeats,
    and have no records. Says "refused CODE MS" for each.
"""

import socket
import struct
import sys
import time

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

from payload import number_of
from talk import LIMIT_S, check, say

ACTION, BOOTSTRAP, TOPIC = sys.argv[1:4]
# NONE without records, REQUEST_TIMED_OUT, KAFKA_STORAGE_ERROR.
RETRIABLE = (0, 7, 56)
NOT_LEADER = 6


def read(partitions, size, first, end, gaps=False):
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "unused", "enable.auto.commit": False, "check.crcs": True,
                         "auto.offset.reset": "error", "reconnect.backoff.max.ms": 200, "fetch.queue.backoff.ms": 10,
                         "log_level": 2})
    consumer.assign([TopicPartition(TOPIC, partition, first) for partition in range(partitions)])
    position, count = [first] * partitions, 0
    while min(position) < end:
        for message in consumer.consume(500, 0.1):
            check(message.error() is None, message.error())
            partition, offset = message.partition(), message.offset()
            if gaps and offset > position[partition]:
                say("gap", partition, position[partition], offset)
            else:
                check(offset == position[partition], "offset", offset, "of", partition, "in place of", position[partition])
            number = number_of(message.value(), size)
            check(number is not None, "another record's bytes at", partition, offset)
            check(gaps or number == offset * partitions + partition, "record", number, "at", partition, offset)
            position[partition] = offset + 1
            count += offset < end
    say("read", count)


def fetch_first(connection):
    """Fetch, version 6, the first that knows KAFKA_STORAGE_ERROR: the error, and the bytes of records."""
    name = TOPIC.encode()
    request = struct.pack(f">hhih iiiib ih{len(name)}s iiqqi", 1, 6, 1, -1, -1, 100, 1, 1 << 20, 0, 1, len(name), name,
                          1, 0, 0, -1, 1 << 20)
    connection.write(struct.pack(">i", len(request)) + request)
    connection.flush()
    size = connection.read(4)
    check(len(size) == 4, "the node has closed the connection")
    answer = connection.read(int.from_bytes(size, "big"))
    # Behind correlation id, throttle time and the one topic: the one partition's error, three offsets, aborted transactions.
    error, _, _, _, _, records = struct.unpack_from(">hqqqii", answer, 4 + 4 + 4 + 2 + len(name) + 4 + 4)
    return error, max(records, 0)


def refused():
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP, "log_level": 2})
    end = time.monotonic() + LIMIT_S
    while time.monotonic() < end:
        cluster = admin.list_topics(TOPIC, timeout=LIMIT_S)
        leader = cluster.brokers.get(cluster.topics[TOPIC].partitions[0].leader)
        if leader is None:
            continue
        with socket.create_connection((leader.host, leader.port), LIMIT_S) as plain, plain.makefile("rwb") as connection:
            for _ in range(2):
                start = time.monotonic()
                error, records = fetch_first(connection)
                if error == NOT_LEADER:  # it has just moved
                    break
                check(error in RETRIABLE and records == 0, "error", error, "with", records, "bytes of records")
                say("refused", error, round((time.monotonic() - start) * 1_000))
            else:
                return
        time.sleep(0.1)
    check(False, "nobody leads the partition")


numbers = list(map(int, sys.argv[4:]))
if ACTION == "read":
    read(*numbers)
elif ACTION == "past-gap":
    read(*numbers[:2], 0, numbers[2], gaps=True)
else:
    check(ACTION == "refused", "no such action:", ACTION)
    refused()
