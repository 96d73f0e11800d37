//! Log levels that change while the node runs, through Kafka's broker loggers.

use std::collections::BTreeMap;

use aquifer_server::{Loggers, ROOT_LOGGER};
use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing::warn;
use tracing_subscriber::{EnvFilter, Registry, reload};

use crate::logging::RecentLines;

/// The crates that log. A logger covers every target that starts with its name, so `aquifer` covers all of the node's own.
const CRATES: &[&str] = &[
    "aquifer",
    "aquifer_admin",
    "aquifer_audit",
    "aquifer_client",
    "aquifer_console",
    "aquifer_coordinator",
    "aquifer_daemon",
    "aquifer_disk",
    "aquifer_erasure",
    "aquifer_groups",
    "aquifer_heartbeat",
    "aquifer_kerberos",
    "aquifer_ldap",
    "aquifer_lifecycle",
    "aquifer_link",
    "aquifer_maintenance",
    "aquifer_mirror",
    "aquifer_oauth",
    "aquifer_objects",
    "aquifer_partition",
    "aquifer_peer",
    "aquifer_quorum",
    "aquifer_rebalancing",
    "aquifer_recovery",
    "aquifer_restore",
    "aquifer_runtime",
    "aquifer_server",
    "aquifer_share_state",
    "aquifer_shares",
    "aquifer_spool",
    "aquifer_stream",
    "aquifer_tables",
    "aquifer_tier",
    "aquifer_tls",
    "aquifer_transactions",
    "aquifer_wal",
    "hadoop_native",
    "hdfs_native",
    "openraft",
    "sled",
];

/// Pairs of a logger and another logger that it covers, although its name is not a prefix of the other name.
const PARENTS: [(&str, &str); 5] = [
    ("aquifer_daemon::admin", "aquifer_admin"),
    ("aquifer_daemon", "aquifer_admin"),
    ("aquifer_stream", "aquifer_maintenance"),
    ("aquifer_stream", "aquifer_tier"),
    ("hdfs_native", "hadoop_native"),
];

/// A filter that its [`LogLevels`] can replace.
pub(crate) type Filter = reload::Layer<EnvFilter, Registry>;

/// The levels of a [`Filter`].
pub struct LogLevels {
    /// The directives at startup, in the syntax of `RUST_LOG`.
    initial: String,
    overrides: Mutex<BTreeMap<String, LevelFilter>>,
    filter: reload::Handle<EnvFilter, Registry>,
    /// The newest lines that have passed the filter.
    pub(crate) recent: RecentLines,
}

impl LogLevels {
    /// Makes a filter adjustable.
    pub(crate) fn of(filter: EnvFilter) -> (Filter, Self) {
        let initial = filter.to_string();
        let (layer, filter) = reload::Layer::new(filter);
        let levels = Self { initial, overrides: Mutex::default(), filter, recent: RecentLines::default() };
        levels.apply(&BTreeMap::new());
        (layer, levels)
    }

    /// The level of each logger that had one at startup. Directives about spans and fields are not loggers.
    fn initial_levels(&self) -> impl Iterator<Item = (String, LevelFilter)> {
        self.initial.split(',').filter(|directive| !directive.contains(['[', ']'])).filter_map(|directive| {
            let (logger, level) = directive.split_once('=').unwrap_or((ROOT_LOGGER, directive));
            Some((logger.to_owned(), level.parse().ok()?))
        })
    }

    /// The levels that are set for a logger itself or for one of its [`PARENTS`].
    fn configured(&self, overrides: &BTreeMap<String, LevelFilter>) -> BTreeMap<String, LevelFilter> {
        let mut levels: BTreeMap<_, _> = self.initial_levels().collect();
        levels.extend(overrides.clone());
        for (parent, child) in PARENTS {
            if let Some(level) = levels.get(parent).copied() {
                levels.entry(child.to_owned()).or_insert(level);
            }
        }
        levels
    }

