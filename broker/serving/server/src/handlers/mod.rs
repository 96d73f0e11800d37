//! The APIs that this crate implements, with one file for each handler.

use aquifer_guard::shapes;

use crate::api::{Api, ApiTable};

mod add_offsets_to_txn;
mod add_partitions_to_txn;
pub(crate) mod api_versions;
mod end_txn;
pub(crate) mod fetch;
mod find_coordinator;
mod init_producer_id;
mod list_offsets;
mod metadata;
mod offset_for_leader_epoch;
pub(crate) mod produce;
pub(crate) mod sasl;
mod transactional;
pub(crate) mod verification;

/// The rows of [`ApiTable::core`].
pub const CORE_APIS: &[Api] = &[
    Api::new(0, 0..=13, &shapes::PRODUCE, produce::handle),
    Api::new(1, 0..=18, &shapes::FETCH, fetch::handle),
    Api::new(2, 0..=11, &shapes::LIST_OFFSETS, list_offsets::handle),
    Api::new(3, 0..=13, &shapes::METADATA, metadata::handle),
    Api::new(10, 0..=6, &shapes::FIND_COORDINATOR, find_coordinator::handle),
    Api::new(sasl::HANDSHAKE, 0..=1, &shapes::SASL_HANDSHAKE, sasl::handle),
    Api::new(api_versions::KEY, 0..=5, &shapes::API_VERSIONS, api_versions::handle),
    // Version 6 (KIP-939) is not stable in Kafka.
    Api::new(22, 0..=5, &shapes::INIT_PRODUCER_ID, init_producer_id::handle),
    Api::new(23, 0..=4, &shapes::OFFSET_FOR_LEADER_EPOCH, offset_for_leader_epoch::handle)
        .converting_legacy(),
    Api::new(24, 0..=5, &shapes::ADD_PARTITIONS_TO_TXN, add_partitions_to_txn::handle),
    Api::new(25, 0..=4, &shapes::ADD_OFFSETS_TO_TXN, add_offsets_to_txn::handle),
    Api::new(26, 0..=5, &shapes::END_TXN, end_txn::handle),
    Api::new(sasl::AUTHENTICATE, 0..=2, &shapes::SASL_AUTHENTICATE, sasl::handle),
];

impl ApiTable {
    /// A table of the APIs that this crate implements.
    pub fn core() -> Self {
        Self::default().with(CORE_APIS, ())
    }
}
