//! What the operator may say.
//!
//! ```text
//! properties file ─┐
//! AQUIFER_CONFIG_* ─┼─> Given (name, text, where) ──> Settings (typed, checked) ──> the node and its layers
//! --set name=value ─┘         │ known: all definitions, which stand in the layers' own settings
//!                             └──> `aquifer options`, docs/configuration.md, DescribeConfigs
//! ```
//!
//! Names are Kafka's wherever Kafka has the option, so that a site's `server.properties` is a
//! starting point.

mod foreign;
mod given;
mod idle;
mod known;
mod memory;
mod problems;
mod reference;
mod settings;

pub(crate) use given::{Given, Origin, is_secret, option_of, redacted};
pub(crate) use memory::{LIMIT as MEMORY_LIMIT, fit as fit_memory, share as memory_share};
pub(crate) use problems::{OptionError, Problems};
pub(crate) use reference::Format;
pub(crate) use settings::{
    GSSAPI, HttpSettings, InternalPort, Listener, MetricsOptions, OAUTHBEARER, SaslSettings, Settings,
    StorageSettings, WalMode, check_values, metadata_dir, store_options,
};
