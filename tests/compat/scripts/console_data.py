"""Creates more topics and groups than fit on a page of the console, traffic, and an open transaction.

console_data.py BOOTSTRAP TRANSACTIONAL_ID

After the input line `commit`, it checks that this transaction and the one that hanging.py left in the
topic `ledger` were aborted in the meantime.
"""

import sys
import time

from confluent_kafka import (
    Consumer,
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient

from talk import check, messages, say, told_already, until
from topics import create_topics

BOOTSTRAP, TRANSACTIONAL_ID = sys.argv[1:]
CONFIG = {"bootstrap.servers": BOOTSTRAP}
COORDINATOR_NOT_READY = {
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
}


def commit_offsets(admin: AdminClient, group: str, topic: str, offset: int) -> None:
    partitions = [TopicPartition(topic, index, offset) for index in range(3)]
    request = ConsumerGroupTopicPartitions(group, partitions)

    # The first request can precede the coordinator. librdkafka reports that per partition, without a retry.
    def is_committed() -> bool:
        result = admin.alter_consumer_group_offsets([request])[group].result(60)
        errors = {partition.error.code() for partition in result.topic_partitions if partition.error}
        check(errors <= COORDINATOR_NOT_READY, group, errors)
        return not errors

    until(is_committed, f"the offsets of {group} are committed")


def fill(producer: Producer) -> None:
    create_topics(BOOTSTRAP, 1, *(f"inventory.warehouse-{number:02}.changes" for number in range(52)))
    create_topics(BOOTSTRAP, 3, "orders", "payments", "web.clicks")
    for index in range(3):
        for number in range(100 * (index + 1)):
            producer.produce("orders", f'{{"order": {number}}}', partition=index)
    check(producer.flush(60) == 0)
    admin = AdminClient(CONFIG)
    for number in range(27):
        commit_offsets(admin, f"billing-{number:02}", "orders", 100 - number)
    commit_offsets(admin, "warehouse-export", "orders", 0)
    commit_offsets(admin, "fraud-detection", "payments", 0)


def main() -> None:
    producer = Producer(CONFIG)
    fill(producer)
    options = {"transactional.id": TRANSACTIONAL_ID, "transaction.timeout.ms": 900_000}
    transactional = Producer(CONFIG | options)
    transactional.init_transactions(60)
    transactional.begin_transaction()
    transactional.produce("payments", "pending", partition=1)
    check(transactional.flush(60) == 0)
    say("filled")
    while told_already() is None:
        producer.produce("web.clicks", "x" * 5000)
        producer.poll(0)
        time.sleep(0.2)
    try:
        transactional.commit_transaction(60)
    except KafkaException as error:
        check(error.args[0].fatal(), error)
    else:
        check(False, "the aborted transaction was committed")
    consumer = Consumer(CONFIG | {"group.id": "none", "isolation.level": "read_committed"})
    consumer.assign([TopicPartition("ledger", 0, 0)])
    check(next(messages(consumer)).value() == b"waits")
    consumer.close()
    say("aborted")


main()
