//! A Kafka protocol client for the command line and the console.
//!
//! ```text
//!   ClientConfig ──> Client ── topics, groups, configs, … ──> responses as plain values
//!   (Kafka's names)    │  ├── Producer ──> idempotent writes
//!                      │  └── Consumer ──> records of assigned partitions
//!                      └── Pool ── Connection ── TLS, SASL ──> brokers
//! ```
//!
//! Each call is routed to the partition leader, the group coordinator or any broker, as its API requires. Retriable errors
//! are retried until `default.api.timeout.ms` expires. The crate prints nothing, and also works with Apache Kafka.

mod acl_warnings;
mod acls;
mod apis;
mod client;
mod cluster;
mod codes;
mod conditions;
mod config;
mod config_docs;
mod configs;
mod connection;
mod consumer;
mod copies;
mod digit_groups;
mod error;
mod features;
mod file;
mod group_scan;
mod groups;
mod health;
mod login;
mod metadata;
mod moves;
mod node_admin;
mod offsets;
mod overview;
mod partitioner;
mod pool;
mod producer;
mod quorum;
mod quotas;
mod raw;
mod share_consumer;
mod tokens;
mod topics;
mod transactions;
mod truncation;
mod users;
mod when;

pub use acl_warnings::AclWarnings;
pub use acls::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource};
pub use apis::Api;
pub use aquifer_record::Compression;
pub use aquifer_sasl::{ScramMechanism, console_client_id};
pub use aquifer_types::time_text;
pub use client::Client;
pub use cluster::{Broker, Quorum, QuorumMember, Reassigned};
pub use conditions::{
    Condition, Finding, Findings, backlog_finding, blocking_backlog, rejection_finding, spool_findings,
};
pub use config::{ClientConfig, ClientOptions, ConfigError};
pub use configs::{ConfigEntry, ConfigSource, ConfigValues, REPLICATION_FACTOR, Resource, ResourceKind};
pub use consumer::{ConsumedRecord, Consumer, Fetched};
pub use copies::{Copies, WalCopies};
pub use digit_groups::ungrouped;
pub use error::{ClientError, accepted, code_name};
pub use features::Feature;
pub use file::{ClientFile, SchemaRegistryOptions};
pub use groups::{
    Assignment, Committed, Group, GroupKind, GroupLag, GroupOffsets, ListedGroup, Member, PartitionLag,
    TotalLag,
};
pub use health::{Health, HealthReport};
pub use metadata::{Metadata, Node, Partition, Topic, TopicPartition};
pub use moves::PartitionResults;
pub use node_admin::{RemoteRequest, RemoteResponse};
pub use offsets::At;
pub use overview::{NodeOverview, Overview};
pub use producer::{ProducedRecord, Producer, Written};
pub use quorum::{QuorumReplica, QuorumReplication};
pub use quotas::{Quota, QuotaEntity};
pub use raw::{ByteStream, Dialer, Pipeline};
pub use share_consumer::{Acknowledgement, ShareConsumer};
pub use tokens::{DelegationToken, TokenPrincipal};
pub use topics::NewTopic;
pub use transactions::{
    ListedTransaction, PartitionProducer, TRANSACTION_STATES, Transaction, TransactionFilter,
};
pub use users::{DEFAULT_ITERATIONS, User};
pub use when::When;
