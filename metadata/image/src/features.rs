//! Feature levels, which gate everything that an older release would not understand.
//!
//! ```text
//!   a node registers   what its release supports       aquifer.version 1 to 3
//!   the image keeps    the level in force              aquifer.version 2
//!   a command needs    a level                         Command::level
//!   an operator        raises the level once every     kafka-features.sh upgrade
//!                      node supports the next one
//! ```
//!
//! An older release cannot decode a new kind of command, and drops a new field when it forwards a command or
//! an image. Both are therefore used only once the level that introduced them is active. Until an operator
//! raises the level, each node can be rolled back to its previous release.
//!
//! # Adding a command, or a field of a command or of the image
//!
//! 1. Add a constant with the next number to [`Level`], and make it [`Level::NEWEST`]. Changes in the same
//!    release may share a level, but the levels up to 12 are released and frozen.
//! 2. Return the level from [`Command::level`]; the compiler enforces this for a new kind of command. A new
//!    field needs a guard there (`Self::CreateTopic(topic) if topic.owner.is_some() => …`), a default, and
//!    `skip_serializing_if`, so that commands and images without it keep their encoding.
//! 3. Proposers need no check: a premature proposal fails with [`Rejection::LevelTooLow`], which Kafka
//!    clients see as `UNSUPPORTED_VERSION`. Other code that depends on the level reads [`Image::level`].
//!
//! The number and the meaning of a released level never change. A feature that clients read
//! (`transaction.version`) has a row in [`FEATURES`] as well.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use aquifer_types::{NodeId, Symptom};
use serde::{Deserialize, Serialize};

use crate::apply::check_update;
use crate::command::{
    AlterConfigs, Bootstrap, Command, ConfigResource, FeatureUpdate, MergedRange, UpdateFeatures,
};
use crate::entities::Broker;
use crate::image::Image;
use crate::rejection::Rejection;
use crate::supported::Supported;
use crate::{ERASE_DELAY_CONFIG, Erase, EraseStep, PointStep, PurgeTopic, REPLICATION_FACTOR_CONFIG, Stage};

/// A level of `aquifer.version`: which commands and which fields may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub i16);

impl Level {
    /// The level as the format version in the log, in snapshots and on the wire.
    pub(crate) fn version(self) -> u8 {
        u8::try_from(self.0).unwrap_or(u8::MAX)
    }

    /// The commands of the first release.
    pub const FIRST: Self = Self(1);
    /// Levels can be raised: [`Command::UpdateFeatures`].
    pub const FEATURES: Self = Self(2);
    /// ACLs, credentials and quotas.
    pub const SECURITY: Self = Self(3);
    /// Transactions, log compaction, conditional config changes, and records of groups that members have
    /// left.
    pub const TRANSACTIONS: Self = Self(4);
    /// Objects that are spooled on brokers' disks while the store is unavailable.
    pub const SPOOL: Self = Self(5);
    /// Generations of the object store.
    pub const GENERATIONS: Self = Self(6);
    /// Manifests, compact snapshots and commands, and the other formats that large clusters need.
    pub const SCALE: Self = Self(7);
    /// The pause of balancing, marks on degraded brokers, and unpinning of partitions.
    pub const BALANCING: Self = Self(8);
    /// The records of consumer, share and streams groups, and the calls between brokers that these groups need.
    pub const GROUPS: Self = Self(9);
    /// Restore points, the grace period of deleted topics, and changes of the object store.
    pub const RECOVERY: Self = Self(10);
    /// Packed commands, batch headers in objects, and nested folders in the store.
    pub const THROUGHPUT: Self = Self(11);
    /// Links to other clusters.
    pub const LINKS: Self = Self::THROUGHPUT;
    /// Erasure deadlines.
    pub const ERASURE: Self = Self::THROUGHPUT;
    /// The records and calls by which nodes detect that a disk has lost data.
    pub const INTEGRITY: Self = Self(12);
    /// The erasure of topics that are purged without a deadline, and the expiry times of tombstones.
    pub const FULL_ERASURE: Self = Self::INTEGRITY;
    /// Standby links, and the repairs after the loss of a link's source.
    pub const FAILOVER: Self = Self::INTEGRITY;
    /// The records and calls that keep the object store's content safe, and a new id for a topic that is undeleted
    /// under another name.
    pub const STORE_SAFETY: Self = Self(13);
    /// Uploads that are never merged.
    pub const FINAL_UPLOADS: Self = Self::STORE_SAFETY;
    /// The tests by which brokers show that they can work, and the marks of those that cannot.
    pub const FITNESS: Self = Self::STORE_SAFETY;
    /// The planned switch between a primary and its standby.
    pub const SWITCH: Self = Self::STORE_SAFETY;
    /// Changes of a topic's replication factor.
    pub const REPLICATION_FACTOR: Self = Self::STORE_SAFETY;
    /// The call by which a replica serves a fetch with the records of the leader.
    pub const FETCH_RELAY: Self = Self::STORE_SAFETY;
    /// Kept restore points, and the restore of topics from them.
    pub const KEPT_POINTS: Self = Self::STORE_SAFETY;
    /// The tables of topics, and their configs.
    pub const TABLES: Self = Self::STORE_SAFETY;
    /// The highest level, at which new clusters start.
    pub const NEWEST: Self = Self::STORE_SAFETY;
}

