//! A client of Kafka's protocol, for the command line and the console.
//!
//! ```text
//!   ClientConfig ──> Client ── topics, groups, configs, … ──> what a broker says, as plain values
//!   (Kafka's names)    │  ├── Producer ──> records, each written once
//!                      │  └── Consumer ──> records of chosen partitions
//!                      └── Pool ── Connection ── TLS, SASL ──> brokers
//! ```
//!
//! A call finds the right broker by itself: a partition's leader, a group's coordinator, or any. What may pass is tried again until
//! `default.api.timeout.ms` is over. The crate prints nothing, and speaks to Apache Kafka as well.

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
mod file;
mod groups;
mod health;
mod lag;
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
pub use aquifer_access::console_client_id;
pub use client::Client;
pub use cluster::{Broker, Quorum, QuorumMember, Reassigned};
pub use config::{ClientConfig, ClientOptions, ConfigError};
pub use configs::{ConfigEntry, ConfigSource, Resource, ResourceKind};
pub use consumer::{ConsumedRecord, Consumer};
pub use error::{ClientError, code_name};
pub use file::ClientFile;
pub use groups::{Committed, Group, ListedGroup, Member};
pub use health::{Health, HealthReport};
pub use lag::{TotalLag, whole_topics};
pub use metadata::{Metadata, Node, Partition, Topic, TopicPartition};
pub use offsets::At;
pub use overview::{NodeOverview, Overview};
pub use producer::{ProducedRecord, Producer, Written};
pub use quotas::{Quota, QuotaEntity};
pub use spool::spool_concerns;
pub use topics::NewTopic;
pub use users::{DEFAULT_ITERATIONS, User};
pub use when::{When, time_text};
