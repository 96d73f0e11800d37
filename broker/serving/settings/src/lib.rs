//! The configuration of a node: reading, validating and documenting its options.
//!
//! ```text
//! properties file ─┐
//! AQUIFER_CONFIG_* ─┼─> RawConfig (name, text, where) ──> Settings (typed, checked) ──> the node and its layers
//! --set name=value ─┘         │ known: all option definitions, collected from the layers
//!                             └──> `aquifer options`, docs/reference/configuration.md, DescribeConfigs
//! ```
//!
//! Names are Kafka's wherever Kafka has the option, so that a site's `server.properties` is a
//! starting point.

mod foreign;
mod host;
mod idle;
mod known;
mod memory;
mod problems;
mod raw;
mod reference;
mod settings;

pub use host::{Drive, Resources, fit as fit_to_host, threads_per_pool};
pub use memory::{LIMIT as MEMORY_LIMIT, share as memory_share};
pub use problems::{OptionError, Problems};
pub use raw::{Origin, RawConfig, is_secret, option_of, redacted};
pub use reference::Format;
pub use settings::{
    ClusterSettings, GSSAPI, HttpSettings, InternalPort, Listener, MetricsOptions, OAUTHBEARER, Roles,
    SaslSettings, SchemaRegistryOptions, SecondaryStore, Settings, StorageSettings, TableSettings,
    bound_host, check_values, is_wildcard, metadata_dir, store_options,
};
