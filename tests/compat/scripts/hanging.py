"""Leaves a transaction that no coordinator knows, as a batch does that comes behind the end of its own, and reads what waits for it.

hanging.py BOOTSTRAP TOPIC
"""

import sys

from confluent_kafka import Consumer, Producer, TopicPartition

from talk import check, messages, say
from topics import create_topics
from wire import Connection, batch

BOOTSTRAP, TOPIC = sys.argv[1:]
TRANSACTIONAL = 0x10
PRODUCE = [("transactional", "nstr"), ("acks", "i16"), ("timeout", "i32"),
           ("topics", [("name", "str"), ("partitions", [("index", "i32"), ("records", "bytes")])])]
PRODUCED = [("topics", [("name", "str"), ("partitions", [
    ("index", "i32"), ("error", "i16"), ("base", "i64"), ("append_time", "i64"), ("start", "i64")])]), ("throttle", "i32")]

create_topics(BOOTSTRAP, 1, TOPIC)
records = batch(b"left behind", producer=(4_711, 0, 0), attributes=TRANSACTIONAL)
request = {"transactional": "gone", "acks": -1, "timeout": 30_000,
           "topics": [{"name": TOPIC, "partitions": [{"index": 0, "records": records}]}]}
answer = Connection(BOOTSTRAP).call(0, 5, PRODUCE, request, PRODUCED)
check(answer["topics"][0]["partitions"][0]["error"] == 0, answer)
producer = Producer({"bootstrap.servers": BOOTSTRAP})
producer.produce(TOPIC, "waits")
check(producer.flush(60) == 0)

consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "none", "isolation.level": "read_committed",
                     "enable.auto.commit": False})
consumer.assign([TopicPartition(TOPIC, 0, 0)])
check(consumer.poll(2) is None, "nothing can be read behind an open transaction")
say("hanging")
check(next(messages(consumer)).value() == b"waits")
consumer.close()
say("read")
