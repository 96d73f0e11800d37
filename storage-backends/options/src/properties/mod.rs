//! Java properties files and Kafka's configuration providers, for the node's configuration and for `--command-config`.
//!
//! ```text
//!   bytes ──> read: names and values, as java.util.Properties loads them
//!                └──> Providers::resolve: ${file:PATH:KEY}, ${directory:PATH:FILE} and ${env:NAME} replaced
//! ```

mod providers;
mod syntax;

pub use providers::{PROVIDERS, ProviderError, ProviderOption, Providers, unexpanded_variable};
pub use syntax::{Property, SyntaxError, escape, read};
