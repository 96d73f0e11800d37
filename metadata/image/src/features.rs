//! What the cluster may use: the one gate for everything that an older release would not understand.
//!
//! ```text
//!   a node registers   what its release supports       aquifer.version 1 to 3
//!   the image keeps    the level in force              aquifer.version 2
//!   a command needs    a level                         Command::level
//!   an operator        raises the level once every     kafka-features.sh upgrade
//!                      node supports the next one
//! ```
//!
//! An older release cannot decode a new kind of command, and drops a new field when it passes a command or an image on.
//! So both are used only from the level on that brought them. Until an operator raises the level, each node can go back to the
//! release that it had.
//!
//! # Adding a command, or a field of a command or of the image
//!
//! 1. Give it a constant in [`Level`], the next number, and make that [`Level::NEWEST`]. What is released together may share one.
//! 2. Name the level in [`Command::level`]; for a new kind of command the compiler asks for it. A new field gets a guard
//!    there (`Self::CreateTopic(topic) if topic.owner.is_some() => …`), a default, and `skip_serializing_if`, so that commands and
//!    images without it are written as before.
//! 3. Where the feature is offered, nothing is to be done: whoever proposes too early gets [`Rejection::LevelTooLow`], which
//!    Kafka's clients see as `UNSUPPORTED_VERSION`. What else depends on the level asks [`Image::level`].
//!
//! Numbers and what they mean never change once they are released. A feature that clients read (`transaction.version`) has a row in
//! [`FEATURES`] as well.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use aquifer_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::apply::check_update;
use crate::command::{Bootstrap, Command, FeatureUpdate, MergedRange, UpdateFeatures};
use crate::entities::Broker;
use crate::image::Image;
use crate::rejection::Rejection;
use crate::supported::Supported;

/// A level of `aquifer.version`: which commands and which fields may be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub i16);

impl Level {
    /// As the version of what is written in the log, in a snapshot and on the wire.
    pub(crate) fn version(self) -> u8 {
        u8::try_from(self.0).unwrap_or(u8::MAX)
    }

    /// What the first release knows.
    pub const FIRST: Self = Self(1);
    /// Levels can be raised: [`Command::UpdateFeatures`].
    pub const FEATURES: Self = Self(2);
    /// ACLs, credentials and quotas.
    pub const SECURITY: Self = Self(3);
    /// Transactions and log compaction; changes of configs that rest on what these were; records of groups that members have left.
    pub const TRANSACTIONS: Self = Self(4);
    /// Objects that are parked on brokers' disks while the store is away.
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
    /// The last one above: what new clusters begin with.
    pub const NEWEST: Self = Self::RECOVERY;
}

impl Command {
    /// The level from which on this command may be proposed.
    pub fn level(&self) -> Level {
        match self {
            Self::Bootstrap(bootstrap) if !bootstrap.credentials.is_empty() => Level::SECURITY,
            Self::Bootstrap(bootstrap) if !bootstrap.features.is_empty() => Level::FEATURES,
            Self::CommitObject(commit) if commit.index_bytes > 0 => Level::SCALE,
            Self::MergeRanges(merge) if merge.index_bytes > 0 => Level::SCALE,
            Self::MergeRanges(merge) if merge.ranges.iter().any(MergedRange::is_of_compaction) => {
                Level::TRANSACTIONS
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
            Self::PauseBalancing(_) | Self::MarkDegraded(_) | Self::UnpinPartitions(_) => Level::BALANCING,
            Self::TakePoint(_)
            | Self::SoftDeleteTopic(_)
            | Self::UndeleteTopic(_)
            | Self::PurgeTopic(_)
            | Self::ChangeStore(_) => Level::RECOVERY,
        }
    }

    /// The level that this command itself puts in force.
    fn brings(&self) -> Option<Level> {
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

/// What is known of a controller that is no broker and does not answer.
const SILENT: &str =
    "did not report its supported features: it is unavailable, or its release predates feature levels";

/// Something that operators raise by itself (KIP-584).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Feature {
    /// Its name, as `kafka-features.sh` shows it.
    pub name: &'static str,
    /// Levels that this release supports.
    pub supported: RangeInclusive<i16>,
}

/// The level of everything that the metadata log and the image may hold.
pub const AQUIFER_VERSION: &str = "aquifer.version";
/// The Kafka whose clients and tools a release is tested with. It says what they may expect, not how metadata are stored.
pub const METADATA_VERSION: &str = "metadata.version";

/// How producers and transaction coordinators agree on the end of a transaction: from 2 on each has an epoch of its own (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";
/// Level 1 enables consumer groups with the protocol of KIP-848.
pub const GROUP_VERSION: &str = "group.version";
/// Level 1 enables share groups (KIP-932), and level 2 their dead-letter topics (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// All features that this release has, by name. What is not built is not here.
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

/// The level of a feature that nobody has set, and the only one that a node supports which does not name the feature. A feature that comes
/// later begins at 0, which is "off".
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
        match needed <= present || command.brings() >= Some(needed) {
            true => Ok(()),
            false => Err(Rejection::LevelTooLow { command: command.name().to_owned(), needed, present }),
        }
    }

    /// Whether an update would change anything. For who only wants to know, and at the first level, where such a command cannot be proposed.
    ///
    /// # Errors
    /// Why it would be refused.
    pub fn check_features(&self, command: &UpdateFeatures) -> Result<bool, Rejection> {
        check_update(self, command)?;
        Ok(command.updates.iter().any(|update| self.feature(&update.feature) != update.level))
    }

    /// Checks that each controller supports the levels that are asked for. One that could not read what comes would hold up the quorum.
    ///
    /// A controller that says nothing (`None`) is taken for what its broker has registered. Without a broker it may run any release.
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

    /// Whether a node's release could follow the cluster.
    ///
    /// # Errors
    /// [`Rejection::InvalidRegistration`], which every release can read.
    pub fn check_release(&self, node: NodeId, supported: &Supported) -> Result<(), Rejection> {
        let refused = |lack| Rejection::InvalidRegistration { node, reason: format!("its release {lack}") };
        self.lacking(supported).map_or(Ok(()), |lack| Err(refused(lack)))
    }

    /// What a release would need to follow the cluster, in words that follow its name.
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

    /// Sets a level, in the form that is written: what nobody had to set is not there.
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
