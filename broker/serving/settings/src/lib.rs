//! What the operator may say.
//!
//! ```text
//! properties file ─┐
//! AQUIFER_CONFIG_* ─┼─> RawConfig (name, text, where) ──> Settings (typed, checked) ──> the node and its layers
//! --set name=value ─┘         │ known: all definitions, which stand in the layers' own settings
//!                             └──> `aquifer options`, docs/configuration.md, DescribeConfigs
//! ```
//!
//! Names are Kafka's wherever Kafka has the option, so that a site's `server.properties` is a
//! starting point.

mod foreign;
mod idle;
mod known;
mod memory;
mod problems;
mod raw;
mod reference;
mod settings;

pub use memory::{LIMIT as MEMORY_LIMIT, fit as fit_memory, share as memory_share};
pub use problems::{OptionError, Problems};
pub use raw::{Origin, RawConfig, is_secret, option_of, redacted};
pub use reference::Format;
pub use settings::{
    ClusterSettings, GSSAPI, HttpSettings, InternalPort, Listener, MetricsOptions, OAUTHBEARER, Roles,
    SaslSettings, Settings, StorageSettings, check_values, metadata_dir, store_options,
};
