//! The Kafka APIs that administer a cluster: topics, configs, ACLs, users, quotas, features and voters, with one file for each handler.
//!
//! A handler authorizes and validates the request, and then reads the metadata image or proposes a command. Connections, throttling
//! and encoding belong in `aquifer-server`, which does not know this crate. The node connects them with
//! `ApiTable::core().with(ADMIN_APIS, node_admin)`.
//!
//! To add an API, write a handler as described in [`aquifer_server::handler`] and add a row to [`ADMIN_APIS`]. Give log lines a target
//! below `aquifer_server`, because operators set that logger for all Kafka requests.

mod acls;
mod alter_configs;
mod alter_partition_reassignments;
mod alter_replica_log_dirs;
mod assignments;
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
mod dynamic;
mod elect_leaders;
mod group_configs;
mod list_config_resources;
mod list_partition_reassignments;
mod list_transactions;
mod quotas;
mod undo;
mod unregister_broker;
mod update_features;
mod users;
mod voters;

use std::sync::Arc;

use aquifer_access::Operation::{Alter, AlterConfigs, Describe, DescribeConfigs};
use aquifer_guard::shapes;
use aquifer_server::Api;

pub use acls::audited_acl;
pub use describe_cluster::AdminApi;
pub use users::{alter_credentials, audited_revocation};

/// The rows that this crate adds to the server's [`ApiTable`](aquifer_server::ApiTable). Their state executes node commands.
pub const ADMIN_APIS: &[Api<Option<Arc<dyn AdminApi>>>] = &[
    Api::new(19, 0..=7, &shapes::CREATE_TOPICS, create_topics::handle).converting_legacy(),
    Api::new(20, 0..=6, &shapes::DELETE_TOPICS, delete_topics::handle).converting_legacy(),
    Api::new(21, 0..=2, &shapes::DELETE_RECORDS, delete_records::handle),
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
    Api::with_state(60, 0..=2, &shapes::DESCRIBE_CLUSTER, describe_cluster::handle),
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
