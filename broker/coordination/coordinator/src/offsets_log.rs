//! The interface between the transaction coordinator and the group coordinator, so that neither crate depends on the other.

use std::{fmt::Debug, pin::Pin};

use aquifer_record::EndMarker;

use crate::Refusal;

/// The internal topic that stores groups and committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The group coordinator as the only writer of [`OFFSETS_TOPIC`].
///
/// Offsets can be committed as part of a transaction. Its marker must then pass through the group coordinator, which makes the offsets
/// visible or discards them when it appends the marker.
pub trait OffsetsLog: Debug + Send + Sync {
    /// The partition of [`OFFSETS_TOPIC`] that stores the group, or `None` while the topic does not exist.
    fn partition_of(&self, group_id: &str) -> Option<i32>;

    /// Appends a transaction marker to partition `index`, which this node must lead. Completes when the marker is durable.
    fn end_transaction(&self, index: i32, marker: EndMarker, transaction_version: i16) -> MarkerWrite<'_>;
}

/// The result of [`OffsetsLog::end_transaction`].
pub type MarkerWrite<'a> = Pin<Box<dyn Future<Output = Result<(), Refusal>> + Send + 'a>>;