    fn apply(&self, overrides: &BTreeMap<String, LevelFilter>) {
        let configured =
            self.configured(overrides).into_iter().map(|(logger, level)| match logger.as_str() {
                ROOT_LOGGER => level.to_string(),
                target => format!("{target}={level}"),
            });
        // Of two directives for one target the later one applies.
        let directives: Vec<_> = std::iter::once(self.initial.clone()).chain(configured).collect();
        if let Err(error) = self.filter.reload(EnvFilter::new(directives.join(","))) {
            warn!(%error, "could not change the log level");
        }
    }
}

impl Loggers for LogLevels {
    fn levels(&self) -> BTreeMap<String, LevelFilter> {
        let mut set = self.configured(&self.overrides.lock());
        let root = *set.entry(ROOT_LOGGER.to_owned()).or_insert(LevelFilter::OFF);
        let inherited = CRATES.iter().map(|name| {
            // In sorted order the last prefix is the longest.
            let parent = set.iter().rev().find(|(logger, _)| name.starts_with(logger.as_str()));
            ((*name).to_owned(), parent.map_or(root, |(_, level)| *level))
        });
        inherited.chain(set.clone()).collect()
    }

    fn set(&self, logger: &str, level: Option<LevelFilter>) {
        // Locked until the filter is replaced, so that concurrent changes take effect in order.
        let mut overrides = self.overrides.lock();
        match level {
            Some(level) => overrides.insert(logger.to_owned(), level),
            None => overrides.remove(logger),
        };
        self.apply(&overrides);
    }
}

/// Held by each test that has a subscriber or a [`Filter`], because `tracing` caches the enabled levels for the whole process.
#[cfg(test)]
pub(crate) static SUBSCRIBER_IN_USE: Mutex<()> = Mutex::new(());

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    #[test]
    fn the_stream_logger_covers_the_object_tier_unless_that_has_its_own_level() {
        let _exclusive = SUBSCRIBER_IN_USE.lock();
        let (filter, levels) = LogLevels::of(EnvFilter::new("warn,aquifer_stream=info"));
        let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry().with(filter));
        let state = || (enabled!(target: "aquifer_tier::put", Level::INFO), levels.levels()["aquifer_tier"]);
        assert_eq!(state(), (true, LevelFilter::INFO));
        levels.set("aquifer_stream", Some(LevelFilter::ERROR));
        assert_eq!(state(), (false, LevelFilter::ERROR));
        levels.set("aquifer_tier", Some(LevelFilter::DEBUG));
        assert_eq!(state(), (true, LevelFilter::DEBUG));
    }

    #[test]
    fn a_changed_level_takes_effect_and_is_listed_until_it_is_removed() {
        let _exclusive = SUBSCRIBER_IN_USE.lock();
        let (filter, levels) = LogLevels::of(EnvFilter::new("info,openraft=error"));
        let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry().with(filter));
        let state = || {
            let wal = (enabled!(target: "aquifer_wal::writer", Level::DEBUG), levels.levels()["aquifer_wal"]);
            (wal, (enabled!(target: "openraft", Level::WARN), levels.levels()["openraft"]))
        };
        let (quiet_wal, quiet_raft) = ((false, LevelFilter::INFO), (false, LevelFilter::ERROR));
        assert_eq!(state(), (quiet_wal, quiet_raft));
        levels.set(ROOT_LOGGER, Some(LevelFilter::DEBUG));
        assert_eq!(state(), ((true, LevelFilter::DEBUG), quiet_raft));
        levels.set("aquifer", Some(LevelFilter::INFO));
        levels.set("openraft", Some(LevelFilter::WARN));
        assert_eq!(state(), (quiet_wal, (true, LevelFilter::WARN)));
        levels.set("aquifer_wal", Some(LevelFilter::TRACE));
        levels.set("openraft", None);
        assert_eq!(state(), ((true, LevelFilter::TRACE), quiet_raft));
    }
}
