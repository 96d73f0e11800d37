//! A load for thousands of partitions. librdkafka would send one request for each partition, and saturate a small machine.

use aquifer_runtime::Clock;
use kafka_protocol::messages::ProduceRequest;

use super::request::{VERSION, batch_of, produce_request};
use crate::BenchError;
use crate::load::Topic;
use crate::load::connection::Connection;

/// Appends one record to every partition with each request. The first broker must lead all partitions.
pub(crate) struct Rounds {
    connection: Connection,
    request: ProduceRequest,
}

impl Rounds {
    pub(crate) async fn open(topic: &Topic, record_bytes: usize) -> Result<Self, BenchError> {
        let batch = batch_of(1, record_bytes, Clock::system().wall_ms())?;
        let request = produce_request(&topic.name, 0..topic.partitions, &batch);
        Ok(Self { connection: Connection::open(&topic.address).await?, request })
    }

    /// Sends one request, and waits for its acknowledgement.
    pub(crate) async fn send(&mut self) -> Result<(), BenchError> {
        let response = self.connection.call(VERSION, &self.request).await?;
        let mut results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        match results.find(|result| result.error_code != 0) {
            Some(failed) => Err(BenchError::Wrong(format!("a record was not acknowledged: {failed:?}"))),
            None => Ok(()),
        }
    }
}