impl Command {
    /// The minimum level at which this command may be proposed.
    pub fn level(&self) -> Level {
        match self {
            Self::Bootstrap(bootstrap) if !bootstrap.credentials.is_empty() => Level::SECURITY,
            Self::Bootstrap(bootstrap) if !bootstrap.features.is_empty() => Level::FEATURES,
            Self::CommitObject(commit) if commit.is_final => Level::FINAL_UPLOADS,
            Self::CommitObject(commit) if commit.index_bytes > 0 => Level::SCALE,
            Self::MergeRanges(merge) if merge.index_bytes > 0 => Level::SCALE,
            Self::MergeRanges(merge) if merge.ranges.iter().any(MergedRange::is_of_compaction) => {
                Level::TRANSACTIONS
            }
            Self::CreateTopic(create) if create.configs.iter().any(|(name, _)| is_table_config(name)) => {
                Level::TABLES
            }
            Self::AlterConfigs(AlterConfigs { resource: ConfigResource::Topic(_), changes, .. })
                if changes.iter().any(|(name, _)| is_table_config(name)) =>
            {
                Level::TABLES
            }
            Self::CreateTopic(create)
                if create.configs.iter().any(|(name, _)| name == ERASE_DELAY_CONFIG) =>
            {
                Level::ERASURE
            }
            Self::AlterConfigs(AlterConfigs { resource: ConfigResource::Topic(_), changes, .. })
                if changes.iter().any(|(name, _)| name == REPLICATION_FACTOR_CONFIG) =>
            {
                Level::REPLICATION_FACTOR
            }
            Self::AlterConfigs(alter)
                if alter
                    .changes
                    .iter()
                    .any(|(name, value)| name.ends_with(ERASE_DELAY_CONFIG) && value.is_some()) =>
            {
                Level::ERASURE
            }
            Self::AlterConfigs(alter) if !alter.expected.is_empty() => Level::TRANSACTIONS,
            Self::Bootstrap(_)
            | Self::RegisterBroker(_)
            | Self::CreateTopic(_)
            | Self::DeleteTopic(_)
            | Self::CreatePartitions(_)
            | Self::AlterConfigs(_)
            | Self::AllocateProducerIds(_)
            | Self::OfferMirror(_)
            | Self::FenceBroker(_)
            | Self::StopBroker(_)
            | Self::DrainBroker(_)
            | Self::ResumeBroker(_)
            | Self::UnregisterBroker(_)
            | Self::MovePartitions(_)
            | Self::HandOver(_)
            | Self::OpenSegment(_)
            | Self::RollSegment(_)
            | Self::CloseSegment(_)
            | Self::ReleaseSegment(_)
            | Self::TakeOver(_)
            | Self::AdoptStore(_)
            | Self::PrepareObjects(_)
            | Self::CommitObject(_)
            | Self::MergeRanges(_)
            | Self::TrimStreams(_)
            | Self::ExpirePrepared(_)
            | Self::RemoveObjects(_) => Level::FIRST,
            Self::UpdateFeatures(_) => Level::FEATURES,
            Self::CommitRecovered(_) => Level::SCALE,
            Self::AlterAcls(_) | Self::AlterScram(_) | Self::AlterQuotas(_) | Self::AlterTokens(_) => {
                Level::SECURITY
            }
            Self::MarkCompacted(_) => Level::TRANSACTIONS,
            Self::ParkObject(_) | Self::DropCopies(_) | Self::MarkStored(_) => Level::SPOOL,
            Self::ReserveGeneration(_) | Self::ConfirmGeneration(_) => Level::GENERATIONS,
            Self::SealRanges(_) | Self::UnsealRanges(_) => Level::SCALE,
            Self::MarkDegraded(mark) if mark.symptom.is_some_and(Symptom::prevents_work) => Level::FITNESS,
            Self::PauseBalancing(_) | Self::MarkDegraded(_) | Self::UnpinPartitions(_) => Level::BALANCING,
            Self::TakePoint(take) if matches!(take.step, PointStep::Broken(_)) => Level::STORE_SAFETY,
            Self::TakePoint(take) if matches!(take.step, PointStep::Reached(_, Stage::Ready)) => {
                Level::THROUGHPUT
            }
            Self::PurgeTopic(PurgeTopic { erase_delay_ms: Some(_), .. })
            | Self::Erase(Erase { step: EraseStep::Compacted(_) | EraseStep::ErasePurged { .. }, .. }) => {
                Level::FULL_ERASURE
            }
            Self::UndeleteTopic(undelete) if undelete.new_id.is_some() => Level::STORE_SAFETY,
            Self::TakePoint(_)
            | Self::SoftDeleteTopic(_)
            | Self::UndeleteTopic(_)
            | Self::PurgeTopic(_)
            | Self::ChangeStore(_) => Level::RECOVERY,
            Self::ChangeLink(command) => command.change.level(),
            Self::Erase(_) => Level::ERASURE,
            Self::AdvanceSegment(_) => Level::INTEGRITY,
            Self::RecordDisks(_) => Level::STORE_SAFETY,
            Self::KeepPoints(_) | Self::RestoreTopics(_) => Level::KEPT_POINTS,
            Self::ChangeTable(_) | Self::SetCatalogKey(_) => Level::TABLES,
        }
    }

