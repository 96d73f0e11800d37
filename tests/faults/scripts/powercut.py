"""Produces inside User Mode Linux, and marks in the log of the disk's writes how much was acknowledged.

powercut.py BOOTSTRAP TOPIC HISTORY MARKS METADATA_DIR
HISTORY is as produce.py writes it; mark "aN" follows the first N lines.
A second topic with many partitions makes some commits so large that the quorum stores them outside sled.
The script continues beyond MARKS until that has happened.
"""

import glob
import subprocess
import sys
import time

from confluent_kafka import KafkaException, Producer

from payload import payload
from seeded import chance
from talk import check, say
from topics import create_topics

BOOTSTRAP, TOPIC, HISTORY, MARKS, METADATA_DIR = sys.argv[1:]
PARTITIONS, SIZE, RECORDS_PER_MARK = 3, 1_500, 30
WIDE_TOPIC, WIDE_PARTITIONS, MARKS_PER_WIDE_ROUND = "wide", 800, 12
MAX_EXTRA_MARKS = 600


def created():
    try:
        create_topics(BOOTSTRAP, PARTITIONS, TOPIC)
        return True
    except KafkaException:
        return False


deadline = time.monotonic() + 120
while not created():
    check(time.monotonic() < deadline, "the node does not answer")
    time.sleep(0.2)  # the node starts
producer = Producer({"bootstrap.servers": BOOTSTRAP, "acks": "all", "enable.idempotence": True, "linger.ms": 1})
create_topics(BOOTSTRAP, WIDE_PARTITIONS, WIDE_TOPIC)
lines = []


def delivered(error, message):
    check(error is None, error)
    lines.append(f"a {message.partition()} {message.offset()} {int.from_bytes(message.value()[:8], 'big')}\n")


number = 0
written = 0
with open(HISTORY, "w") as history:
    for mark in range(1, int(MARKS) + MAX_EXTRA_MARKS):
        for partition in range(WIDE_PARTITIONS if mark % MARKS_PER_WIDE_ROUND == 1 else 0):
            # Irregular timestamps keep the packed commit large.
            producer.produce(WIDE_TOPIC, b"", partition=partition, timestamp=chance.randrange(1, 1 << 40))
        for _ in range(RECORDS_PER_MARK):
            producer.produce(TOPIC, payload(number, SIZE), partition=number % PARTITIONS, on_delivery=delivered)
            number += 1
        check(producer.flush(60) == 0)
        history.writelines(lines[written:])
        history.flush()
        written = len(lines)
        subprocess.run(["dmsetup", "message", "logged", "0", "mark", f"a{written}"], check=True)
        if mark >= int(MARKS) and glob.glob(f"{METADATA_DIR}/log/large/*"):
            break
say("marked", written)
