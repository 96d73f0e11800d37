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

mod aborted;
mod acls;
mod apis;
mod client;
mod cluster;
mod codes;
mod config;
mod configs;
mod connection;
mod consumer;
mod error;
mod features;
mod file;
mod groups;
mod health;
mod login;
mod metadata;
mod offsets;
mod overview;
mod partitioner;
mod pool;
mod producer;
mod quotas;
mod spool;
mod topics;
mod users;
mod when;

pub use acls::{Acl, AclFilter, AclOperation, AclPattern, AclPermission, AclResource};
pub use aquifer_sasl::console_client_id;
pub use client::Client;
pub use cluster::{Broker, Quorum, QuorumMember, Reassigned};
pub use config::{ClientConfig, ClientOptions, ConfigError};
pub use configs::{ConfigEntry, ConfigSource, Resource, ResourceKind};
pub use consumer::{ConsumedRecord, Consumer};
pub use error::{ClientError, code_name};
pub use features::Feature;
pub use file::ClientFile;
pub use groups::{
    Assignment, Committed, Group, GroupKind, GroupLag, GroupOffsets, ListedGroup, Member, PartitionLag,
    TotalLag,
};
pub use health::{Health, HealthReport};
pub use metadata::{Metadata, Node, Partition, Topic, TopicPartition};
pub use offsets::At;
pub use overview::{NodeOverview, Overview};
pub use producer::{ProducedRecord, Producer, Written};
pub use quotas::{Quota, QuotaEntity};
pub use spool::spool_concerns;
pub use topics::NewTopic;
pub use users::{DEFAULT_ITERATIONS, User};
pub use when::{When, time_text};
