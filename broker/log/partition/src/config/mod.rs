//! Topic configs: their definitions, their validation and their effective values.
//!
//! ```text
//!   topic's own  >  this broker's dynamic  >  all brokers' dynamic  >  server.properties  >  default
//!   '------------------ image -----------------------------------'    '-- BrokerOptions --'  '-- table --'
//! ```

mod check;
mod definition;
mod effective;
mod topic;

pub use check::{InvalidConfig, check_topic_configs};
pub use definition::{BrokerDefault, Definition, TOPIC_CONFIGS, broker_defaults};
pub use effective::{BrokerOptions, ConfigSource, ConfigSources, EffectiveConfig, SynonymValue};
pub use topic::{CompactionRules, Deadline, TopicConfig, implied_erase_delay_ms};
