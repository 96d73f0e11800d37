// The matrix driver for kafkajs.

const { CompressionTypes, Kafka, logLevel } = require("kafkajs");

const PARTITIONS = 3;
const RECORDS = 20;

const [bootstrap, name, ...topics] = process.argv.slice(2);
const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING });

/**
 * Prints the records of a topic from its start. kafkajs can read only as a member of a group.
 *
 * @param {string} groupId
 * @param {string} topic
 * @param {(value: string) => boolean} isLast
 */
async function consume(groupId, topic, isLast) {
  const consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100 });
  await consumer.connect();
  await consumer.subscribe({ topic, fromBeginning: true });
  await new Promise((resolve, reject) => {
    let finished = false;
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.on(consumer.events.END_BATCH_PROCESS, () => finished && resolve(undefined));
    /** @type {import("kafkajs").EachMessageHandler} */
    const eachMessage = async ({ message }) => {
      const value = message.value?.toString() ?? "";
      console.log(topic, message.offset, message.timestamp, message.key?.toString() ?? "", value);
      finished = isLast(value);
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
}

/** @param {string[]} codecs */
async function write(codecs) {
  const producer = kafka.producer();
  await producer.connect();
  const messages = [0, 1, 2].map((key) => ({ key: `${key}`, value: `${name}/${key}/${"x".repeat(100)}` }));
  for (const codec of codecs) {
    const compression = codec === "gzip" ? CompressionTypes.GZIP : CompressionTypes.None;
    await producer.send({ topic: `exchange-${codec}`, compression, messages });
  }
  await producer.disconnect();
}

async function main() {
  if (topics[0] === "--write") return write(topics.slice(1));
  const admin = kafka.admin();
  await admin.connect();
  await admin.createTopics({ topics: [{ topic: name, numPartitions: PARTITIONS, replicationFactor: 1 }] });
  await admin.disconnect();

  const producer = kafka.producer();
  await producer.connect();
  for (let number = 0; number < RECORDS; number++) {
    await producer.send({ topic: name, messages: [{ key: `${number}`, value: `${number}` }] });
  }
  await producer.disconnect();

  let seen = 0;
  await consume(name, name, () => ++seen === RECORDS);
  for (const topic of topics) {
    await consume(`${name}-${topic}`, topic, (value) => value === "end");
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
