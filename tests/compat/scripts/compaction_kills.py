"""Writes keys again and again while the broker compacts and is killed, then reads: the newest value of each is there."""

import random
import sys

from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from talk import told, until

BOOTSTRAP, ROUNDS = sys.argv[1], int(sys.argv[2])
TOPIC, KEYS, RECORDS_PER_ROUND = "compacted", 2_000, 5_000


def write(newest, number):
    source = random.Random(number)
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True, "linger.ms": 5})
    for _ in range(RECORDS_PER_ROUND):
        key, value = f"key-{source.randrange(KEYS)}", f"{number}-{source.randrange(1 << 30)}"
        producer.produce(TOPIC, value, key)
        newest[key] = value
    assert producer.flush(60) == 0


def read():
    config = {"bootstrap.servers": BOOTSTRAP, "group.id": "reader", "enable.partition.eof": True}
    consumer = Consumer({**config, "enable.auto.commit": False})
    consumer.assign([TopicPartition(TOPIC, 0, 0)])
    found, count = {}, 0
    while True:
        message = consumer.poll(30)
        assert message is not None, f"the reader stands still behind {count} records"
        if message.error():
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            consumer.close()
            return found, count
        found[message.key().decode()] = message.value().decode()
        count += 1


def main():
    config = {"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0.001"}
    admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
    for future in admin.create_topics([NewTopic(TOPIC, 1, 1, config=config)]).values():
        future.result()
    newest = {}
    for number in range(ROUNDS):
        write(newest, number)
        print("written", flush=True)
        told()
        found, _ = read()
        wrong = [key for key, value in newest.items() if found.get(key) != value]
        assert found == newest, f"round {number}: {len(wrong)} of {len(newest)} keys lost their newest value"
        if number == ROUNDS // 2:
            # However slow the machine is, the remaining kills hit a log that has been compacted.
            written = RECORDS_PER_ROUND * (number + 1)
            until(lambda: read()[1] < written, "nothing was compacted", 120)


main()
