// The matrix driver for kafka-node.

const { once } = require("node:events");
const kafka = require("kafka-node");

const PARTITIONS = 3;
const RECORDS = 20;
/** The values of a message set's attributes. */
const CODECS = ["none", "gzip"];

const [kafkaHost, name, ...rest] = process.argv.slice(2);

/**
 * Calls a function that takes a callback.
 *
 * @param {(done: (error: unknown, result?: any) => void) => void} start
 * @returns {Promise<any>}
 */
function call(start) {
  return new Promise((resolve, reject) =>
    start((error, result) => (error ? reject(error) : resolve(result))),
  );
}

/**
 * Prints the records of a topic from its start, and commits. Only a member of a group uses Fetch version 2.
 *
 * @param {string} groupId
 * @param {string} topic
 * @param {(value: string) => boolean} isLast
 */
async function consume(groupId, topic, isLast) {
  const member = new kafka.ConsumerGroup(
    { kafkaHost, groupId, fromOffset: "earliest", autoCommit: false },
    topic,
  );
  await call((done) => {
    /** @param {kafka.Message & { timestamp?: Date }} message */
    const print = ({ offset, timestamp, key, value }) => {
      console.log(`${topic} ${offset} ${timestamp?.getTime() ?? -1} ${key ?? ""} ${value ?? ""}`);
      if (isLast(`${value}`)) done(null);
    };
    member.on("error", done);
    member.on("message", print);
  });
  // The member advances its offsets when it has emitted all records of a response.
  await new Promise(setImmediate);
  await call((done) => member.commit(true, done));
  member.pause();
}

async function connect() {
  const client = new kafka.KafkaClient({ kafkaHost });
  await once(client, "ready");
  return client;
}

/** @param {string[]} codecs */
async function write(codecs) {
  const producer = new kafka.Producer(await connect());
  const messages = [0, 1, 2].map(
    (key) => new kafka.KeyedMessage(`${key}`, `${name}/${key}/${"x".repeat(100)}`),
  );
  for (const codec of codecs) {
    const request = { topic: `exchange-${codec}`, messages, attributes: CODECS.indexOf(codec) };
    await call((done) => producer.send([request], done));
  }
}

/** @param {string[]} topics */
async function run(topics) {
  const client = await connect();
  const topic = { topic: name, partitions: PARTITIONS, replicationFactor: 1 };
  const failures = await call((done) => client.createTopics([topic], done));
  if (failures.length > 0) throw new Error(JSON.stringify(failures));

  const producer = new kafka.Producer(client);
  for (let number = 0; number < RECORDS; number++) {
    const messages = new kafka.KeyedMessage(`${number}`, `${number}`);
    await call((done) => producer.send([{ topic: name, partition: number % PARTITIONS, messages }], done));
  }

  let seen = 0;
  await consume(name, name, () => ++seen === RECORDS);
  await Promise.all(topics.map((topic) => consume(`${name}-${topic}`, topic, (value) => value === "end")));
}

(rest[0] === "--write" ? write(rest.slice(1)) : run(rest)).then(
  () => process.exit(0),
  (error) => {
    console.error(error);
    process.exit(1);
  },
);
