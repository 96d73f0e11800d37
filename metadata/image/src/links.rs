//! Links, which copy topics from another cluster, the *source*, at the same offsets.
//!
//! ```text
//!                  promote            source fenced           copy complete
//!   ┌─> Following ────────> Fencing ───────────────> Draining ──────┬──────> Promoted
//!   │       ^                  │                        │           └─> KeepingCurrent <─┐
//!   │       └───── cancel ─────┴────────────────────────┘                        │ revert │ cancel
//!   └──────────────────────── the source has all records ───────────────── Reverting ────┘
//! ```
//!
//! A topic that drains for too long returns to `Fencing`, so that its producers are not held indefinitely. If the source is
//! lost, a topic that is still copied passes through `FailingOver` to `Promoted`. In a [`Switch`], the topics of the old primary
//! join a new link as `Demoting`, and continue as `Following`.

use std::fmt;
use std::sync::Arc;

use aquifer_types::{LeaderEpoch, LogIndex, TopicId, matches_pattern};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use crate::{Acl, Configs, Image, QuotaEntity, Topic};

/// A link moves the counter of producer ids to a multiple of this number, far from the ids that its source assigns.
pub const LINK_PRODUCER_IDS: i64 = 1 << 40;

/// A link to another cluster. Its credentials are in a file on each broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Its name.
    pub name: Arc<str>,
    /// The cluster id of the source.
    pub source: String,
    /// The operator's choices.
    pub settings: LinkSettings,
    /// This cluster assigned lower producer ids before the link existed, so the source may have assigned them too.
    pub earlier_producers: i64,
    /// The first producer id that this cluster assigned after the link was created.
    pub first_producer: i64,
    /// Topics that were promoted or detached. They are not copied again, even after they are deleted here.
    pub skipped: OrdSet<String>,
    /// The groups that consume from this cluster. The other groups follow the source.
    pub moved_groups: OrdSet<String>,
    /// The source's ACLs at the last copy. Only their changes are applied, so ACLs that are created here remain.
    pub acls: OrdSet<Acl>,
    /// The source's quotas at the last copy.
    pub quotas: OrdMap<QuotaEntity, Configs>,
    /// The source's group configs at the last copy.
    pub group_configs: OrdMap<String, Configs>,
    /// The SCRAM credentials that follow the source, by user and mechanism.
    #[serde(default, skip_serializing_if = "OrdSet::is_empty")]
    pub users: OrdSet<(String, i8)>,
    /// Present if this cluster has replaced the source. The link then copies nothing, and only fences the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failover: Option<Failover>,
    /// Present while this cluster and the source exchange the roles of primary and standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<Switch>,
}

impl Link {
    /// The stage of the switch, if one is in progress.
    pub fn switch_stage(&self) -> Option<SwitchStage> {
        self.switch.map(|switch| switch.stage)
    }

    /// Whether the link copies from its source.
    pub fn copies(&self) -> bool {
        self.failover.is_none() && matches!(self.switch_stage(), None | Some(SwitchStage::Promoting))
    }
}

/// A planned switch between a primary and its standby, as one of the two clusters records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Switch {
    /// The entry of the standby's log that began the switch.
    pub id: LogIndex,
    /// This cluster's part in it.
    pub stage: SwitchStage,
}

/// A cluster's part in a [`Switch`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SwitchStage {
    /// This cluster is still the standby, and copies the last changes.
    Promoting,
    /// This cluster is the new primary. The link has no topics, and remains until the old primary has learned the result.
    Promoted,
    /// This cluster is the old primary. Its topics accept no writes until it learns the result.
    Demoting,
}

/// The failover of a whole link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// When it began.
    pub at_ms: i64,
    /// The number of offsets that each partition skips, in addition to those that the source is known to have used.
    pub offset_gap: i64,
    /// Whether all brokers of the source have been seen to reject writes.
    pub is_source_fenced: bool,
}

/// What a link copies, and how fast.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSettings {
    /// The topics to copy.
    pub topics: Selection,
    /// The groups whose positions are copied.
    pub groups: Selection,
    /// Whether ACLs and quotas are copied.
    pub copies_access: bool,
    /// The limit of the copy, for all brokers together.
    pub bytes_per_second: u64,
    /// Whether the link only reads from its source until a failover.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

/// Selects names by patterns, in which `*` matches any text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// A selected name matches one of these patterns.
    pub include: Vec<String>,
    /// A selected name matches none of these patterns.
    pub exclude: Vec<String>,
}

impl Selection {
    /// Whether a name is selected.
    pub fn contains(&self, name: &str) -> bool {
        let matches = |patterns: &[String]| patterns.iter().any(|pattern| matches_pattern(pattern, name));
        matches(&self.include) && !matches(&self.exclude)
    }
}

/// The state of a linked topic.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LinkState {
    /// The source assigns the offsets. Records are copied from it, and produced batches are forwarded to it.
    Following,
    /// The same, while the source's other producers are locked out and their transactions end.
    Fencing,
    /// Produced batches wait until the copy is complete.
    Draining,
    /// This cluster assigns the offsets.
    Promoted,
    /// This cluster assigns the offsets, and appends its records to the source.
    #[serde(rename = "returning")]
    KeepingCurrent,
    /// Produced batches wait until the source has all records.
    Reverting,
    /// The copy has ended without the source. Produced batches wait until the positions of groups are limited.
    FailingOver,
    /// This cluster has assigned the offsets so far. Produced batches wait for the result of a [`Switch`].
    Demoting,
}

