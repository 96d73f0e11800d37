//! The stores of a listener as `kafka-configs.sh` changes them while the broker runs.

use std::collections::BTreeMap;
use std::path::Path;

use aquifer_options::{Options, Update};

use crate::TlsOptions;

const KEYSTORE: &str = "ssl.keystore.location";
const KEYSTORE_TYPE: &str = "ssl.keystore.type";
const TRUSTSTORE: &str = "ssl.truststore.location";
const TRUSTSTORE_TYPE: &str = "ssl.truststore.type";

/// Locations and types of stores that take precedence over the configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreOverrides(BTreeMap<&'static str, String>);

impl StoreOverrides {
    /// The options that can be overridden, without a listener's prefix.
    pub fn names() -> impl Iterator<Item = &'static str> {
        TlsOptions::OPTIONS.iter().filter(|spec| spec.update != Update::ReadOnly).map(|spec| spec.name)
    }

    /// Asks `value` for each of the [`names`](Self::names).
    pub fn read(value: impl Fn(&str) -> Option<String>) -> Self {
        Self(Self::names().filter_map(|name| Some((name, value(name)?))).collect())
    }

    /// The files that are named, each with its option.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (&'static str, &Path)> {
        [KEYSTORE, TRUSTSTORE].into_iter().filter_map(|name| Some((name, Path::new(self.0.get(name)?))))
    }

    pub(crate) fn changes_truststore(&self) -> bool {
        self.0.contains_key(TRUSTSTORE) || self.0.contains_key(TRUSTSTORE_TYPE)
    }

    pub(crate) fn has_truststore_of(&self, other: &Self) -> bool {
        [TRUSTSTORE, TRUSTSTORE_TYPE].into_iter().all(|name| self.0.get(name) == other.0.get(name))
    }

    /// The options in force. A location also replaces keys and certificates that the configuration file has as values.
    pub(crate) fn apply(&self, options: &TlsOptions) -> TlsOptions {
        let mut options = options.clone();
        if let Some(path) = self.0.get(KEYSTORE) {
            (options.keystore, options.key, options.chain) = (Some(path.into()), None, None);
        }
        if let Some(path) = self.0.get(TRUSTSTORE) {
            (options.truststore, options.authorities) = (Some(path.into()), None);
        }
        if let Some(format) = self.0.get(KEYSTORE_TYPE) {
            options.keystore_type.clone_from(format);
        }
        if let Some(format) = self.0.get(TRUSTSTORE_TYPE) {
            options.truststore_type.clone_from(format);
        }
        options
    }
}
