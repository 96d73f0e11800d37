"""The matrix driver for librdkafka in a consumer group (KIP-848) or a share group."""

from collections.abc import Callable, Iterable

from confluent_kafka import Consumer, KafkaException, Message, ShareConsumer

from driver import BOOTSTRAP, END, MODE, NAME, TOPICS, report

POLL_S = 0.1
COMMON = {"bootstrap.servers": BOOTSTRAP, "check.crcs": True, "fetch.wait.max.ms": 100}


def read_to_end(poll: Callable[[], Iterable[Message]]) -> None:
    unfinished: set[str | None] = set(TOPICS)
    while unfinished:
        for message in poll():
            if message.error() is not None:
                raise KafkaException(message.error())
            report(message.topic(), message.offset(), message.timestamp()[1], message.key(), message.value())
            if message.value() == END:
                unfinished.discard(message.topic())


def consume() -> None:
    config = {"group.protocol": "consumer", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer({**COMMON, **config, "group.id": f"{NAME}-consumer"})
    consumer.subscribe(TOPICS)
    read_to_end(lambda: consumer.consume(500, POLL_S))
    consumer.commit(asynchronous=False)
    consumer.close()


def share() -> None:
    consumer = ShareConsumer({**COMMON, "group.id": f"{NAME}-share"})
    consumer.subscribe(TOPICS)

    def poll_and_acknowledge() -> list[Message]:
        messages = list(consumer.poll(POLL_S))
        for error in consumer.commit_sync().values():
            if error is not None:
                raise error
        return messages

    read_to_end(poll_and_acknowledge)
    consumer.close()


if MODE == "--share":
    share()
else:
    consume()
