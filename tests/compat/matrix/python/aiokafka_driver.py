"""The matrix driver for aiokafka."""

import asyncio

from aiokafka import AIOKafkaConsumer, AIOKafkaProducer, TopicPartition
from aiokafka.admin import AIOKafkaAdminClient, NewTopic

from driver import BOOTSTRAP, CODECS, END, EXCHANGED, NAME, PARTITIONS, TOPICS, VALUES, report


def new_consumer(*topics: str) -> AIOKafkaConsumer:
    return AIOKafkaConsumer(
        *topics,
        bootstrap_servers=BOOTSTRAP,
        group_id=NAME if topics else None,
        auto_offset_reset="earliest",
        enable_auto_commit=False,
        isolation_level="read_committed",
    )


async def write() -> None:
    for codec in CODECS:
        compression = None if codec == "none" else codec
        producer = AIOKafkaProducer(bootstrap_servers=BOOTSTRAP, compression_type=compression, linger_ms=50)
        async with producer:
            await asyncio.gather(
                *[await producer.send(f"exchange-{codec}", value, key) for key, value in EXCHANGED]
            )


async def main() -> None:
    admin = AIOKafkaAdminClient(bootstrap_servers=BOOTSTRAP)
    await admin.start()
    await admin.create_topics([NewTopic(NAME, PARTITIONS, 1)])
    await admin.close()

    async with AIOKafkaProducer(bootstrap_servers=BOOTSTRAP) as producer:
        for value in VALUES:
            await producer.send_and_wait(NAME, value, value)

    async with new_consumer(NAME) as consumer:
        for _ in VALUES:
            record = await consumer.getone()
            report(NAME, record.offset, record.timestamp, record.key, record.value)
        await consumer.commit()

    for topic in TOPICS:
        async with new_consumer() as consumer:
            consumer.assign([TopicPartition(topic, 0)])
            async for record in consumer:
                report(topic, record.offset, record.timestamp, record.key, record.value)
                if record.value == END:
                    break


asyncio.run(write() if CODECS else main())
