//! Requests to nodes that may be starting, failing or moving their partitions.

use std::ops::Range;

use aquifer_kafka_client::{At, Client, ClientConfig, ClientError, TopicPartition, accepted};
use aquifer_record::{FetchedBatches, Record, Records, TimestampType};
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{FetchRequest, TopicName};
use tokio::time::{Instant, sleep};

use crate::fixture::{LIMIT, POLL_INTERVAL, until};

const FETCH_BYTES: i32 = 8 << 20;

pub(crate) fn connect(bootstrap: &str) -> Client {
    let mut config = ClientConfig::default();
    config.options.bootstrap_servers.extend(bootstrap.split(',').map(str::to_owned));
    Client::new(&config).expect("a valid configuration")
}

/// Repeats a request after a retriable error, as Kafka's clients do. The command line's client gives up early if a broker's
/// metadata lacks a topic or a node.
pub(crate) async fn request<T>(mut send: impl AsyncFnMut() -> Result<T, ClientError>) -> T {
    let deadline = Instant::now() + LIMIT;
    loop {
        let error = match send().await {
            Ok(response) => return response,
            Err(error) => error,
        };
        let is_transient = error.is_retriable() || matches!(error, ClientError::Missing(_));
        assert!(is_transient && Instant::now() < deadline, "{error}");
        sleep(POLL_INTERVAL).await;
    }
}

/// The log start offset and the high watermark.
pub(crate) async fn offsets(client: &Client, partition: &TopicPartition) -> Range<i64> {
    let offset = async |at| {
        request(async || client.offsets(std::slice::from_ref(partition), at).await).await[partition]
    };
    offset(At::Begin).await..offset(At::End).await
}

/// Reads the records at `offsets`. Unlike `Consumer`, it verifies the checksums and returns the timestamp types.
pub(crate) async fn read(
    client: &Client,
    partition: &TopicPartition,
    offsets: Range<i64>,
) -> Vec<(Record, TimestampType)> {
    let (mut found, mut next) = (Vec::new(), offsets.start);
    until(&format!("{partition} returns the offsets {offsets:?}"), async || {
        for batch in FetchedBatches::new(request(async || fetch(client, partition, next).await).await, next) {
            let (header, batch) = batch.expect("a valid batch");
            header.verify(&batch).expect("a valid checksum");
            let records =
                Records::new(&batch).expect("a valid batch").map(|record| record.expect("a valid record"));
            let records = records.filter(|record| record.offset >= offsets.start);
            found.extend(records.map(|record| (record, header.timestamp_type())));
            next = header.end_offset();
        }
        (next >= offsets.end).then_some(())
    })
    .await;
    found
}

async fn fetch(client: &Client, partition: &TopicPartition, offset: i64) -> Result<Bytes, ClientError> {
    let wanted = FetchPartition::default()
        .with_partition(partition.partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default()
        .with_topic(TopicName(partition.topic.clone().into()))
        .with_partitions(vec![wanted]);
    let request = FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_topics(vec![topic]);
    let response = client.to(&client.leader_address(partition).await?, &request).await?;
    accepted(partition, response.error_code, None)?;
    let data = &response.responses[0].partitions[0];
    accepted(partition, data.error_code, None)?;
    Ok(data.records.clone().unwrap_or_default())
}
