//! Requests of the producer.

use std::cell::RefCell;

use aquifer_kafka_client::{Compression, ProducedRecord, Producer};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{ApiKey, InitProducerIdResponse, ProduceResponse};

use crate::broker::{answered, metadata_with_partitions, with_broker_serving};

#[tokio::test]
async fn partitions_share_a_request_and_only_failed_batches_are_repeated_or_split() {
    let (moved, too_large) =
        (ResponseError::NotLeaderOrFollower.code(), ResponseError::MessageTooLarge.code());
    // The partitions and error codes of each response. The producer fails if a response lacks a partition that it has sent.
    let responses = [vec![(0, moved), (1, 0), (2, too_large)], vec![(0, 0)], vec![(2, 0)], vec![(2, 0)]];
    let responses = RefCell::new(responses.into_iter());
    let answer = |key, version, port| match ApiKey::try_from(key) {
        Ok(ApiKey::Metadata) => metadata_with_partitions(port, version, 3),
        Ok(ApiKey::InitProducerId) => answered(&InitProducerIdResponse::default(), version),
        _ => {
            let results = responses.borrow_mut().next().expect("at most four requests").into_iter();
            let results = results.map(|(index, code)| {
                PartitionProduceResponse::default().with_index(index).with_error_code(code)
            });
            let topic = TopicProduceResponse::default().with_partition_responses(results.collect());
            answered(&ProduceResponse::default().with_responses(vec![topic]), version)
        }
    };
    let served = [ApiKey::Metadata, ApiKey::InitProducerId, ApiKey::Produce].map(|key| key as i16);
    let written = with_broker_serving(&served, answer, &[], async |client| {
        let mut producer = Producer::new(&client, "t", Compression::None).await?.splitting_batches();
        producer.send_partitioned(&[2, 0, 1, 2], &vec![ProducedRecord::default(); 4]).await
    });
    let written = written.await.expect("all records are written");
    assert_eq!(
        Vec::from_iter(written.iter().map(|it| (it.partition, it.records))),
        [(0, 1), (1, 1), (2, 1), (2, 1)]
    );
}
