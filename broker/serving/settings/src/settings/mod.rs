//! What was given, checked, in the types that the layers work with.

mod cluster;
mod effect;
mod http;
mod jaas;
mod limits;
mod listeners;
mod node;
mod sasl;
mod security;
mod storage;

use std::path::PathBuf;

use aquifer_access::{NewUser, RulesConfig};
use aquifer_audit::AuditOptions;
use aquifer_groups::GroupConfig;
use aquifer_objects::StoreOptions;
use aquifer_options::{Effect, Options, Owner, Spec};
use aquifer_partition::PartitionsConfig;
use aquifer_partition::config::BrokerOptions;
use aquifer_server::{BrokerOption, ServerConfig};
use aquifer_transactions::TransactionConfig;
use aquifer_types::{ClusterId, NodeId};

use super::known;
use super::problems::Problems;
use super::raw::RawConfig;

pub use cluster::{ClusterSettings, InternalPort};
pub(crate) use http::HttpOptions;
pub use http::{HttpSettings, MetricsOptions};
pub use listeners::Listener;
pub(crate) use listeners::ListenerOptions;
pub(crate) use node::NodeOptions;
pub use node::{Roles, metadata_dir};
pub(crate) use sasl::SaslOptions;
pub use sasl::{GSSAPI, OAUTHBEARER, SaslSettings};
pub(crate) use security::{AccessOptions, FoundingOptions};
pub(crate) use storage::StorageOptions;
pub use storage::StorageSettings;

/// Options that were checked: of each layer its own settings, and what the node does with the rest.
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
    /// `metadata.dir`
    pub metadata_dir: PathBuf,
    /// The HTTP port.
    pub http: HttpSettings,
    /// The client listeners.
    pub listeners: Vec<Listener>,
    /// What users may do; `None`: everything.
    pub access: Option<RulesConfig>,
    /// The audit log.
    pub audit: AuditOptions,
    /// Who can log in from the beginning, if a cluster is founded here.
    pub first_users: Vec<NewUser>,
    /// The Kafka server.
    pub server: ServerConfig,
    /// Partition leaders.
    pub partitions: PartitionsConfig,
    /// The group coordinator.
    pub groups: GroupConfig,
    /// The transaction coordinator.
    pub transactions: TransactionConfig,
    /// Brokers that must be there for anything to be acknowledged.
    pub min_copies: usize,
    /// Absent for a node that is a controller only.
    pub storage: Option<StorageSettings>,
    /// Where the node is probably less secure than its operator believes.
    pub warnings: Vec<String>,
}

impl Settings {
    /// Checks what was given.
    ///
    /// # Errors
    /// Everything that is missing or wrong, as far as one thing can be told without another.
    pub fn from_raw(given: &RawConfig) -> Result<Self, Problems> {
        let mut problems = given.problems().clone();
        // What is not even well formed counts as not given, so that the rest can be looked at in the same run.
        let mut sound = given.sound(&mut problems);
        limits::size_request_memory(&mut sound);
        match check(&sound, &mut problems) {
            Some(settings) if problems.is_empty() => Ok(settings),
            _ => Err(problems),
        }
    }
}

/// Checks names and values, each for itself: for who gives options to several nodes, each of which has more of its own.
///
/// # Errors
/// Everything that is wrong.
pub fn check_values(given: &RawConfig) -> Result<(), Problems> {
    let mut problems = given.problems().clone();
    given.sound(&mut problems);
    if problems.is_empty() { Ok(()) } else { Err(problems) }
}

/// How the store is reached; all that `aquifer store probe` needs. What a start would refuse is refused here too.
///
/// # Errors
/// Everything that is wrong.
pub fn store_options(given: &RawConfig) -> Result<StoreOptions, Problems> {
    let mut problems = given.problems().clone();
    let sound = given.sound(&mut problems);
    match storage::store_options(&sound, &mut problems) {
        Some(options) if problems.is_empty() => Ok(options),
        _ => Err(problems),
    }
}

