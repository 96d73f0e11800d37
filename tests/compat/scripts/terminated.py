"""Leaves a transaction open until an operator has terminated it, and checks that the producer is then fenced.

terminated.py BOOTSTRAP TOPIC TRANSACTIONAL-ID
"""

import sys

from confluent_kafka import KafkaException, Producer

from talk import check, say, told

BOOTSTRAP, TOPIC, TRANSACTIONAL_ID = sys.argv[1:]

producer = Producer(
    {"bootstrap.servers": BOOTSTRAP, "transactional.id": TRANSACTIONAL_ID, "transaction.timeout.ms": 600_000}
)
producer.init_transactions(60)
producer.begin_transaction()
producer.produce(TOPIC, "uncommitted", partition=0)
check(producer.flush(60) == 0)
say("open")
check(told() == "terminated")
try:
    producer.commit_transaction(60)
except KafkaException as error:
    check(error.args[0].fatal(), error)
    say("fenced")
