"""The steady driver for librdkafka, through confluent-kafka."""

from confluent_kafka import Consumer, KafkaError, Message, Producer

from steady import BOOTSTRAP, INPUT, NAME, OUTPUT, report, run

producer = Producer({"bootstrap.servers": BOOTSTRAP})


def write(value: str) -> None:
    def delivered(error: KafkaError | None, _message: Message) -> None:
        if error is None:
            report("written", value)
        else:
            report("failed", value, error)

    producer.produce(OUTPUT, value.encode(), on_delivery=delivered)


def serve_callbacks() -> None:
    while True:
        producer.poll(1)


def consume() -> None:
    consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": NAME})
    consumer.subscribe([INPUT], on_assign=lambda *_: report("assigned"))
    while True:
        if (message := consumer.poll(1)) is not None and message.error() is None:
            report("read", (message.value() or b"").decode())


run(write, serve_callbacks, consume)
