//! The APIs that this crate implements, with one file for each handler.

use std::collections::BTreeSet;

use aquifer_access::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use aquifer_guard::shapes;
use aquifer_image::{Image, MovePartition, MovePartitions, Partition, Topic};
use aquifer_types::NodeId;
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::BrokerId;

use crate::api::Api;
use crate::dispatch::Call;
use crate::errors::{ApiError, unknown_partition};

mod acls;
mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
pub(crate) mod api_versions;
mod broker_loggers;
mod create_partitions;
mod create_topics;
mod credentials;
mod delegation_tokens;
mod delete_records;
mod delete_topics;
mod describe_cluster;
mod describe_configs;
mod describe_log_dirs;
mod describe_producers;
mod describe_quorum;
mod describe_topic_partitions;
mod describe_transactions;
pub(crate) mod duplicates;
mod elect_leaders;
mod end_txn;
mod fetch;
mod find_coordinator;
mod group_configs;
mod init_producer_id;
mod list_config_resources;
mod list_offsets;
mod list_partition_reassignments;
mod list_transactions;
pub(crate) mod metadata;
mod offset_for_leader_epoch;
pub(crate) mod produce;
mod quotas;
pub(crate) mod sasl;
mod transactional;
mod unregister_broker;
mod update_features;
pub(crate) mod verification;
mod voters;

/// The rows of [`ApiTable::core`](crate::ApiTable::core).
pub const CORE_APIS: &[Api] = &[
    Api::new(0, 0..=13, &shapes::PRODUCE, produce::handle),
    Api::new(1, 0..=18, &shapes::FETCH, fetch::handle),
    // Version 11 (KIP-1023) has the layout of version 10 and one more special timestamp.
    Api::new(2, 0..=11, &shapes::LIST_OFFSETS, list_offsets::handle),
    Api::new(3, 0..=13, &shapes::METADATA, metadata::handle),
    Api::new(10, 0..=6, &shapes::FIND_COORDINATOR, find_coordinator::handle),
    Api::new(sasl::HANDSHAKE, 0..=1, &shapes::SASL_HANDSHAKE, sasl::handle),
    Api::new(api_versions::KEY, 0..=5, &shapes::API_VERSIONS, api_versions::handle),
    Api::new(19, 0..=7, &shapes::CREATE_TOPICS, create_topics::handle).converting_legacy(),
    Api::new(20, 0..=6, &shapes::DELETE_TOPICS, delete_topics::handle).converting_legacy(),
    Api::new(21, 0..=2, &shapes::DELETE_RECORDS, delete_records::handle),
    // Version 6 (KIP-939) is not stable in Kafka.
    Api::new(22, 0..=5, &shapes::INIT_PRODUCER_ID, init_producer_id::handle),
    Api::new(23, 0..=4, &shapes::OFFSET_FOR_LEADER_EPOCH, offset_for_leader_epoch::handle)
        .converting_legacy(),
    Api::new(24, 0..=5, &shapes::ADD_PARTITIONS_TO_TXN, add_partitions_to_txn::handle),
    Api::new(25, 0..=4, &shapes::ADD_OFFSETS_TO_TXN, add_offsets_to_txn::handle),
    Api::new(26, 0..=5, &shapes::END_TXN, end_txn::handle),
    Api::new(29, 0..=3, &shapes::DESCRIBE_ACLS, acls::describe)
        .converting_legacy()
        .needs(Describe, acls::refuse_description),
    Api::new(30, 0..=3, &shapes::CREATE_ACLS, acls::create)
        .converting_legacy()
        .needs(Alter, acls::refuse_creation),
    Api::new(31, 0..=3, &shapes::DELETE_ACLS, acls::delete)
        .converting_legacy()
        .needs(Alter, acls::refuse_deletion),
    Api::new(32, 0..=4, &shapes::DESCRIBE_CONFIGS, describe_configs::handle).converting_legacy(),
    Api::new(33, 0..=2, &shapes::ALTER_CONFIGS, alter_configs::handle),
    Api::new(34, 0..=2, &shapes::ALTER_REPLICA_LOG_DIRS, alter_replica_log_dirs::handle)
        .converting_legacy()
        .needs(Alter, alter_replica_log_dirs::refuse),
    Api::new(35, 0..=5, &shapes::DESCRIBE_LOG_DIRS, describe_log_dirs::handle)
        .converting_legacy()
        .needs(Describe, describe_log_dirs::refuse),
    Api::new(sasl::AUTHENTICATE, 0..=2, &shapes::SASL_AUTHENTICATE, sasl::handle),
    Api::new(37, 0..=3, &shapes::CREATE_PARTITIONS, create_partitions::handle),
    Api::new(38, 0..=3, &shapes::CREATE_DELEGATION_TOKEN, delegation_tokens::create).converting_legacy(),
    Api::new(39, 0..=2, &shapes::RENEW_DELEGATION_TOKEN, delegation_tokens::renew).converting_legacy(),
    Api::new(40, 0..=2, &shapes::EXPIRE_DELEGATION_TOKEN, delegation_tokens::expire).converting_legacy(),
    Api::new(41, 0..=3, &shapes::DESCRIBE_DELEGATION_TOKEN, delegation_tokens::describe).converting_legacy(),
    Api::new(43, 0..=2, &shapes::ELECT_LEADERS, elect_leaders::handle).needs(Alter, elect_leaders::refuse),
    Api::new(44, 0..=1, &shapes::INCREMENTAL_ALTER_CONFIGS, alter_configs::handle_incremental),
    Api::new(45, 0..=1, &shapes::ALTER_PARTITION_REASSIGNMENTS, alter_partition_reassignments::handle)
        .needs(Alter, alter_partition_reassignments::refuse),
    Api::new(46, 0..=0, &shapes::LIST_PARTITION_REASSIGNMENTS, list_partition_reassignments::handle)
        .needs(Describe, list_partition_reassignments::refuse),
    Api::new(48, 0..=1, &shapes::DESCRIBE_CLIENT_QUOTAS, quotas::describe)
        .needs(DescribeConfigs, quotas::refuse),
    Api::new(49, 0..=1, &shapes::ALTER_CLIENT_QUOTAS, quotas::alter)
        .needs(AlterConfigs, quotas::refuse_change),
    Api::new(50, 0..=0, &shapes::DESCRIBE_USER_SCRAM_CREDENTIALS, credentials::describe)
        .needs(Describe, credentials::refuse),
    Api::new(51, 0..=0, &shapes::ALTER_USER_SCRAM_CREDENTIALS, credentials::alter)
        .needs(Alter, credentials::refuse_change),
    Api::new(55, 0..=2, &shapes::DESCRIBE_QUORUM, describe_quorum::handle)
        .needs(Describe, describe_quorum::refuse),
    Api::new(57, 0..=2, &shapes::UPDATE_FEATURES, update_features::handle)
        .needs(Alter, update_features::refuse),
    Api::new(60, 0..=2, &shapes::DESCRIBE_CLUSTER, describe_cluster::handle),
    Api::new(61, 0..=0, &shapes::DESCRIBE_PRODUCERS, describe_producers::handle),
    Api::new(64, 0..=0, &shapes::UNREGISTER_BROKER, unregister_broker::handle)
        .needs(Alter, unregister_broker::refuse),
    Api::new(65, 0..=0, &shapes::DESCRIBE_TRANSACTIONS, describe_transactions::handle),
    Api::new(66, 0..=2, &shapes::LIST_TRANSACTIONS, list_transactions::handle),
    Api::new(74, 0..=1, &shapes::LIST_CONFIG_RESOURCES, list_config_resources::handle)
        .needs(DescribeConfigs, list_config_resources::refuse),
    Api::new(75, 0..=0, &shapes::DESCRIBE_TOPIC_PARTITIONS, describe_topic_partitions::handle),
    Api::new(80, 0..=1, &shapes::ADD_RAFT_VOTER, voters::add).needs(Alter, voters::refuse_addition),
    Api::new(81, 0..=0, &shapes::REMOVE_RAFT_VOTER, voters::remove).needs(Alter, voters::refuse_removal),
    Api::new(94, 0..=0, &shapes::UNREGISTER_CONTROLLER, voters::unregister)
        .needs(Alter, voters::refuse_unregistration),
];

