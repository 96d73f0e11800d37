//! Validates the raw options and converts them to the settings of each layer.

mod cluster;
mod deletion;
mod effect;
mod http;
mod jaas;
mod limits;
mod listeners;
mod node;
mod sasl;
mod secondary;
mod security;
mod storage;
mod tables;

use std::path::PathBuf;
use std::sync::Arc;

use aquifer_access::{NewUser, RulesConfig};
use aquifer_audit::AuditOptions;
use aquifer_group_configs::GroupOptions;
use aquifer_groups::GroupConfig;
use aquifer_ldap::LdapOptions;
use aquifer_objects::StoreOptions;
use aquifer_options::{Effect, Options, Owner, Secret, Spec, Update};
use aquifer_partition::PartitionsConfig;
use aquifer_partition::config::BrokerOptions;
use aquifer_server::{BrokerOption, ServerConfig};
use aquifer_transactions::TransactionConfig;
use aquifer_types::{ClusterId, NodeId};

pub use self::cluster::{ClusterSettings, InternalPort};
pub(crate) use self::http::HttpOptions;
pub use self::http::{HttpSettings, MetricsOptions, SchemaRegistryOptions};
pub(crate) use self::listeners::ListenerOptions;
pub use self::listeners::{Listener, bound_host, is_wildcard};
pub(crate) use self::node::NodeOptions;
pub use self::node::{Roles, metadata_dir};
pub(crate) use self::sasl::SaslOptions;
pub use self::sasl::{GSSAPI, OAUTHBEARER, SaslSettings};
pub use self::secondary::SecondaryStore;
pub(crate) use self::security::{AccessOptions, FoundingOptions};
pub(crate) use self::storage::StorageOptions;
pub use self::storage::StorageSettings;
pub use self::tables::TableSettings;
use super::known;
use super::problems::Problems;
use super::raw::RawConfig;

/// The validated settings of the node and of each of its layers.
#[derive(Clone, Debug)]
pub struct Settings {
    /// `node.id`
    pub node: NodeId,
    /// `process.roles`
    pub roles: Roles,
    /// The internal port and the controllers.
    pub cluster: ClusterSettings,
    /// `cluster.id`
    pub cluster_id: Option<ClusterId>,
    /// `broker.rack`
    pub rack: Option<String>,
    /// `broker.weight`
    pub weight: u16,
    /// `metadata.dir`
    pub metadata_dir: PathBuf,
    /// `link.config.dir`
    pub link_dir: PathBuf,
    /// The HTTP port.
    pub http: HttpSettings,
    /// The client listeners.
    pub listeners: Vec<Listener>,
    /// The authorizer's configuration; `None` allows all operations.
    pub access: Option<RulesConfig>,
    /// The directory of users and groups.
    pub ldap: LdapOptions,
    /// The audit log.
    pub audit: AuditOptions,
    /// The initial users of a cluster that this node founds.
    pub first_users: Vec<NewUser>,
    /// The Kafka server.
    pub server: ServerConfig,
    /// Partition leaders.
    pub partitions: PartitionsConfig,
    /// The group coordinator.
    pub groups: GroupConfig,
    /// The transaction coordinator.
    pub transactions: TransactionConfig,
    /// The number of brokers needed to acknowledge a write.
    pub min_copies: usize,
    /// Absent for a node that is a controller only.
    pub storage: Option<StorageSettings>,
    /// Where the node is probably less secure than its operator believes.
    pub warnings: Vec<String>,
    /// The options as a support bundle shows them.
    pub listing: String,
    /// The values that must not appear in a support bundle.
    pub secrets: Vec<Secret>,
}

impl Settings {
    /// Whether the node is a broker with `table.store.url`.
    pub fn has_warehouse(&self) -> bool {
        self.storage.as_ref().is_some_and(|storage| storage.tables.options.url().is_some())
    }

    /// Validates the raw options.
    ///
    /// # Errors
    /// Every missing or invalid option, except those whose check depends on another invalid option.
    pub fn from_raw(raw: &RawConfig) -> Result<Self, Problems> {
        let mut problems = raw.problems().clone();
        // Malformed options are treated as unset, so that the other options can be checked in the same run.
        let mut validated = raw.validated(&mut problems);
        limits::size_request_memory(&mut validated);
        deletion::choose_default_grace(&mut validated);
        match check(&validated, &mut problems) {
            Some(settings) if problems.is_empty() => Ok(settings),
            _ => Err(problems),
        }
    }
}

