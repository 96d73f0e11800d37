//! The topics, records and group offsets that a cluster has acknowledged.

use std::collections::BTreeMap;

use aquifer_kafka_client::{
    At, Client, ClientConfig, ClientError, Compression, Consumer, NewTopic, ProducedRecord, Producer,
    TopicPartition,
};
use aquifer_runtime::Clock;

/// Begins every value and every topic name, so that damage can be aimed at them.
pub(super) const MARK: &str = "ledger";
const GROUP: &str = "readers";

pub(super) fn client(bootstrap: &str) -> Client {
    let mut config = ClientConfig::default();
    config.options.bootstrap_servers = bootstrap.split(',').map(str::to_owned).collect();
    Client::new(&config).expect("the configuration is valid")
}

pub(super) async fn create_topic(client: &Client, name: &str, partitions: i32) -> Result<(), ClientError> {
    let topic = NewTopic { name: name.to_owned(), partitions: Some(partitions), ..NewTopic::default() };
    client.create_topic(&topic, false).await
}

#[derive(Clone, Debug, Default)]
pub(super) struct Ledger {
    /// The padding of each record, by offset.
    records: BTreeMap<TopicPartition, Vec<usize>>,
}

fn value(partition: &TopicPartition, offset: usize, padding: usize) -> Vec<u8> {
    [format!("{partition}@{offset}").into_bytes(), vec![0; padding]].concat()
}

impl Ledger {
    /// Creates a topic with a partition for each of the `brokers`.
    pub(super) async fn add_topic(&mut self, client: &Client, brokers: i32) -> Result<(), ClientError> {
        let name = format!("{MARK}{}", self.records.len());
        create_topic(client, &name, brokers).await?;
        self.records.extend((0..brokers).map(|index| (TopicPartition::new(&name, index), Vec::new())));
        Ok(())
    }

    /// Writes `count` batches to each partition, and commits the ends as the group's offsets.
    pub(super) async fn write(
        &mut self,
        client: &Client,
        count: usize,
        padding: usize,
    ) -> Result<(), ClientError> {
        let writes = self.records.iter_mut().map(async |(partition, records)| {
            let mut producer = Producer::new(client, &partition.topic, Compression::None).await?;
            for _ in 0..count {
                let value = Some(value(partition, records.len(), padding).into());
                let record = ProducedRecord {
                    timestamp_ms: Clock::system().wall_ms(),
                    value,
                    ..ProducedRecord::default()
                };
                let written = producer.send(Some(partition.partition), &[record]).await?;
                assert_eq!(written[0].offset, records.len() as i64, "the next offset of {partition}");
                records.push(padding);
            }
            Ok::<_, ClientError>(())
        });
        futures::future::try_join_all(writes).await?;
        client.commit(GROUP, &self.ends()).await
    }

    fn ends(&self) -> BTreeMap<TopicPartition, i64> {
        self.records.iter().map(|(partition, records)| (partition.clone(), records.len() as i64)).collect()
    }

    /// A topic that the broker at `address` does not know.
    pub(super) async fn unknown_topic(&self, address: &str) -> Result<Option<&str>, ClientError> {
        let known = client(address).metadata(None).await?.topics;
        let mut topics = self.records.keys().map(|partition| partition.topic.as_str());
        Ok(topics.find(|name| !known.iter().any(|topic| topic.name == *name)))
    }

    /// Reads everything back from the brokers in `bootstrap`, and describes the first difference.
    pub(super) async fn difference(&self, bootstrap: &str) -> Result<Option<String>, ClientError> {
        for address in bootstrap.split(',') {
            if let Some(topic) = self.unknown_topic(address).await? {
                return Ok(Some(format!("the broker at {address} does not know the topic {topic}")));
            }
        }
        let client = client(bootstrap);
        let ends = client.offsets(&Vec::from_iter(self.records.keys().cloned()), At::End).await?;
        let committed = client.committed(GROUP).await?;
        for (partition, records) in &self.records {
            let end = records.len() as i64;
            if ends[partition] != end {
                return Ok(Some(format!("{partition} ends at {} instead of {end}", ends[partition])));
            }
            let offset = committed.get(partition).map(|committed| committed.offset);
            if offset != Some(end) {
                return Ok(Some(format!("the group's offset of {partition} is {offset:?} instead of {end}")));
            }
            let (mut consumer, mut read) =
                (Consumer::new(&client, [(partition.clone(), 0)].into()), Vec::new());
            while consumer.positions()[partition] < end {
                read.extend(
                    consumer.poll().await?.into_iter().map(|record| record.value.unwrap_or_default()),
                );
            }
            let differs =
                |&at: &usize| read.get(at).is_none_or(|it| *it != value(partition, at, records[at]));
            if let Some(offset) = (0..records.len()).find(differs) {
                return Ok(Some(format!("{partition} lacks the record at offset {offset}")));
            }
        }
        Ok(None)
    }
}