/// Maximum number of coordinator calls in progress for one request. Each may wait for a different log.
const MAX_CONCURRENT_CALLS: usize = 64;

/// Runs a bounded number of `futures` at a time, and returns their results in the original order.
pub async fn join_bounded<F: Future + Send>(futures: Vec<F>) -> Vec<F::Output>
where
    F::Output: Send,
{
    stream::iter(futures).buffered(MAX_CONCURRENT_CALLS).collect().await
}

/// A partition by its topic's name.
fn find_partition<'a>(
    image: &'a Image,
    name: &str,
    index: i32,
) -> Result<(&'a Topic, &'a Partition), ApiError> {
    let topic = image.topic_by_name(name).ok_or_else(unknown_partition)?;
    let partition = image.partition(topic.id, index).ok_or_else(unknown_partition)?;
    Ok((topic, partition))
}

/// The brokers that a user names as a partition's replicas.
fn replicas(image: &Image, ids: &[BrokerId]) -> Result<Vec<NodeId>, ApiError> {
    let wrong = |message: String| ApiError::new(Code::InvalidReplicaAssignment, message);
    if ids.is_empty() {
        return Err(wrong("The replica list of a partition cannot be empty.".to_owned()));
    }
    let distinct: BTreeSet<_> = ids.iter().collect();
    if distinct.len() != ids.len() {
        return Err(wrong("The replica list contains the same broker twice.".to_owned()));
    }
    let known = |id: &BrokerId| {
        let node = NodeId::from_kafka(id.0).filter(|node| image.broker(*node).is_some());
        node.ok_or_else(|| wrong(format!("Broker {} is not registered.", id.0)))
    };
    ids.iter().map(known).collect()
}

/// Proposes validated moves, in as few metadata entries as possible, and returns the result of each move in order. A failed entry
/// fails its own moves and all later ones.
async fn move_partitions(call: &Call, moves: Vec<MovePartition>) -> Vec<Result<(), ApiError>> {
    let (mut results, mut result) = (Vec::with_capacity(moves.len()), Ok(()));
    for command in MovePartitions::split(moves) {
        let end = results.len() + command.moves.len();
        if result.is_ok() {
            result = call.context.services.metadata.propose(command).await.map(drop).map_err(ApiError::from);
        }
        results.resize(end, result.clone());
    }
    results
}