/// The settings, if nothing they need is missing or wrong.
fn check(given: &RawConfig, problems: &mut Problems) -> Option<Settings> {
    let options: NodeOptions = read(given, problems)?;
    let node = problems.keep(node::id(&options));
    let metadata_dir = problems.keep(metadata_dir(given));
    let roles = problems.keep(node::roles(given, &options));
    let is_broker = roles.is_some_and(|roles| roles.broker);
    let listeners = listeners::check(given, is_broker, &options, problems);
    let cluster = roles.and_then(|roles| cluster::check(given, &options, roles, problems));
    let cluster_id = problems.keep(node::cluster_id(given, &options));
    let http = http::check(given, &options, problems);
    let storage = storage::check(given, is_broker, cluster.as_ref(), problems);
    let access = security::access(given, problems);
    let first_users = security::first_users(given, problems);
    let limits = limits::requests(given, problems);
    let warnings = limits::connections(given, problems);
    let groups = groups(given, problems);
    let transactions = read(given, problems);
    let (node, kafkas, storage) = (NodeId(node?), broker_options(given), storage?);
    let server = ServerConfig {
        node,
        limits: limits?,
        listeners: listeners.iter().flatten().map(|listener| listener.name.clone()).collect(),
        quotas: read(given, problems)?,
        log_dir: storage.log_dir(),
        options: kafkas.clone(),
        broker_options: shown(given),
        tokens: read(given, problems)?,
        ..read(given, problems)?
    };
    let partitions = PartitionsConfig { node, options: kafkas, ..read(given, problems)? };
    let mut settings = Settings {
        node,
        roles: roles?,
        cluster: cluster?,
        cluster_id: cluster_id?,
        rack: options.rack,
        metadata_dir: metadata_dir?,
        http: http?,
        listeners: listeners?,
        access: access?,
        audit: read(given, problems)?,
        first_users: first_users?,
        server,
        partitions,
        groups: groups?,
        transactions: transactions?,
        min_copies: storage.min_copies,
        storage: storage.settings,
        warnings: warnings?,
    };
    let unused = effect::check(given, &settings, &options.internal_listeners, problems);
    settings.warnings.extend(unused.into_iter().chain(given.encoding_warnings()));
    Some(settings)
}

/// The settings of one layer.
fn read<T: Options>(given: &RawConfig, problems: &mut Problems) -> Option<T> {
    problems.keep(T::read(given).map_err(|invalid| given.invalid(invalid.name, invalid.expected)))
}

fn groups(given: &RawConfig, problems: &mut Problems) -> Option<GroupConfig> {
    let groups: GroupConfig = read(given, problems)?;
    if groups.min_session_timeout_ms > groups.max_session_timeout_ms {
        let expected = "at most 'group.max.session.timeout.ms'".to_owned();
        problems.add(given.invalid("group.min.session.timeout.ms", expected));
    }
    Some(groups)
}

/// Kafka's options among what was given, as plain numbers and words; some of them give topics their defaults.
fn broker_options(given: &RawConfig) -> BrokerOptions {
    let kafkas = given.specs().filter(|(_, spec)| spec.owner == Owner::Kafka && !spec.is_secret());
    kafkas.filter_map(|(name, _)| Some((name.to_owned(), given.shown_value(name)?))).collect()
}

/// Every option as DescribeConfigs shows it, also once more for each listener that has its own value.
fn shown(given: &RawConfig) -> Vec<BrokerOption> {
    let show = |name: &str, spec: Spec| {
        let source = match spec.effect {
            Effect::Instead(other) => other,
            _ => name,
        };
        let set = given.get(source).map(|_| given.shown_value(source).unwrap_or_default());
        BrokerOption { name: name.to_owned(), spec, set, default: given.shown_default(&spec) }
    };
    let scoped = given.specs().filter(|(name, spec)| *name != spec.name);
    known::all()
        .map(|spec| show(spec.name, spec))
        .chain(scoped.map(|(name, spec)| show(name, spec)))
        .collect()
}

#[cfg(test)]
mod security_tests;
#[cfg(test)]
mod tests;
