use std::thread;
use std::time::Duration;

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
    TopicResult,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use super::{Address, Watch, options};
use crate::BenchError;

/// Kafka needs a while for thousands of partitions.
const LIMIT: Duration = Duration::from_secs(120);
/// Partitions that are made by one request; Kafka's controllers refuse 10 000.
const PARTITIONS_PER_REQUEST: i32 = 5_000;
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// A topic that is dedicated to one measurement.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) address: Address,
    pub(crate) name: String,
    pub(crate) partitions: i32,
}

impl Topic {
    /// Creates the topic with the given replication factor, and waits until all its partitions are writable.
    pub(crate) fn create(
        runtime: &Runtime,
        address: &Address,
        name: &str,
        partitions: i32,
        copies: i32,
    ) -> Result<Self, BenchError> {
        let topic = Self { address: address.clone(), name: name.to_owned(), partitions };
        let admin = topic.admin()?;
        let mut made = partitions.min(PARTITIONS_PER_REQUEST);
        let new = NewTopic::new(name, made, TopicReplication::Fixed(copies));
        let what = format!("create topic {name} of {partitions} partitions");
        let results = runtime.block_on(admin.create_topics([&new], &limits()));
        done(results.map_err(BenchError::client(&what))?, &what)?;
        while made < partitions {
            made = partitions.min(made + PARTITIONS_PER_REQUEST);
            let more = NewPartitions::new(name, made as usize);
            let results = runtime.block_on(admin.create_partitions([&more], &limits()));
            done(results.map_err(BenchError::client(&what))?, &what)?;
        }
        runtime.block_on(topic.led())?;
        Ok(topic)
    }

    /// Sets all its options: those that are not named get their defaults.
    pub(crate) fn configure(&self, runtime: &Runtime, options: &[(&str, &str)]) -> Result<(), BenchError> {
        let what = format!("configure topic {}", self.name);
        let specifier = ResourceSpecifier::Topic(&self.name);
        let config =
            options.iter().fold(AlterConfig::new(specifier), |config, (name, value)| config.set(name, value));
        let admin = self.admin()?;
        let results = runtime.block_on(admin.alter_configs([&config], &limits()));
        match results.map_err(BenchError::client(&what))?.into_iter().next() {
            Some(Err((_, code))) => Err(BenchError::Client(format!("{what}: {code}"))),
            Some(Ok(_)) | None => Ok(()),
        }
    }

    /// Whether partition 0 still has the record at `offset`; else compaction took it.
    pub(crate) fn has(&self, offset: u64) -> Result<bool, BenchError> {
        let consumer: BaseConsumer =
            options::consumer(&self.address).create().map_err(BenchError::client("create a consumer"))?;
        let mut list = TopicPartitionList::new();
        let from = list.add_partition_offset(&self.name, 0, Offset::Offset(offset as i64));
        from.and_then(|()| consumer.assign(&list)).map_err(BenchError::client("assign a partition"))?;
        let what = format!("read offset {offset} of {}", self.name);
        match consumer.poll(LIMIT) {
            Some(message) => Ok(message.map_err(BenchError::client(what))?.offset() as u64 == offset),
            None => Err(BenchError::Wrong(format!("{what}: nothing came for {LIMIT:?}"))),
        }
    }

    /// Deletes it, so that its bytes do not fill the disk.
    pub(crate) fn delete(&self, runtime: &Runtime) -> Result<(), BenchError> {
        let what = format!("delete topic {}", self.name);
        let admin = self.admin()?;
        let results = runtime.block_on(admin.delete_topics(&[&self.name], &limits()));
        match results.map_err(BenchError::client(&what))?.first() {
            Some(Err((_, code))) if *code != RDKafkaErrorCode::UnknownTopicOrPartition => {
                Err(BenchError::Client(format!("{what}: {code}")))
            }
            _ => Ok(()),
        }
    }

    /// A client that monitors the topic's leaders.
    pub(crate) fn watch(&self) -> Result<Watch, BenchError> {
        Ok(Watch::new(self.client()?, self))
    }

    /// First and end offset of each partition.
    pub(crate) fn watermarks(&self) -> Result<Vec<(i64, i64)>, BenchError> {
        let client = self.client()?;
        (0..self.partitions).map(|partition| self.watermark(&client, partition)).collect()
    }

    /// The first and end offset of the last partition, which a restarted broker recovers last.
    pub(crate) fn last_watermark(&self) -> Result<(i64, i64), BenchError> {
        self.watermark(&self.client()?, self.partitions - 1)
    }

    /// Records that the broker says it has.
    pub(crate) fn records(&self) -> Result<u64, BenchError> {
        Ok(self.watermarks()?.iter().map(|(first, end)| (end - first) as u64).sum())
    }

    /// A leader that metadata names may need a moment more until it answers.
    #[expect(clippy::disallowed_methods, reason = "the client blocks this thread as well")]
    fn watermark(&self, client: &BaseConsumer, partition: i32) -> Result<(i64, i64), BenchError> {
        let deadline = Instant::now() + LIMIT;
        loop {
            match client.fetch_watermarks(&self.name, partition, LIMIT) {
                Err(error) if is_transient(error.rdkafka_error_code()) && Instant::now() < deadline => {
                    thread::sleep(CHECK_INTERVAL);
                }
                other => {
                    let what = format!("ask for the offsets of {}-{partition}", self.name);
                    return other.map_err(BenchError::client(what));
                }
            }
        }
    }

    async fn led(&self) -> Result<(), BenchError> {
        let watch = self.watch()?;
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let led = watch.fetch_view()?.partitions.iter().filter(|partition| partition.leader >= 0).count();
            if led == self.partitions as usize {
                return Ok(());
            }
            sleep(CHECK_INTERVAL).await;
        }
        Err(BenchError::Wrong(format!("{} has partitions without a leader after {LIMIT:?}", self.name)))
    }

    fn client(&self) -> Result<BaseConsumer, BenchError> {
        options::plain(&self.address).create().map_err(BenchError::client("create a client for metadata"))
    }

    fn admin(&self) -> Result<AdminClient<DefaultClientContext>, BenchError> {
        options::plain(&self.address).create().map_err(BenchError::client("create an administration client"))
    }
}

fn is_transient(code: Option<RDKafkaErrorCode>) -> bool {
    use RDKafkaErrorCode::{LeaderNotAvailable, NotLeaderForPartition, UnknownTopicOrPartition};
    matches!(code, Some(LeaderNotAvailable | NotLeaderForPartition | UnknownTopicOrPartition))
}

fn done(results: Vec<TopicResult>, what: &str) -> Result<(), BenchError> {
    match results.into_iter().next() {
        Some(Err((_, code))) => Err(BenchError::Client(format!("{what}: {code}"))),
        Some(Ok(_)) | None => Ok(()),
    }
}

fn limits() -> AdminOptions {
    AdminOptions::new().operation_timeout(Some(LIMIT)).request_timeout(Some(LIMIT))
}