    /// The level that this command itself puts in force.
    fn activated_level(&self) -> Option<Level> {
        let level = match self {
            Self::Bootstrap(Bootstrap { features, .. }) => {
                features.iter().find(|(feature, _)| feature == AQUIFER_VERSION).map(|(_, level)| *level)
            }
            Self::UpdateFeatures(UpdateFeatures { updates }) => {
                updates.iter().find(|update| update.feature == AQUIFER_VERSION).map(|update| update.level)
            }
            _ => None,
        };
        level.map(Level)
    }
}

fn is_table_config(name: &str) -> bool {
    name.starts_with(crate::TABLE_CONFIG_PREFIX)
}

/// The reason given for an unresponsive controller that is not a broker.
const SILENT: &str =
    "did not report its supported features: it is unavailable, or its release predates feature levels";

/// A feature whose level operators can raise independently (KIP-584).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Feature {
    /// Its name, as `kafka-features.sh` shows it.
    pub name: &'static str,
    /// Levels that this release supports.
    pub supported: RangeInclusive<i16>,
}

/// The level of everything that the metadata log and the image may hold.
pub const AQUIFER_VERSION: &str = "aquifer.version";
/// The Kafka version whose clients and tools a release is tested with. It does not affect how metadata is
/// stored.
pub const METADATA_VERSION: &str = "metadata.version";

/// How producers and transaction coordinators agree on the end of a transaction: from level 2, each
/// transaction has its own epoch (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Level 1 enables consumer groups with the protocol of KIP-848.
pub const GROUP_VERSION: &str = "group.version";
/// Level 1 enables share groups (KIP-932), and level 2 their dead-letter topics (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// All features that this release implements, by name.
pub const FEATURES: &[Feature] = &[
    Feature { name: AQUIFER_VERSION, supported: Level::FIRST.0..=Level::NEWEST.0 },
    Feature { name: GROUP_VERSION, supported: 0..=1 },
    Feature { name: METADATA_VERSION, supported: KAFKA_4_3..=KAFKA_4_4 },
    Feature { name: SHARE_VERSION, supported: 0..=2 },
    Feature { name: STREAMS_VERSION, supported: 0..=1 },
    Feature { name: TRANSACTION_VERSION, supported: 0..=2 },
];

/// The highest levels that this release supports: what new clusters begin with.
pub fn newest_levels() -> Vec<(String, i16)> {
    FEATURES.iter().map(|feature| (feature.name.to_owned(), feature.newest())).collect()
}

/// Kafka's number for 4.3-IV0.
pub const KAFKA_4_3: i16 = 30;
/// Kafka's number for 4.4-IV2.
const KAFKA_4_4: i16 = 33;

/// The level of a feature that was never set, and the only level that a node supports if it does not list the
/// feature. Features that are added later start at 0, which means disabled.
pub(crate) const fn unset(feature: &str) -> i16 {
    match feature.as_bytes() {
        b"aquifer.version" => Level::FIRST.0,
        b"metadata.version" => KAFKA_4_3,
        _ => 0,
    }
}

