"""Writes and reads logs without Aquifer's own client, so that the comparison does not depend on it."""

import socket
import struct
from collections.abc import Iterable

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

from clusters import Cluster, check

# Partition, offset, timestamp, key and value.
Record = tuple[int, int, int, bytes | None, bytes | None]


def producer(cluster: Cluster, **options: object) -> Producer:
    named = {name.replace("_", "."): value for name, value in options.items()}
    return Producer({"bootstrap.servers": cluster.bootstrap, "log_level": 2, **named})


def send(writer: Producer, topic: str, values: Iterable[object], keys: int = 1_000_000) -> list[str]:
    """Sends the values, and returns the errors."""
    errors: list[str] = []
    for number, value in enumerate(values):
        encoded = None if value is None else str(value)
        writer.produce(
            topic,
            encoded,
            str(number % keys),
            on_delivery=lambda error, _: errors.extend([str(error)] if error else []),
        )
        writer.poll(0)
    check(writer.flush(120) == 0, "cannot write to", topic)
    return errors


def produce(
    cluster: Cluster, topic: str, values: Iterable[object], keys: int = 1_000_000, **options: object
) -> None:
    errors = send(producer(cluster, batch_num_messages=50, **options), topic, values, keys)
    check(not errors, topic, errors[:3])


def records(cluster: Cluster, topic: str) -> list[Record]:
    """The committed records of a topic."""
    options = {
        "group.id": "unused",
        "enable.auto.commit": False,
        "enable.partition.eof": True,
        "log_level": 2,
    }
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "fetch.wait.max.ms": 50, **options})
    unread = set(consumer.list_topics(topic, 60).topics[topic].partitions)
    consumer.assign([TopicPartition(topic, index, -2) for index in unread])
    found = []
    while unread:
        message = consumer.poll(60)
        check(message is not None, "no records of", topic, "arrive from", cluster.name)
        if not message.error():
            # librdkafka reports a missing timestamp as 0 in message format 0, and as -1 in format 2.
            timestamp = max(message.timestamp()[1], 0)
            found.append((message.partition(), message.offset(), timestamp, message.key(), message.value()))
        elif message.error().code() == KafkaError._PARTITION_EOF:
            unread.discard(message.partition())
    consumer.close()
    return sorted(found)


def final_values(cluster: Cluster, topic: str) -> dict[bytes | None, Record]:
    last = {record[3]: record for record in records(cluster, topic)}
    return {key: record for key, record in last.items() if record[4] is not None}


def batches(cluster: Cluster, topic: str, partition: int) -> list[bytes]:
    """All batches of a partition, including those of aborted transactions and the markers."""
    (bounds,) = cluster.json("topic", "offsets", f"{topic}:{partition}")
    offset, found = bounds["earliest"], []
    while offset < bounds["latest"]:
        data = max((fetch(port, topic, partition, offset) for port in cluster.ports), key=len)
        check(data, "no broker of", cluster.name, "returns", topic, partition, offset)
        while len(data) >= 12 and len(data) >= (size := 12 + int.from_bytes(data[8:12])):
            batch, data = data[:size], data[size:]
            offset = int.from_bytes(batch[:8]) + int.from_bytes(batch[23:27]) + 1
            found.append(batch)
    return found


def exchange(port: int, request: bytes) -> bytes:
    with socket.create_connection(("127.0.0.1", port), 30) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return stream.read(int.from_bytes(stream.read(4)))


def fetch(port: int, topic: str, partition: int, offset: int) -> bytes:
    """Fetch version 10, which is the first one for zstd."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    header = struct.pack(">hhih", 1, 10, 1, -1) + struct.pack(">iiiibii", -1, 0, 0, 1 << 22, 0, 0, -1)
    request = (
        header
        + struct.pack(">i", 1)
        + name
        + struct.pack(">iiiqqii", 1, partition, -1, offset, -1, 1 << 22, 0)
    )
    response = exchange(port, request)
    # The headers of the response, the topic and the partition, and an empty list of aborted transactions.
    return response[18 + len(name) + 4 + 30 + 4 + 4 :]