/// Not derived, because the log calls `KeepingCurrent` by its serialized name.
impl fmt::Debug for LinkState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Following => "Following",
            Self::Fencing => "Fencing",
            Self::Draining => "Draining",
            Self::Promoted => "Promoted",
            Self::KeepingCurrent => "Returning",
            Self::Reverting => "Reverting",
            Self::FailingOver => "FailingOver",
            Self::Demoting => "Demoting",
        })
    }
}

impl LinkState {
    /// Whether the log is a copy of the source's.
    pub fn follows(self) -> bool {
        matches!(self, Self::Following | Self::Fencing | Self::Draining | Self::FailingOver)
    }

    /// Whether records are appended to the source.
    pub fn returns(self) -> bool {
        matches!(self, Self::KeepingCurrent | Self::Reverting)
    }

    /// Whether produced batches are forwarded to the source.
    pub fn forwards(self) -> bool {
        matches!(self, Self::Following | Self::Fencing)
    }

    /// Whether produced batches are appended here.
    pub fn is_writable(self) -> bool {
        matches!(self, Self::Promoted | Self::KeepingCurrent)
    }

    /// Whether the state may change to `next`.
    pub(crate) fn leads_to(self, next: Self) -> bool {
        use LinkState::{Draining, FailingOver, Fencing, Following, KeepingCurrent, Promoted, Reverting};
        matches!(
            (self, next),
            (Following, Fencing)
                | (Fencing, Draining | Following)
                | (Draining, Promoted | KeepingCurrent | Following | Fencing)
                | (Following | Fencing | Draining, FailingOver)
                | (KeepingCurrent, Reverting)
                | (Reverting, Following | KeepingCurrent)
        )
    }
}

/// The part of a topic that concerns its link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLink {
    /// The name of the link.
    pub link: Arc<str>,
    /// The topic's id on the source, which is zero if the source has no topic ids.
    pub source_id: TopicId,
    /// Its state.
    pub state: LinkState,
    /// The entry that last changed the state or resumed the topic. Commands cite it, so that a late command has no effect.
    pub since: LogIndex,
    /// The first leader epoch of its partitions, which is far above the source's epochs.
    pub first_epoch: LeaderEpoch,
    /// The highest leader epoch in which this cluster was the topic's primary, before a [`Switch`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub demoted_epoch: Option<LeaderEpoch>,
    /// Whether the promotion leads to [`LinkState::KeepingCurrent`].
    pub keeps_current: bool,
    /// Whether the link may have denied writes on the source, and must allow them again when the topic follows.
    pub fenced: bool,
    /// How often the topic was reverted.
    pub reverts: u32,
    /// The end of each partition at the first promotion. Earlier batches are the same on both clusters.
    pub identical_ends: Vec<i64>,
    /// The end of each partition at the last promotion.
    pub promoted_ends: Vec<i64>,
    /// A time at which the copy was current. It is renewed every few minutes.
    pub synced_ms: i64,
    /// When the copy was created or resumed. While `synced_ms` is the same, it skips the records that the source has deleted.
    pub resumed_ms: i64,
    /// The partitions that the link no longer works on.
    pub stopped: OrdMap<i32, LinkStop>,
}

/// Why a link has stopped working on a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LinkStop {
    /// The topic was deleted on the source.
    Deleted,
    /// The source has another topic of the same name.
    Recreated,
    /// The source has lost or replaced records before this offset, which is the end of the copy.
    Truncated(i64),
    /// The source deleted the records from the first to the second offset before they were copied.
    Outrun(i64, i64),
    /// The source may have removed tombstones before they were copied.
    Overdue,
    /// The source may have removed the marker of a transaction that is open in the copy, which ends at this offset.
    Undecided(i64),
    /// The source's batch at this offset is damaged, or cannot be stored.
    Unreadable(i64),
    /// After the promotion, the source's offsets differ from this offset on.
    Diverged(i64),
}

impl LinkStop {
    /// Whether the copy can continue if an operator accepts the consequences.
    pub fn is_resumable(self) -> bool {
        matches!(self, Self::Deleted | Self::Outrun(..) | Self::Overdue | Self::Unreadable(_))
    }
}

impl Topic {
    /// The state of the topic's link, if it has one.
    pub fn link_state(&self) -> Option<LinkState> {
        self.link.as_ref().map(|link| link.state)
    }

    /// Whether produced batches are appended here, and neither forwarded nor held by a link.
    pub fn is_writable(&self) -> bool {
        self.link_state().is_none_or(LinkState::is_writable)
    }
}

impl Image {
    /// A link by name.
    pub fn link(&self, name: &str) -> Option<&Link> {
        self.links.get(name).map(AsRef::as_ref)
    }

    /// All links, by name.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.links.values().map(AsRef::as_ref)
    }

    /// The topics of a link, by name. The cost depends on the number of all topics.
    pub fn linked_topics<'a>(&'a self, link: &'a str) -> impl Iterator<Item = (&'a Topic, &'a TopicLink)> {
        self.topics()
            .filter_map(move |topic| Some((topic, topic.link.as_deref().filter(|it| *it.link == *link)?)))
    }

    /// Lower producer ids must not be given to producers, because the source of a link may have assigned them too.
    pub fn lowest_usable_producer(&self) -> i64 {
        self.links().map(|link| link.first_producer).max().unwrap_or(0)
    }
}
