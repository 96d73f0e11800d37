//! Collects all options of this binary. Each is defined in the settings of the layer that uses it.

use aquifer_audit::AuditOptions;
use aquifer_group_configs::{
    ConsumerOptions, ProtocolOptions, ShareOptions, ShareStateOptions, StreamsOptions,
};
use aquifer_groups::GroupConfig;
use aquifer_kerberos::KerberosOptions;
use aquifer_ldap::LdapOptions;
use aquifer_oauth::{CodeFlowOptions, OAuthOptions};
use aquifer_objects::{HdfsOptions, S3Options, StoreOptions};
use aquifer_options::properties::{PROVIDERS, ProviderOption};
use aquifer_options::{Kind, Options, Scope, Spec, kafka};
use aquifer_partition::config::broker_defaults;
use aquifer_partition::{CompactionConfig, PartitionsConfig, ProducerConfig};
use aquifer_recovery::JournalConfig;
use aquifer_server::{ConnectionLimits, Limits, LoginLimits, QuotaWindows, ServerConfig, TokenOptions};
use aquifer_spool::SpoolConfig;
use aquifer_stream::StreamsConfig;
use aquifer_tables::TableOptions;
use aquifer_tls::TlsOptions;
use aquifer_transactions::TransactionConfig;
use aquifer_wal::WalConfig;

use super::idle;
use super::memory::MemoryOptions;
use super::settings::{
    AccessOptions, FoundingOptions, HttpOptions, ListenerOptions, MetricsOptions, NodeOptions, SaslOptions,
    StorageOptions,
};

/// A section of the reference page. The broker options that set topic defaults form an additional section.
pub(super) struct Section {
    pub(super) title: &'static str,
    /// Where its options are defined.
    parts: &'static [&'static [Spec]],
}

const PROVIDER_LIST: Spec = kafka(PROVIDERS, Kind::List).default("").doc(
    "Names of the providers that resolve `${NAME:PATH:KEY}` and `${NAME:KEY}` in other options. `config.providers.NAME.class` is \
     `FileConfigProvider`, `DirectoryConfigProvider` or `EnvVarConfigProvider` of `org.apache.kafka.common.config.provider`. \
     `config.providers.NAME.param.allowed.paths` and `config.providers.NAME.param.allowlist.pattern` restrict what a provider \
     reads. A placeholder that cannot be resolved is an error.",
);

/// Stands for the options of each provider, whose names the operator chooses.
const OF_PROVIDER: Spec =
    kafka("config.providers.NAME", Kind::Text).doc("An option of a provider in `config.providers`.");

/// Each of these options has a counterpart for the second store, and one for the warehouse of tables.
const STORE_CLIENT: Section = Section {
    title: "Object store client",
    parts: &[StoreOptions::OPTIONS, S3Options::OPTIONS, HdfsOptions::OPTIONS],
};

pub(super) const SECTIONS: &[Section] = &[
    Section {
        title: "Node",
        parts: &[
            NodeOptions::OPTIONS,
            HttpOptions::OPTIONS,
            crate::SchemaRegistryOptions::OPTIONS,
            MetricsOptions::OPTIONS,
            MemoryOptions::OPTIONS,
        ],
    },
    Section {
        title: "Network",
        parts: &[ListenerOptions::OPTIONS, Limits::OPTIONS, ConnectionLimits::OPTIONS, QuotaWindows::OPTIONS],
    },
    Section {
        title: "Security",
        parts: &[
            TlsOptions::OPTIONS,
            SaslOptions::OPTIONS,
            LoginLimits::OPTIONS,
            KerberosOptions::OPTIONS,
            OAuthOptions::OPTIONS,
            CodeFlowOptions::OPTIONS,
            TokenOptions::OPTIONS,
            AccessOptions::OPTIONS,
            LdapOptions::OPTIONS,
            AuditOptions::OPTIONS,
            FoundingOptions::OPTIONS,
            &[PROVIDER_LIST],
        ],
    },
    Section { title: "Topics", parts: &[ServerConfig::OPTIONS] },
    Section {
        title: "Groups, producers and transactions",
        parts: &[
            GroupConfig::OPTIONS,
            ProtocolOptions::OPTIONS,
            PartitionsConfig::OPTIONS,
            ProducerConfig::OPTIONS,
            TransactionConfig::OPTIONS,
        ],
    },
    Section { title: "Consumer groups (KIP-848)", parts: &[ConsumerOptions::OPTIONS] },
    Section { title: "Share groups", parts: &[ShareOptions::OPTIONS, ShareStateOptions::OPTIONS] },
    Section { title: "Streams groups", parts: &[StreamsOptions::OPTIONS] },
    Section { title: "Log compaction", parts: &[CompactionConfig::OPTIONS] },
    Section {
        title: "Object store and write-ahead log",
        parts: &[StorageOptions::OPTIONS, StreamsConfig::OPTIONS, WalConfig::OPTIONS, SpoolConfig::OPTIONS],
    },
    Section { title: "Restore points", parts: &[JournalConfig::OPTIONS] },
    Section { title: "Tables", parts: &[TableOptions::OPTIONS] },
    STORE_CLIENT,
];

impl Section {
    pub(super) fn options(&self) -> impl Iterator<Item = Spec> + Clone + use<> {
        self.parts.iter().copied().flatten().copied()
    }
}

/// Every option, also those that do nothing here.
pub(super) fn all() -> impl Iterator<Item = Spec> + Clone {
    SECTIONS.iter().flat_map(Section::options).chain(broker_defaults()).chain(idle::options())
}

/// The option that `name` means, with or without the prefix of a listener or of another store.
pub(super) fn find(name: &str) -> Option<Spec> {
    aquifer_options::find(all(), name)
        .or_else(|| {
            STORE_CLIENT
                .options()
                .find(|spec| secondary_name(spec.name) == name || warehouse_name(spec.name) == name)
        })
        .or_else(|| ProviderOption::of(name).map(|_| OF_PROVIDER))
}

/// The name that the option `store.X` has for the second store.
pub(super) fn secondary_name(name: &str) -> String {
    format!("store.secondary.{}", name.strip_prefix("store.").unwrap_or(name))
}

/// The name that the option `store.X` has for the warehouse.
pub(super) fn warehouse_name(name: &str) -> String {
    format!("table.{name}")
}

/// The names of all client options of the second store and of the warehouse.
pub(super) fn other_store_names() -> impl Iterator<Item = String> {
    STORE_CLIENT.options().flat_map(|spec| [secondary_name(spec.name), warehouse_name(spec.name)])
}

/// The option that `name` means if it has a prefix that the option does not take.
pub(super) fn find_misplaced(name: &str) -> Option<Spec> {
    all().filter(|spec| Scope::of(name, spec.name).is_some()).max_by_key(|spec| spec.name.len())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_default_passes_its_own_bounds_and_everything_is_documented() {
        for spec in all() {
            let fits = |default| spec.kind.parse(default).is_ok();
            assert!(spec.default.is_none_or(fits), "{}", spec.name);
            assert!(!spec.documentation().is_empty(), "{}", spec.name);
        }
    }

    #[test]
    fn names_are_unique() {
        let mut seen = BTreeSet::new();
        for spec in all() {
            assert!(seen.insert(spec.name), "{} is defined twice", spec.name);
        }
    }
}
