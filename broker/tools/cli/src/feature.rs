//! `aquifer feature …`

use std::collections::BTreeMap;
use std::error::Error;
use std::str::FromStr;
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientError, Feature};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::Outcome;
use crate::confirmation::confirm;
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::suggestion::hint;
use crate::table::Table;

/// Raising this feature of Apache Kafka converts the controller quorum, which needs a procedure of its own.
const KRAFT_VERSION: &str = "kraft.version";
const AQUIFER_VERSION: &str = "aquifer.version";
/// When Aquifer raises `metadata.version` above the first level, it also raises `aquifer.version` to the second.
const IMPLIED_LEVEL: (i16, i16) = (30, 10);
/// How long the brokers may take to apply new levels, and how often they are queried meanwhile.
const APPLY_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The arguments of `aquifer feature`.
#[derive(Debug, Args)]
pub struct FeatureArguments {
    #[command(subcommand)]
    command: FeatureCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum FeatureCommand {
    /// List the features with their current levels and the highest levels that all live brokers support.
    #[command(alias = "ls")]
    List,
    /// Raise feature levels after all nodes have been upgraded. Older releases cannot run in the cluster afterwards.
    Upgrade {
        /// A feature to raise, to LEVEL or to its highest level. May be repeated.
        #[arg(long = "feature", value_name = "NAME[=LEVEL]", required_unless_present = "all")]
        features: Vec<Requested>,
        /// Raise all features to their highest levels.
        #[arg(long, conflicts_with = "features")]
        all: bool,
        #[command(flatten)]
        mode: Mode,
    },
    /// Lower feature levels. Level 0 disables a feature. `aquifer.version` cannot be lowered.
    Downgrade {
        /// A feature and its new level. May be repeated.
        #[arg(long = "feature", value_name = "NAME=LEVEL", required = true)]
        features: Vec<Requested>,
        /// Permit a downgrade that discards metadata, if the cluster supports that.
        #[arg(long = "unsafe")]
        lossy: bool,
        #[command(flatten)]
        mode: Mode,
    },
}

#[derive(Debug, Args)]
struct Mode {
    /// Validate the request without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Up,
    Down { lossy: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requested {
    name: String,
    level: Option<i16>,
}

impl FromStr for Requested {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let Some((name, level)) = text.split_once('=') else {
            return Ok(Self { name: text.to_owned(), level: None });
        };
        let level = level.trim().parse().ok().filter(|level| *level >= 0);
        let level = level.ok_or("the level must be a number, as `aquifer feature list` shows it")?;
        Ok(Self { name: name.trim().to_owned(), level: Some(level) })
    }
}

/// A feature as all live brokers together report it.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct ClusterFeature {
    name: String,
    level: i16,
    /// The highest level that every live broker supports.
    supported: i16,
    /// The highest level that any live broker supports.
    newest: i16,
    /// The brokers that do not support `newest`.
    outdated_brokers: Vec<i32>,
}

/// Runs a subcommand of `aquifer feature`.
#[boxed(?Send)]
pub async fn run(arguments: &FeatureArguments) -> Outcome {
    let connect = &arguments.connect;
    let client = connect.client()?;
    let (present, failures) = cluster_features(&client).await?;
    for failure in failures {
        warn(&format!("the levels of one broker are not included: {failure}"));
    }
    let (wanted, direction, mode) = match &arguments.command {
        FeatureCommand::List => {
            connect.print_result(&present, listed(&present));
            return Ok(());
        }
        FeatureCommand::Upgrade { all: true, mode, .. } => (highest_levels(&present), Direction::Up, mode),
        FeatureCommand::Upgrade { features, mode, .. } => {
            (requested_levels(&present, features, Direction::Up)?, Direction::Up, mode)
        }
        FeatureCommand::Downgrade { features, lossy, mode } => {
            let direction = Direction::Down { lossy: *lossy };
            (requested_levels(&present, features, direction)?, direction, mode)
        }
    };
    let changes = change(&client, &present, &wanted, direction, mode).await?;
    Ok(connect.print_changes(changes.into_iter().map(Ok))?)
}

/// The features, and the errors of the brokers that did not report theirs.
async fn cluster_features(
    client: &Client,
) -> Result<(Vec<ClusterFeature>, Vec<ClientError>), Box<dyn Error>> {
    let (mut reported, mut failures) = (Vec::new(), Vec::new());
    for (broker, features) in client.features_by_broker().await? {
        match features {
            Ok(features) if features.is_empty() => {}
            Ok(features) => reported.push((broker, features)),
            Err(error) => failures.push(error),
        }
    }
    match (reported.is_empty(), failures.first()) {
        (false, _) => Ok((merged(&reported), failures)),
        (true, Some(failure)) => Err(failure.to_string().into()),
        (true, None) => Err("the brokers do not report feature levels".into()),
    }
}

fn merged(reported: &[(i32, Vec<Feature>)]) -> Vec<ClusterFeature> {
    let mut highest = BTreeMap::<&str, (i16, i16)>::new();
    for feature in reported.iter().flat_map(|(_, features)| features) {
        let (level, newest) = highest.entry(&feature.name).or_default();
        (*level, *newest) = (feature.level.max(*level), feature.supported.max(*newest));
    }
    let features = highest.into_iter().map(|(name, (level, newest))| {
        let support = reported.iter().map(|(broker, features)| {
            (*broker, features.iter().find(|it| it.name == name).map_or(0, |it| it.supported))
        });
        ClusterFeature {
            name: name.to_owned(),
            level,
            supported: support.clone().map(|(_, supported)| supported).min().unwrap_or(0),
            newest,
            outdated_brokers: support.filter(|(_, supported)| *supported < newest).map(|it| it.0).collect(),
        }
    });
    features.collect()
}

/// Uses the newest broker's levels, so that an incomplete upgrade is rejected instead of being reported as complete.
fn highest_levels(present: &[ClusterFeature]) -> BTreeMap<String, i16> {
    let mut levels = BTreeMap::new();
    for feature in present {
        if feature.name == KRAFT_VERSION && feature.level < feature.newest {
            warn(
                "--all omits kraft.version, because raising it converts the controller quorum; use --feature",
            );
        } else {
            levels.insert(feature.name.clone(), feature.newest.max(feature.level));
        }
    }
    levels
}

fn requested_levels(
    present: &[ClusterFeature],
    requested: &[Requested],
    direction: Direction,
) -> Result<BTreeMap<String, i16>, String> {
    let mut levels = BTreeMap::new();
    for Requested { name, level } in requested {
        let feature = present.iter().find(|it| it.name == *name).ok_or_else(|| {
            format!("the cluster has no feature '{name}'{}", hint(name, present.iter().map(|it| &it.name)))
        })?;
        let current = feature.level;
        let level = match (direction, *level) {
            (Direction::Up, None) => feature.newest.max(current),
            (Direction::Up, Some(level)) if level < current => {
                return Err(format!(
                    "{name} is at level {current}; to lower it, use `aquifer feature downgrade --feature {name}={level}`"
                ));
            }
            (Direction::Down { .. }, None) => return Err(format!("specify the new level as {name}=LEVEL")),
            (Direction::Down { .. }, Some(level)) if level > current => {
                return Err(format!(
                    "{name} is at level {current}; to raise it, use `aquifer feature upgrade --feature {name}={level}`"
                ));
            }
            (_, Some(level)) => level,
        };
        if levels.insert(name.clone(), level).is_some() {
            return Err(format!("the feature {name} is specified more than once"));
        }
    }
    // Naming the implied change lets the dry run and the confirmation show it.
    let (above, implied) = IMPLIED_LEVEL;
    let is_behind = present.iter().any(|it| it.name == AQUIFER_VERSION && it.level < implied);
    if direction == Direction::Up && is_behind && levels.get("metadata.version").is_some_and(|it| *it > above)
    {
        levels.entry(AQUIFER_VERSION.to_owned()).or_insert(implied);
    }
    Ok(levels)
}

async fn change(
    client: &Client,
    present: &[ClusterFeature],
    wanted: &BTreeMap<String, i16>,
    direction: Direction,
    mode: &Mode,
) -> Result<Vec<Change>, Box<dyn Error>> {
    let differing = present.iter().filter_map(|it| Some((it, *wanted.get(&it.name)?)));
    let updates: Vec<_> = differing
        .filter(|(it, level)| it.level != *level)
        .map(|(it, level)| (it.name.clone(), level))
        .collect();
    if !updates.is_empty() {
        update(client, &updates, direction, true).await?;
        if !mode.dry_run {
            confirm(mode.yes, &consequence(&updates, direction))?;
            update(client, &updates, direction, false).await?;
            applied(client, &updates).await;
        }
    }
    let verb = if direction == Direction::Up { "raised" } else { "lowered" };
    let changes = present.iter().filter_map(|ClusterFeature { name, level: before, .. }| {
        let after = wanted.get(name)?;
        let message = match (before == after, mode.dry_run) {
            (true, _) => format!("{name} is already at level {after}"),
            (false, true) => format!("{name} would be {verb} from {before} to {after} (dry run)"),
            (false, false) => format!("{verb} {name} from {before} to {after}"),
        };
        Some(Change::new(name, before != after && !mode.dry_run, message))
    });
    Ok(changes.collect())
}

async fn update(
    client: &Client,
    updates: &[(String, i16)],
    direction: Direction,
    validate_only: bool,
) -> Result<(), ClientError> {
    match direction {
        Direction::Up => client.upgrade_features(updates, validate_only).await,
        Direction::Down { lossy } => client.downgrade_features(updates, lossy, validate_only).await,
    }
}

fn consequence(updates: &[(String, i16)], direction: Direction) -> String {
    let levels: Vec<_> = updates.iter().map(|(name, level)| format!("{name}={level}")).collect();
    let effect = match direction {
        Direction::Up => "you cannot roll back to a release that does not support these levels",
        Direction::Down { .. } => "clients that need the higher levels fail",
    };
    format!("after the change to {}, {effect}", levels.join(", "))
}

/// Waits until every broker that responds reports the new levels.
async fn applied(client: &Client, updates: &[(String, i16)]) {
    let deadline = Instant::now() + APPLY_LIMIT;
    let has_all = |features: &Vec<Feature>| {
        updates.iter().all(|(name, level)| features.iter().all(|it| it.name != *name || it.level == *level))
    };
    while Instant::now() < deadline {
        let reported = client.features_by_broker().await.unwrap_or_default();
        let reported: Vec<_> = reported.into_iter().filter_map(|(_, features)| features.ok()).collect();
        if !reported.is_empty() && reported.iter().all(has_all) {
            return;
        }
        sleep(POLL_INTERVAL).await;
    }
    warn("the change was accepted, but not every broker reports it yet; check with `aquifer feature list`");
}

fn listed(features: &[ClusterFeature]) -> String {
    let mut table = Table::new(["FEATURE", "LEVEL", "SUPPORTED", "NOTE"]);
    for feature in features {
        let outdated: Vec<_> = feature.outdated_brokers.iter().map(ToString::to_string).collect();
        let note = match outdated.is_empty() {
            false => format!(
                "level {} requires an upgrade of these brokers: {}",
                feature.newest,
                outdated.join(",")
            ),
            true if feature.level < feature.supported => "can be raised".to_owned(),
            true => String::new(),
        };
        table.row([feature.name.clone(), feature.level.to_string(), feature.supported.to_string(), note]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn during_an_upgrade() -> Vec<ClusterFeature> {
        let feature = |name: &str, level, supported| Feature { name: name.to_owned(), level, supported };
        merged(&[
            (1, vec![feature("aquifer.version", 5, 10), feature("share.version", 0, 2)]),
            (2, vec![feature("aquifer.version", 5, 5)]),
        ])
    }

    #[test]
    fn brokers_of_an_older_release_are_named_and_do_not_lower_the_target() {
        let present = during_an_upgrade();
        let levels: Vec<_> =
            present.iter().map(|it| (it.supported, it.newest, &it.outdated_brokers[..])).collect();
        assert_eq!(levels, [(5, 10, &[2][..]), (0, 2, &[2][..])]);
        assert!(listed(&present).contains("level 10 requires an upgrade of these brokers: 2"));
        assert_eq!(Vec::from_iter(highest_levels(&present).into_values()), [10, 2]);
    }

    #[test]
    fn the_level_that_metadata_version_implies_is_part_of_the_request() {
        let feature = |name: &str, level, supported| Feature { name: name.to_owned(), level, supported };
        let present =
            merged(&[(1, vec![feature(AQUIFER_VERSION, 5, 10), feature("metadata.version", 30, 33)])]);
        let requested = ["metadata.version".parse().expect("a valid argument")];
        let levels = requested_levels(&present, &requested, Direction::Up).expect("an upgrade");
        assert_eq!(Vec::from_iter(levels.into_values()), [10, 33]);
    }

    #[test]
    fn a_request_in_the_wrong_direction_is_rejected() {
        let levels = |text: &str, direction| {
            requested_levels(&during_an_upgrade(), &[text.parse().expect("a valid argument")], direction)
        };
        let down = Direction::Down { lossy: false };
        assert!(levels("aquifer.version=4", Direction::Up).is_err_and(|it| it.contains("feature downgrade")));
        assert!(levels("aquifer.version=6", down).is_err_and(|it| it.contains("feature upgrade")));
        assert!(levels("share.version", down).is_err_and(|it| it.contains("share.version=LEVEL")));
        assert_eq!(levels("share.version", Direction::Up), Ok([("share.version".to_owned(), 2)].into()));
    }
}