impl Feature {
    /// The highest level that this release supports.
    pub fn newest(&self) -> i16 {
        *self.supported.end()
    }
}

impl Image {
    /// The level of `aquifer.version` that is in force.
    pub fn level(&self) -> Level {
        Level(self.feature(AQUIFER_VERSION))
    }

    /// The level of a feature that is in force; 0 if there is none.
    pub fn feature(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or_else(|| unset(name))
    }

    /// The effective level of [`GROUP_VERSION`], [`SHARE_VERSION`] or [`STREAMS_VERSION`]. It is 0 below [`Level::GROUPS`]: these
    /// features can be lowered again, so only `aquifer.version` keeps out a release that would misread the records of their groups.
    pub fn group_feature(&self, name: &str) -> i16 {
        if self.level() >= Level::GROUPS { self.feature(name) } else { 0 }
    }

    /// Whether a command may be proposed at the level in force.
    ///
    /// # Errors
    /// [`Rejection::LevelTooLow`], with what to do.
    pub fn check_level(&self, command: &Command) -> Result<(), Rejection> {
        let (needed, present) = (command.level(), self.level());
        match needed <= present || command.activated_level() >= Some(needed) {
            true => Ok(()),
            false => Err(Rejection::LevelTooLow { command: command.name().to_owned(), needed, present }),
        }
    }

    /// Whether an update would change anything. Used for validation-only requests, and at the first level,
    /// where the command cannot be proposed.
    ///
    /// # Errors
    /// Why it would be refused.
    pub fn check_features(&self, command: &UpdateFeatures) -> Result<bool, Rejection> {
        check_update(self, command)?;
        Ok(command.updates.iter().any(|update| self.feature(&update.feature) != update.level))
    }

    /// Checks that each controller supports the requested levels. A controller that cannot decode later
    /// entries would stall the quorum.
    ///
    /// For a controller that reports nothing (`None`), its broker's registration is used. Without a broker,
    /// it could be running any release.
    ///
    /// # Errors
    /// The first level that one of them does not support.
    pub fn check_controllers(
        &self,
        controllers: &[(NodeId, Option<Supported>)],
        command: &UpdateFeatures,
    ) -> Result<(), Rejection> {
        for FeatureUpdate { feature, level, .. } in &command.updates {
            for (node, said) in controllers {
                let lack = match said.clone().or_else(|| self.broker(*node).map(Broker::supported)) {
                    Some(supported) => supported.check(feature, *level).err(),
                    None => Some(SILENT.to_owned()),
                };
                if let Some(lack) = lack {
                    let reason = format!("Controller {node} {lack}.");
                    return Err(Rejection::InvalidFeatureUpdate {
                        feature: feature.clone(),
                        level: *level,
                        reason,
                    });
                }
            }
        }
        Ok(())
    }

    /// Checks that a node's release supports the cluster's levels.
    ///
    /// # Errors
    /// [`Rejection::InvalidRegistration`], which every release can read.
    pub fn check_release(&self, node: NodeId, supported: &Supported) -> Result<(), Rejection> {
        let refused = |lack| Rejection::InvalidRegistration { node, reason: format!("its release {lack}") };
        self.lacking(supported).map_or(Ok(()), |lack| Err(refused(lack)))
    }

    /// Describes the support that a release lacks for this cluster, worded to follow the release's name.
    pub fn lacking(&self, supported: &Supported) -> Option<String> {
        let features: BTreeSet<&str> =
            self.features.keys().map(String::as_str).chain(supported.features()).collect();
        features.into_iter().find_map(|feature| {
            let (levels, present) = (supported.levels(feature), self.feature(feature));
            let (lowest, highest) = (levels.start(), levels.end());
            (!levels.contains(&present)).then(|| {
                format!(
                    "supports {feature} {lowest} to {highest}, but the cluster is at level {present}; run a release that supports level {present}"
                )
            })
        })
    }

    /// Sets a level. A default level is not stored.
    pub(crate) fn set_feature(&mut self, name: &str, level: i16) {
        if self.feature(name) == level {
            return;
        }
        self.changed.features = self.applied;
        match level == unset(name) {
            true => self.features.remove(name),
            false => self.features.insert(name.to_owned(), level),
        };
    }
}

impl Broker {
    /// The levels of features that the broker's release supports.
    pub fn supported(&self) -> Supported {
        Supported::registered(&self.endpoints)
    }

    /// Whether the broker's release supports a level of `aquifer.version`, regardless of the level in force.
    pub fn supports(&self, level: Level) -> bool {
        *self.supported().levels(AQUIFER_VERSION).end() >= level.0
    }
}
