"""Creates topics, and waits until their partitions are served."""

import time

from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

TIMEOUT_S = 120
# A broker returns these errors while a partition or coordinator loads or moves. librdkafka does not retry all of its calls.
TRANSIENT = ("NOT_LEADER_FOR_PARTITION", "LEADER_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS",
             "COORDINATOR_NOT_AVAILABLE", "NOT_COORDINATOR")


def when_served(call):
    """Returns the result of the call, which is repeated while it fails with a transient error."""
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            return call()
        except KafkaException as error:
            if error.args[0].name() not in TRANSIENT or time.monotonic() > deadline:
                raise
        time.sleep(0.05)


def create_topics(bootstrap, partitions, *names, config=None):
    admin = AdminClient({"bootstrap.servers": bootstrap})
    # Records may be as old as a test likes.
    config = {"retention.ms": "-1"} | (config or {})
    topics = [NewTopic(name, partitions, 1, config=config) for name in names]
    for future in admin.create_topics(topics).values():
        future.result(60)
