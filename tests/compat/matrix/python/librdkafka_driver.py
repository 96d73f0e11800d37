"""The matrix driver for librdkafka, through confluent-kafka."""

import sys
from collections.abc import Iterator
from itertools import islice

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from driver import BOOTSTRAP, CODECS, END, EXCHANGED, NAME, PARTITIONS, TOPICS, VALUES, report


def delivered(error: KafkaError | None, _message: Message) -> None:
    if error is not None:
        raise KafkaException(error)


def new_consumer() -> Consumer:
    return Consumer(
        {
            "bootstrap.servers": BOOTSTRAP,
            "group.id": NAME,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "check.crcs": True,
        }
    )


def messages(consumer: Consumer) -> Iterator[Message]:
    while True:
        if (message := consumer.poll(0.1)) is None:
            continue
        if message.error() is not None:
            raise KafkaException(message.error())
        yield message


for codec in CODECS:
    producer = Producer({"bootstrap.servers": BOOTSTRAP, "compression.type": codec})
    for key, value in EXCHANGED:
        producer.produce(f"exchange-{codec}", value, key, on_delivery=delivered)
    producer.flush()
if CODECS:
    sys.exit()

admin = AdminClient({"bootstrap.servers": BOOTSTRAP})
admin.create_topics([NewTopic(NAME, PARTITIONS, 1)])[NAME].result()

producer = Producer({"bootstrap.servers": BOOTSTRAP})
for value in VALUES:
    producer.produce(NAME, value, value, on_delivery=delivered)
producer.flush()

consumer = new_consumer()
consumer.subscribe([NAME])
for message in islice(messages(consumer), len(VALUES)):
    report(NAME, message.offset(), message.timestamp()[1], message.key(), message.value())
consumer.commit(asynchronous=False)
consumer.close()

for topic in TOPICS:
    consumer = new_consumer()
    consumer.assign([TopicPartition(topic, 0)])
    for message in messages(consumer):
        report(topic, message.offset(), message.timestamp()[1], message.key(), message.value())
        if message.value() == END:
            break
    consumer.close()
