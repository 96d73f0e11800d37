//! The options of consumer, share and streams groups, and the dynamic configs that override them for one group.
//!
//! ```text
//!   the group's config      consumer.session.timeout.ms            KEYS, set with AlterConfigs
//!   over the broker's       group.consumer.session.timeout.ms      GroupOptions, from the properties file
//!   within the bounds       group.consumer.{min,max}.session.timeout.ms
//!   gives                   ConsumerSettings::session_timeout_ms   GroupOptions::consumer_group
//! ```
//!
//! This crate is pure.

mod consumer;
mod keys;
mod offset_reset;
mod options;
mod overrides;
mod share;
mod share_state;
mod streams;

pub use consumer::{ConsumerOptions, ConsumerSettings, MigrationPolicy};
pub use keys::{GroupKey, KEYS};
pub use offset_reset::AutoOffsetReset;
pub use options::{GroupOptions, ProtocolOptions};
pub use share::{DeadLetterSettings, IsolationLevel, ShareOptions, ShareSettings};
pub use share_state::ShareStateOptions;
pub use streams::{StreamsOptions, StreamsSettings};

#[cfg(test)]
mod tests;
