//! The commands that manage a cluster through the Kafka protocol, and the output helpers of all commands.
//!
//! Each public module is one subcommand, with its arguments and a `run` function. The commands work against Apache Kafka too.

pub mod acl;
mod assignment;
pub mod cluster;
pub mod config;
mod confirmation;
mod connect;
pub mod consume;
mod dead_letters;
pub mod feature;
mod features;
pub mod group;
mod http;
mod local_broker;
mod node_page;
mod output;
pub mod partition;
pub mod perf;
pub mod plan;
pub mod produce;
pub mod profile;
mod progress;
pub mod quorum;
pub mod quota;
mod reading;
mod record;
mod risk;
mod selection;
mod share_reading;
mod suggestion;
mod table;
mod text_input;
pub mod token;
pub mod topic;
mod topic_pattern;
pub mod transaction;
mod units;
pub mod user;

pub use confirmation::confirm;
pub use connect::ConnectionArgs;
pub use http::HttpClient;
pub use output::{Outcome, OutputFormat, describe, note, quoted, report, show, warn};
pub use progress::Progress;
pub use table::{Table, cell};
pub use text_input::without_bom;

/// The address that commands connect to, and that a quickstart listens on, by default.
pub const DEFAULT_ADDRESS: &str = "127.0.0.1:9092";
/// Where packages and the Ansible collection put the configuration of a node.
pub const NODE_CONFIG: &str = "/etc/aquifer/aquifer.properties";
