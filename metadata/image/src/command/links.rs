//! The commands of links.

use aquifer_types::{LeaderEpoch, LogIndex, NodeId, TopicId};
use serde::{Deserialize, Serialize};

use crate::{
    Acl, Configs, Failover, Level, LinkSettings, LinkState, LinkStop, QuotaEntity, ScramChange, Switch,
};

/// See [`Command::ChangeLink`](crate::Command::ChangeLink). The command is atomic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLink {
    /// The name of the link.
    pub name: String,
    /// The change.
    pub change: LinkChange,
}

/// A topic, and the [`since`](crate::TopicLink::since) that the proposer has seen.
pub type SeenTopic = (TopicId, LogIndex);

/// A change of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkChange {
    /// Creates the link.
    Create {
        /// The cluster id of the source.
        source: String,
        /// A producer id that is at least as high as those that the source has assigned.
        source_producer: i64,
        /// The operator's choices.
        settings: LinkSettings,
    },
    /// Replaces the settings. Topics that are already linked remain so.
    Configure(LinkSettings),
    /// Deletes the link, and detaches its topics.
    Delete {
        /// Also detach topics that are not promoted.
        force: bool,
    },
    /// Turns linked topics into ordinary ones.
    Detach {
        /// The topics.
        topics: Vec<TopicId>,
        /// Also detach topics that are not promoted.
        force: bool,
    },
    /// Creates the copies of topics, or updates their partitions and configs.
    Follow {
        /// The topics as the source has them.
        topics: Vec<FollowedTopic>,
        /// The proposer's wall clock.
        now_ms: i64,
    },
    /// Changes the states of topics.
    Advance(Vec<TopicStep>),
    /// Records that the source accepts writes to these topics again.
    Unfenced(Vec<SeenTopic>),
    /// Stops the work on partitions.
    Stop(Vec<(SeenTopic, i32, LinkStop)>),
    /// Continues the [resumable](LinkStop::is_resumable) partitions of these topics, at this time.
    Resume(Vec<TopicId>, i64),
    /// Records that the copies of these topics were current at this time.
    Synced(Vec<TopicId>, i64),
    /// Records on which cluster groups consume.
    Groups {
        /// The groups that consume from this cluster from now on.
        moved: Vec<String>,
        /// The groups that follow the source again.
        returned: Vec<String>,
    },
    /// Applies changes of the source's ACLs, quotas and group configs.
    Access(AccessChanges),
    /// Applies changes of the source's SCRAM credentials.
    Users(Vec<ScramChange>),
    /// Ends the copy of all topics, and their way back. It has no effect on a link that has failed over.
    BeginFailover(Failover),
    /// Makes topics writable that are [failing over](LinkState::FailingOver). Each partition has the end of its copy, and the offset at
    /// which it continues.
    CompleteFailover(Vec<(TopicId, Vec<(i64, i64)>)>),
    /// Records that the source of a link that has failed over rejects writes.
    SourceFenced,
    /// Takes a step of a planned switch.
    Switch(SwitchStep),
}

/// See [`LinkChange::Switch`]. Each later step cites the switch, so that a late command has no effect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwitchStep {
    /// On the standby: begins a switch, unless one is in progress.
    Begin,
    /// On the primary: creates the link, and makes its topics read-only.
    Demote(Box<Demotion>),
    /// On the standby: makes the topics writable. This step decides the switch.
    Promote(LogIndex),
    /// On the old primary: lets the topics follow the new one.
    Follow {
        /// The id of the switch.
        id: LogIndex,
        /// The leader epoch of the partitions afterwards, which is far above the new primary's epochs.
        first_epoch: LeaderEpoch,
        /// Whether the new primary has copied this cluster's SCRAM users.
        has_copied_users: bool,
    },
    /// Ends this cluster's part. A cluster that is promoting or demoting has its former role again.
    End(Switch),
}

/// See [`SwitchStep::Demote`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demotion {
    /// The id of the switch.
    pub id: LogIndex,
    /// The cluster id of the standby.
    pub source: String,
    /// The next producer id of the standby.
    pub source_producer: i64,
    /// The settings of the standby's link.
    pub settings: LinkSettings,
    /// The selected topics that the standby has detached. Each cluster keeps its own topic of such a name.
    pub skipped: Vec<String>,
    /// The id here and the id on the standby, for the topics in which the two differ.
    pub source_ids: Vec<(TopicId, TopicId)>,
    /// The proposer's wall clock. The topics count as current at this time, however late the result arrives.
    pub now_ms: i64,
}

impl LinkChange {
    pub(crate) fn level(&self) -> Level {
        let is_of_failover = match self {
            Self::Switch(_) => return Level::SWITCH,
            Self::Create { settings, .. } | Self::Configure(settings) => settings.standby,
            Self::Advance(steps) => steps.iter().any(|step| step.to == LinkState::FailingOver),
            Self::Users(_) | Self::BeginFailover(_) | Self::CompleteFailover(_) | Self::SourceFenced => true,
            _ => false,
        };
        if is_of_failover { Level::FAILOVER } else { Level::LINKS }
    }
}

/// One topic of [`LinkChange::Follow`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowedTopic {
    /// Its name.
    pub name: String,
    /// Its id here.
    pub id: TopicId,
    /// Its id on the source.
    pub source_id: TopicId,
    /// Its nominal replication factor. That of an existing topic only rises: a source with fewer brokers lists fewer replicas,
    /// which must not end `min.insync.replicas` here.
    pub replication_factor: i16,
    /// The first leader epoch of a new topic.
    pub first_epoch: LeaderEpoch,
    /// All its configs.
    pub configs: Vec<(String, String)>,
    /// The number of its partitions afterwards.
    pub total: i32,
    /// The leaders of the new partitions.
    pub leaders: Vec<NodeId>,
}

/// One topic of [`LinkChange::Advance`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStep {
    /// The topic.
    pub topic: SeenTopic,
    /// Its next state.
    pub to: LinkState,
    /// For [`LinkState::Fencing`]: whether the source is kept current after the promotion.
    pub keeps_current: bool,
    /// For [`LinkState::Fencing`]: whether the link adds the ACL that denies writes, because the source lacks it.
    pub fences: bool,
    /// For the step that completes a promotion: the end of each partition on the source.
    pub ends: Vec<i64>,
}

impl TopicStep {
    /// A step that needs no further data.
    pub fn new(topic: SeenTopic, to: LinkState) -> Self {
        Self { topic, to, keeps_current: false, fences: false, ends: Vec::new() }
    }
}

/// See [`LinkChange::Access`]. Empty configs mean that the source no longer has any.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessChanges {
    /// ACLs that the source has gained.
    pub added: Vec<Acl>,
    /// ACLs that the source has lost.
    pub removed: Vec<Acl>,
    /// The source's quotas of the entities whose quotas have changed.
    pub quotas: Vec<(QuotaEntity, Configs)>,
    /// The source's configs of the groups whose configs have changed.
    pub group_configs: Vec<(String, Configs)>,
}