/// Checks each name and value individually, for a partial configuration that several nodes share.
///
/// # Errors
/// All problems that were found.
pub fn check_values(raw: &RawConfig) -> Result<(), Problems> {
    let mut problems = raw.problems().clone();
    raw.validated(&mut problems);
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

/// The options for the store or the warehouse at `url`, which are all that `aquifer store probe` needs. They are validated as at startup.
///
/// # Errors
/// All problems that were found.
pub fn store_options(raw: &RawConfig, url: &str) -> Result<StoreOptions, Problems> {
    let mut problems = raw.problems().clone();
    let validated = raw.validated(&mut problems);
    let read =
        if tables::has_own_options(&validated, url) { tables::store_options } else { storage::store_options };
    match read(&validated, &mut problems) {
        Some(options) if problems.is_empty() => Ok(options),
        _ => Err(problems),
    }
}

/// The settings, if nothing they need is missing or wrong.
fn check(raw: &RawConfig, problems: &mut Problems) -> Option<Settings> {
    let options: NodeOptions = read(raw, problems)?;
    let node = problems.keep(node::id(&options));
    let metadata_dir = problems.keep(metadata_dir(raw));
    let roles = problems.keep(node::roles(raw, &options));
    let is_broker = roles.is_some_and(|roles| roles.broker);
    let listeners = listeners::check(raw, is_broker, &options, problems);
    let cluster = roles.and_then(|roles| cluster::check(raw, &options, roles, problems));
    let cluster_id = problems.keep(node::cluster_id(raw, &options));
    let http = http::check(raw, &options, problems);
    let storage = storage::check(raw, is_broker, cluster.as_ref(), problems);
    let access = security::access(raw, problems);
    let first_users = security::first_users(raw, problems);
    let limits = limits::requests(raw, problems);
    let warnings = limits::connections(raw, problems);
    let mut group_warnings = Vec::new();
    let groups = groups(raw, node.map(NodeId), &mut group_warnings, problems);
    let transactions = read(raw, problems);
    let (node, by_name, storage) = (NodeId(node?), broker_options(raw), storage?);
    let server = ServerConfig {
        node,
        limits: limits?,
        listeners: listeners.iter().flatten().map(|listener| listener.name.clone()).collect(),
        quotas: read(raw, problems)?,
        log_dir: storage.log_dir(),
        options: by_name.clone(),
        broker_options: shown(raw),
        tokens: read(raw, problems)?,
        groups: Arc::clone(&groups.as_ref()?.options),
        ..read(raw, problems)?
    };
    let partitions = PartitionsConfig { node, options: by_name, ..read(raw, problems)? };
    let mut settings = Settings {
        node,
        roles: roles?,
        cluster: cluster?,
        cluster_id: cluster_id?,
        rack: options.rack,
        weight: options.weight,
        metadata_dir: metadata_dir?,
        link_dir: options.link_dir,
        http: http?,
        listeners: listeners?,
        access: access?,
        ldap: security::ldap(raw, problems)?,
        audit: security::audit(raw, problems)?,
        first_users: first_users?,
        server,
        partitions,
        groups: groups?,
        transactions: transactions?,
        min_copies: storage.min_copies,
        storage: storage.settings,
        warnings: warnings?,
        listing: raw.listing(),
        secrets: raw.secrets().into_iter().map(Secret::new).collect(),
    };
    let unused = effect::check(raw, &settings, &options.internal_listeners, problems);
    settings.warnings.extend(unused.into_iter().chain(group_warnings).chain(raw.encoding_warnings()));
    if !is_broker {
        settings.warnings.extend(unused_topic_defaults(raw));
    }
    Some(settings)
}

/// The warning for a dedicated controller. Brokers apply all topic defaults, whereas Apache Kafka's controller applies some.
fn unused_topic_defaults(raw: &RawConfig) -> Option<String> {
    let defaults = raw.specs().filter(|(name, spec)| {
        spec.default_of.is_some() || ["num.partitions", "default.replication.factor"].contains(name)
    });
    let names = defaults.map(|(name, _)| name).collect::<Vec<_>>().join(", ");
    (!names.is_empty()).then(|| format!("topic defaults have no effect on a dedicated controller; make sure that the brokers set them: {names}"))
}

/// The settings of one layer.
fn read<T: Options>(raw: &RawConfig, problems: &mut Problems) -> Option<T> {
    problems.keep(T::read(raw).map_err(|invalid| raw.invalid(invalid.name, invalid.expected)))
}

fn groups(
    raw: &RawConfig,
    node: Option<NodeId>,
    warnings: &mut Vec<String>,
    problems: &mut Problems,
) -> Option<GroupConfig> {
    let groups: GroupConfig = read(raw, problems)?;
    if groups.min_session_timeout_ms > groups.max_session_timeout_ms {
        let expected = "at most 'group.max.session.timeout.ms'".to_owned();
        problems.add(raw.invalid("group.min.session.timeout.ms", expected));
    }
    match GroupOptions::read(raw, warnings) {
        Ok(options) => Some(GroupConfig { options: Arc::new(GroupOptions { node, ..options }), ..groups }),
        Err(conflicts) => {
            for invalid in conflicts {
                problems.add(raw.invalid(invalid.name, invalid.expected));
            }
            None
        }
    }
}

/// The configured options that the broker looks up by name, in canonical form: Kafka's options, and all dynamic ones.
fn broker_options(raw: &RawConfig) -> BrokerOptions {
    let is_looked_up = |spec: &Spec| spec.owner == Owner::Kafka || spec.update != Update::ReadOnly;
    let options = raw.specs().filter(|(_, spec)| is_looked_up(spec) && !spec.is_secret());
    let configured = options.filter_map(|(name, _)| Some((name.to_owned(), raw.shown_value(name)?)));
    // A dynamic option is read again for each use, so the host's default must be among these. A configured value replaces it.
    let dynamic = known::all().filter(|spec| spec.update != Update::ReadOnly);
    let fitted = dynamic.filter_map(|spec| Some((spec.name.to_owned(), raw.fitted(spec.name)?.to_owned())));
    fitted.chain(configured).collect()
}

/// All options as DescribeConfigs shows them, with an additional entry for each per-listener value.
fn shown(raw: &RawConfig) -> Vec<BrokerOption> {
    let show = |name: &str, spec: Spec| {
        let source = match spec.effect {
            Effect::Instead(other) => other,
            _ => name,
        };
        let set = raw.get(source).map(|_| raw.shown_value(source).unwrap_or_default());
        BrokerOption { name: name.to_owned(), spec, set, default: raw.shown_default(&spec) }
    };
    let scoped = raw.specs().filter(|(name, spec)| *name != spec.name);
    known::all()
        .map(|spec| show(spec.name, spec))
        .chain(scoped.map(|(name, spec)| show(name, spec)))
        .collect()
}

#[cfg(test)]
mod default_tests;
#[cfg(test)]
mod security_tests;
#[cfg(test)]
mod tests;
