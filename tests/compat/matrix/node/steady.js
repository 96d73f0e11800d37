// The steady driver for kafkajs. scripts/moves_felt.py describes its input and output.

const { createInterface } = require("node:readline");
const { Kafka, logLevel } = require("kafkajs");

const [bootstrap, name] = process.argv.slice(2);
const kafka = new Kafka({ brokers: bootstrap.split(","), logLevel: logLevel.NOTHING });

async function main() {
  const consumer = kafka.consumer({ groupId: name });
  await consumer.connect();
  await consumer.subscribe({ topic: `${name}-in` });
  consumer.on(consumer.events.GROUP_JOIN, () => console.log("assigned"));
  await consumer.run({ eachMessage: async ({ message }) => console.log(`read ${message.value}`) });

  const producer = kafka.producer();
  await producer.connect();
  for await (const value of createInterface({ input: process.stdin })) {
    await producer.send({ topic: `${name}-out`, messages: [{ value }] }).then(
      () => console.log(`written ${value}`),
      (error) => console.log(`failed ${value} ${error}`),
    );
  }
  process.exit(0);
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
