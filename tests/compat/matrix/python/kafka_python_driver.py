"""The matrix driver for kafka-python."""

import sys
from itertools import islice

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import NewTopic

from driver import BOOTSTRAP, CODECS, END, EXCHANGED, NAME, PARTITIONS, TOPICS, VALUES, report


def new_consumer() -> KafkaConsumer:
    # Release 2.0 has no isolation level.
    isolated = "isolation_level" in KafkaConsumer.DEFAULT_CONFIG
    return KafkaConsumer(
        bootstrap_servers=BOOTSTRAP,
        group_id=NAME,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        **({"isolation_level": "read_committed"} if isolated else {}),
    )


for codec in CODECS:
    compression = None if codec == "none" else codec
    producer = KafkaProducer(bootstrap_servers=BOOTSTRAP, compression_type=compression, linger_ms=50)
    for result in [producer.send(f"exchange-{codec}", value, key) for key, value in EXCHANGED]:
        result.get()
    producer.close()
if CODECS:
    sys.exit()

admin = KafkaAdminClient(bootstrap_servers=BOOTSTRAP)
admin.create_topics([NewTopic(NAME, PARTITIONS, 1)])
admin.close()

producer = KafkaProducer(bootstrap_servers=BOOTSTRAP, retries=5)
for value in VALUES:
    producer.send(NAME, value, value).get()
producer.close()

consumer = new_consumer()
consumer.subscribe([NAME])
for record in islice(consumer, len(VALUES)):
    report(NAME, record.offset, record.timestamp, record.key, record.value)
consumer.commit()
consumer.close()

for topic in TOPICS:
    consumer = new_consumer()
    consumer.assign([TopicPartition(topic, 0)])
    for record in consumer:
        report(topic, record.offset, record.timestamp, record.key, record.value)
        if record.value == END:
            break
    consumer.close()
