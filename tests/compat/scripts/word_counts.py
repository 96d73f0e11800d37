"""Writes lines of words and reads the running count of each word: every count is to come once and in order.

word_counts.py BOOTSTRAP WORDS

It stops writing after WORDS words, or when the test sends "enough". It answers "more" when words that were
written after that request have been counted.
"""

import sys
from collections import Counter

from confluent_kafka import Consumer, Producer, TopicPartition

from numbered import Progress
from talk import check, say, told_already
from topics import create_topics

BOOTSTRAP, WORDS = sys.argv[1], int(sys.argv[2])
PARTITIONS = 3
WORDS_PER_LINE = 5
VOCABULARY = 23
LINES_AT_ONCE = 5
MORE_WORDS = 200
# The application can catch up with this many words on a busy machine.
MAX_BACKLOG = 1_000

create_topics(BOOTSTRAP, PARTITIONS, "lines", "counts")
say("ready")
producer = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True})
consumer = Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "none", "isolation.level": "read_committed",
                     "enable.auto.commit": False})
consumer.assign([TopicPartition("counts", partition, 0) for partition in range(PARTITIONS)])
written, counted, progress = Counter(), Counter(), Progress()
lines, goal = 0, None
while lines * WORDS_PER_LINE < WORDS or counted != written:
    match told_already():
        case "enough":
            WORDS = 0
        case "more":
            goal = written.total() + MORE_WORDS
    if goal is not None and counted.total() >= goal:
        goal = None
        say("more")
    writes = lines * WORDS_PER_LINE < min(WORDS, counted.total() + MAX_BACKLOG)
    for _ in range(LINES_AT_ONCE if writes else 0):
        words = [f"word-{(lines * place + place) % VOCABULARY}" for place in range(WORDS_PER_LINE)]
        producer.produce("lines", " ".join(words), partition=lines % PARTITIONS)
        written.update(words)
        lines += 1
    producer.poll(0)
    for message in consumer.consume(500, 0.05):
        check(not message.error(), message.error())
        word, count = message.key().decode(), int(message.value())
        check(count == counted[word] + 1, f"{word} is counted {count} after {counted[word]}")
        counted[word] = count
    progress.reached(counted.total())
consumer.close()
say("done")
