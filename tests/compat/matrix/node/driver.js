// The matrix driver for kafkajs.

const { Kafka, logLevel } = require("kafkajs");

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
      console.log(topic, message.offset, value);
      finished = isLast(value);
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
}

async function main() {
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
