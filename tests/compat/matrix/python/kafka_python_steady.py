"""The steady driver for kafka-python."""

from kafka import ConsumerRebalanceListener, KafkaConsumer, KafkaProducer

from steady import BOOTSTRAP, INPUT, NAME, OUTPUT, report, run

producer = KafkaProducer(bootstrap_servers=BOOTSTRAP.split(","))


class Listener(ConsumerRebalanceListener):  # type: ignore[misc]  # kafka-python has no type annotations.
    def on_partitions_revoked(self, _partitions: object) -> None:
        pass

    def on_partitions_assigned(self, _partitions: object) -> None:
        report("assigned")


def write(value: str) -> None:
    future = producer.send(OUTPUT, value.encode())
    future.add_callback(lambda _: report("written", value))
    future.add_errback(lambda error: report("failed", value, repr(error)))


def consume() -> None:
    consumer = KafkaConsumer(bootstrap_servers=BOOTSTRAP.split(","), group_id=NAME)
    consumer.subscribe([INPUT], listener=Listener())
    for record in consumer:
        report("read", record.value.decode())


run(write, consume)
