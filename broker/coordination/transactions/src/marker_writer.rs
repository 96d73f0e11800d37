//! Writes transaction markers to the partitions that this node leads.

use std::sync::Arc;

use aquifer_coordinator::{OFFSETS_TOPIC, OffsetsLog, Refusal};
use aquifer_partition::{AppendError, EndError, LookupError};
use aquifer_record::EndMarker;
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{
    Partitions,
    transaction::{Producer, Protocol},
};

/// The number of markers of one request that are written concurrently, so that they share the WAL's syncs.
const CONCURRENT_MARKERS: usize = 256;

/// The markers of one transaction for the partitions of one leader.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MarkerRequest {
    pub(crate) producer: Producer,
    /// The coordinator epoch. Partitions reject markers from a replaced coordinator.
    pub(crate) coordinator_epoch: i32,
    pub(crate) commit: bool,
    pub(crate) protocol: Protocol,
    pub(crate) partitions: Partitions,
}

/// The result of a [`MarkerRequest`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct MarkerResults {
    /// Partitions that have the marker or no longer need it. The others must be retried.
    pub(crate) known: Partitions,
    /// Whether the coordinator was replaced.
    pub(crate) fenced: bool,
}

/// The result for one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Known,
    /// The marker must be retried later, or on another broker.
    NotYet,
    Fenced,
}

/// Writes markers to the partitions of this node.
#[derive(Debug, Clone)]
pub(crate) struct MarkerWriter {
    pub(crate) partitions: aquifer_partition::Partitions,
    /// The only writer of `__consumer_offsets`.
    pub(crate) offsets: Arc<dyn OffsetsLog>,
}

impl MarkerWriter {
    /// Writes all markers, and returns when each is durable or refused.
    pub(crate) async fn end(&self, end: MarkerRequest) -> MarkerResults {
        let MarkerRequest { producer, coordinator_epoch, commit, protocol, partitions } = end;
        let marker =
            EndMarker { producer_id: producer.id, producer_epoch: producer.epoch, coordinator_epoch, commit };
        let each = partitions
            .into_iter()
            .flat_map(|(topic, indexes)| indexes.into_iter().map(move |index| (topic.clone(), index)));
        let outcomes = each.map(|(topic, index)| async move {
            let outcome = self.end_one(&topic, index, marker, protocol).await;
            (topic, index, outcome)
        });
        let mut outcomes = stream::iter(outcomes).buffer_unordered(CONCURRENT_MARKERS);
        let mut results = MarkerResults::default();
        while let Some((topic, index, outcome)) = outcomes.next().await {
            results.fenced |= outcome == Outcome::Fenced;
            if outcome == Outcome::Known {
                results.known.entry(topic).or_default().insert(index);
            }
        }
        results
    }

    async fn end_one(&self, topic: &str, index: i32, marker: EndMarker, protocol: Protocol) -> Outcome {
        let version = protocol.level();
        if topic == OFFSETS_TOPIC {
            return match self.offsets.end_transaction(index, marker, version).await {
                Ok(()) => Outcome::Known,
                Err(Refusal::CoordinatorFenced) => Outcome::Fenced,
                Err(Refusal::ProducerFenced) => newer_epoch(topic, index),
                Err(
                    Refusal::NotCoordinator
                    | Refusal::LoadInProgress
                    | Refusal::NotAvailable
                    | Refusal::RecordTooLarge,
                ) => Outcome::NotYet,
            };
        }
        match self.partitions.get_by_name(topic, index) {
            Ok(partition) => match partition.end_transaction(marker, version).await {
                Ok(()) => Outcome::Known,
                Err(EndError::Refused(AppendError::CoordinatorFenced { .. })) => Outcome::Fenced,
                Err(EndError::Refused(AppendError::InvalidProducerEpoch { .. })) => newer_epoch(topic, index),
                Err(EndError::Refused(_) | EndError::Unsettled(_)) => Outcome::NotYet,
            },
            // The coordinator checks whether the partition has been deleted permanently.
            Err(
                LookupError::UnknownTopic
                | LookupError::UnknownTopicId
                | LookupError::UnknownPartition { .. }
                | LookupError::NotLeader { .. }
                | LookupError::Opening
                | LookupError::Failed { .. },
            ) => Outcome::NotYet,
        }
    }
}

/// The partition already has a later producer epoch, which implies that the transaction has ended.
fn newer_epoch(topic: &str, index: i32) -> Outcome {
    warn!(topic, index, "skipping a transaction marker: the partition already has a newer producer epoch");
    Outcome::Known
}
