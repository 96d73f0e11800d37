//! Keeps the positions of groups equal on both clusters, and lets a group consume from only one of them.
//!
//! A group follows the source until it is *admitted* here, which requires that it has no members on the source. From then on, its
//! positions are merged, until it is used there and has no members here. A group that reads a finally promoted topic never follows
//! again. A standby admits only the groups that do not use its source. Each broker handles the groups that it coordinates.

mod last_copy;
mod limits;
mod ownership;
mod positions;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_groups::{GroupKind as LocalKind, GroupPhase, ListedGroup as LocalGroup};
use aquifer_image::{LinkChange, LinkState};
use aquifer_kafka_client::{Assignment, Group as SourceGroup, GroupKind, ListedGroup, TopicPartition};
use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::info;

pub(crate) use self::limits::Position;
use self::ownership::{Comparison, Members, Stage};
use self::positions::{Group, Positions};
pub use self::status::{GroupState, GroupStatus};
use crate::context::Context;
use crate::topics::{failing, is_first_copy};
use crate::view::{QUERY_LIMIT, ROUND_INTERVAL, within};
use crate::{ErrorKind, LinkError, Result, other};

/// How often the positions of moved groups are copied to the source.
const RETURN_INTERVAL: Duration = Duration::from_secs(1);
/// For this time, a waiting group gets the same answer without a new query.
const REFUSAL_TIME: Duration = Duration::from_millis(500);
/// How long a request for a group's positions waits for the source.
const REFRESH_LIMIT: Duration = Duration::from_secs(2);
/// A group counts as waiting for this time after its last attempt to join.
const WAITING_TIME: Duration = Duration::from_secs(15);
const CONCURRENT_GROUPS: usize = 8;
const LOCKS: usize = 256;
const TASK: &str = "groups";

/// Admits the groups of one link, and copies their positions.
pub(crate) struct LinkedGroups {
    context: Arc<Context>,
    table: GroupTable,
    /// Whether the link's failover has been seen to be complete.
    has_failed_over: AtomicBool,
}

/// The groups that this broker coordinates.
struct GroupTable {
    known: Mutex<BTreeMap<String, Known>>,
    /// The source's groups at the last listing.
    listed: Mutex<Option<Arc<BTreeMap<String, ListedGroup>>>>,
    /// Orders the copies of a group's positions with its admission.
    locks: Vec<tokio::sync::Mutex<()>>,
    /// Shared by the commits of copied positions, so that a failover can wait for them.
    copies: tokio::sync::RwLock<()>,
}

#[derive(Default)]
struct Known {
    state: GroupState,
    failure: Option<LinkError>,
    refused: Option<(Instant, LinkError)>,
    /// The positions of a moved group that both clusters last had in common.
    agreed: Positions,
    /// Its positions on the source when they were last read, including those in topics that are not linked.
    theirs: Option<Positions>,
}

impl Default for GroupTable {
    fn default() -> Self {
        let locks = (0..LOCKS).map(|_| tokio::sync::Mutex::default()).collect();
        Self {
            known: Mutex::default(),
            listed: Mutex::default(),
            locks,
            copies: tokio::sync::RwLock::default(),
        }
    }
}

impl GroupTable {
    async fn lock(&self, group: &str) -> tokio::sync::MutexGuard<'_, ()> {
        self.locks[BuildHasherDefault::<DefaultHasher>::default().hash_one(group) as usize % LOCKS]
            .lock()
            .await
    }

    fn update<T>(&self, group: &str, change: impl FnOnce(&mut Known) -> T) -> T {
        change(self.known.lock().entry(group.to_owned()).or_default())
    }

    /// Whether the last listing shows that the source lacks the group.
    fn is_unlisted(&self, group: &str) -> bool {
        self.listed.lock().as_ref().is_some_and(|listed| !listed.contains_key(group))
    }

    fn status(&self) -> Vec<GroupStatus> {
        let known = self.known.lock();
        let status = known.iter().map(|(group, known)| {
            let refused = known.refused.as_ref().filter(|(at, _)| at.elapsed() < WAITING_TIME);
            let waits_for = refused.map(|(_, reason)| reason.to_string());
            GroupStatus {
                group: group.clone(),
                state: known.state,
                waits_for,
                failure: known.failure.as_ref().map(ToString::to_string),
                failure_kind: known.failure.as_ref().map(|error| error.kind),
            }
        });
        status.collect()
    }
}

impl LinkedGroups {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Self { context, table: GroupTable::default(), has_failed_over: AtomicBool::new(false) }
    }

    pub(crate) fn status(&self) -> Vec<GroupStatus> {
        self.table.status()
    }

    /// Whether a link that has begun to fail over admits groups. It does so when their positions are limited.
    fn check_failed_over(&self) -> Result<()> {
        if !self.has_failed_over.load(Ordering::Relaxed)
            && !failing(&self.context.broker.image(), &self.context.name).is_empty()
        {
            return Err(other(format!("link '{}' is failing over", self.context.name)));
        }
        self.has_failed_over.store(true, Ordering::Relaxed);
        Ok(())
    }

    fn coordinates(&self, group: &str) -> bool {
        self.context.broker.parts.groups.leader_of(group) == Some(self.context.broker.parts.node)
    }

    /// Whether the link selects the group, and it has not moved.
    fn group_follows(&self, group: &str) -> bool {
        let image = self.context.broker.image();
        self.context
            .link(&image)
            .is_ok_and(|link| link.settings.groups.contains(group) && !link.moved_groups.contains(group))
    }

    async fn local_groups(&self) -> Result<BTreeMap<String, LocalGroup>> {
        let listed = self.context.broker.parts.groups.list().await.map_err(other)?;
        Ok(listed.into_iter().map(|group| (group.group_id.clone(), group)).collect())
    }

    pub(crate) async fn admit_group(&self, group: &str) -> Result<()> {
        if self.context.is_demoting && self.group_follows(group) {
            return Err(other(format!("link '{}' is switching to the other cluster", self.context.name)));
        }
        if self.context.following.is_cancelled() {
            return if self.group_follows(group) { self.check_failed_over() } else { Ok(()) };
        }
        // Another broker's group is rejected by the coordinator.
        if !self.coordinates(group) {
            return Ok(());
        }
        let _lock = self.table.lock(group).await;
        if !self.group_follows(group) {
            return Ok(());
        }
        let recent = self.table.update(group, |known| known.refused.clone());
        if let Some((_, reason)) = recent.filter(|(at, _)| at.elapsed() < REFUSAL_TIME) {
            return Err(reason);
        }
        let admitted = self.move_group(group).await;
        self.table.update(group, |known| {
            known.refused = admitted.as_ref().err().map(|reason| (Instant::now(), reason.clone()));
            admitted.map(|()| known.state = GroupState::Moved)
        })
    }

    /// Whether a group consumed here before the link selected it, so that it has nothing to wait for.
    async fn is_already_here(&self, id: &str, local: Option<&LocalGroup>) -> bool {
        let Some(local) = local else { return false };
        let group = Group { groups: self, id, is_share: local.kind == LocalKind::Share };
        if self.context.is_standby() {
            // Members of one of the primary's groups are left from a rehearsal, or from this cluster's own time as the primary.
            return has_members(local)
                && (self.table.is_unlisted(id)
                    || within(REFRESH_LIMIT, group.reads_source()).await == Ok(false));
        }
        // Copied positions create a share group, or a group without a protocol.
        let had_members = !group.is_share && !local.protocol_type.is_empty();
        has_members(local) || within(REFRESH_LIMIT, group.has_moved_before(had_members)).await == Ok(true)
    }

    async fn move_group(&self, id: &str) -> Result<()> {
        if !self.is_already_here(id, self.local_groups().await?.get(id)).await {
            match within(QUERY_LIMIT / 2, self.describe(id)).await {
                Ok(Some(found)) if !found.members.is_empty() => {
                    return Err(other(format!(
                        "the group still has {} member(s) on the source of link '{}'",
                        found.members.len(),
                        self.context.name
                    )));
                }
                Ok(Some(found)) => {
                    let group = Group { groups: self, id, is_share: found.kind == GroupKind::Share };
                    if self.context.is_standby() && within(QUERY_LIMIT / 2, group.reads_source()).await? {
                        return Err(other(format!(
                            "the group belongs to the primary until the standby link '{}' switches or fails over",
                            self.context.name
                        )));
                    }
                    within(QUERY_LIMIT / 2, group.follow(true)).await?;
                }
                Ok(None) => {}
                Err(_) if self.table.is_unlisted(id) || self.is_final() => {}
                Err(reason) => {
                    return Err(other(format!(
                        "the source of link '{}' cannot be queried, and --exclude-groups does not exclude the group: {reason}",
                        self.context.name
                    )));
                }
            }
        }
        self.record_move(id).await
    }

    async fn record_move(&self, id: &str) -> Result<()> {
        self.context.change(LinkChange::Groups { moved: vec![id.to_owned()], returned: Vec::new() }).await?;
        info!(link = &*self.context.name, group = id, "the group consumes from this cluster from now on");
        Ok(())
    }

    /// Whether all topics are finally promoted or detached.
    fn is_final(&self) -> bool {
        let image = self.context.broker.image();
        self.context.link(&image).is_ok_and(|link| !link.skipped.is_empty())
            && image.linked_topics(&self.context.name).all(|(_, link)| link.state == LinkState::Promoted)
    }

    /// `None` if the source lacks the group.
    async fn describe(&self, group: &str) -> Result<Option<SourceGroup>> {
        match self.context.view()?.client.group(group).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if error.code() == Some(Code::GroupIdNotFound) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// A consumer without membership reads its positions once, so they must be current. After a failure, it gets the last copy.
    pub(crate) async fn refresh_group(&self, id: &str) {
        let refresh = async {
            let _lock = self.table.lock(id).await;
            let group = Group { groups: self, id, is_share: false };
            // The first attempt may only find out that a connection is dead.
            if self.group_follows(id) && group.follow(false).await.is_err() {
                group.follow(false).await?;
            }
            Ok(())
        };
        if self.coordinates(id) {
            self.if_prompt(refresh).await;
        }
    }

    /// The result of a step for which a client waits, if the source responds soon.
    async fn if_prompt<T>(&self, step: impl Future<Output = Result<T>>) -> Option<T> {
        let is_connected = self.context.failures.of_connection().is_none();
        if is_connected { within(REFRESH_LIMIT, step).await.ok() } else { None }
    }

    /// Takes the source's changes of the positions of a moved group that was idle in the last round. Once it runs, they are overruled.
    async fn take_resets(&self, group: &Group<'_>) {
        let agreed = self
            .table
            .update(group.id, |known| (known.state == GroupState::MovedIdle).then(|| known.agreed.clone()));
        let Some(agreed) = agreed.filter(|agreed| !agreed.is_empty()) else { return };
        let take = async {
            let (ours, theirs) = (group.here().await?, group.on_source(false).await?);
            let idle = Members { here: false, on_source: false };
            let merge =
                Comparison { ours: &ours, theirs: &theirs, stage: &group.stages() }.merge(&agreed, idle);
            group.take(merge.take, &ours, idle).await
        };
        self.if_prompt(take).await;
    }

    /// A consumer that finds no position skips or repeats records, so it cannot wait for the next round. This takes no lock, because
    /// a round holds the group's lock while it waits for an unreachable source.
    pub(crate) async fn complete_group(&self, id: &str, partitions: Option<&[(&str, i32)]>) -> Result<()> {
        let has_moved = self
            .context
            .link(&self.context.broker.image())
            .is_ok_and(|link| link.moved_groups.contains(id) && link.settings.groups.contains(id));
        if !has_moved || !self.coordinates(id) || self.table.is_unlisted(id) {
            return Ok(());
        }
        let group = Group { groups: self, id, is_share: partitions.is_none() };
        let stage = group.stages();
        let wanted =
            partitions.into_iter().flatten().map(|(topic, index)| TopicPartition::new(*topic, *index));
        if group.is_share || wanted.clone().any(|place| stage(&place).is_shared()) {
            self.take_resets(&group).await;
        }
        let mut wanted: Vec<_> =
            wanted.filter(|it| matches!(stage(it), Stage::Coming | Stage::Following)).collect();
        let known = self.table.update(id, |known| {
            let is_new = |place| !known.agreed.contains_key(place) && stage(place) == Stage::Following;
            let may_lack = group.is_share && known.theirs.as_ref().is_none_or(|it| it.keys().any(is_new));
            (may_lack || !wanted.is_empty())
                .then(|| (known.agreed.clone(), known.state == GroupState::OnBoth))
        });
        let Some((agreed, on_source)) = known else { return Ok(()) };
        let ours = group.here().await?;
        wanted.retain(|place| !ours.contains_key(place));
        if wanted.is_empty() && !group.is_share && !on_source {
            return Ok(());
        }
        let theirs = self.if_prompt(group.on_source(false)).await.or_else(|| {
            let mut earlier = self.table.update(id, |known| known.theirs.clone())?;
            earlier.retain(|place, _| !ours.contains_key(place));
            Some(earlier)
        });
        let awaited = if let Some(theirs) = &theirs {
            let members = Members { here: true, on_source };
            let merge = Comparison { ours: &ours, theirs, stage: &stage }.merge(&agreed, members);
            group.take(merge.take, &ours, members).await?;
            wanted.iter().find(|place| theirs.contains_key(place) && stage(place) == Stage::Coming)
        } else {
            // A position in another partition shows that the topic's positions were copied, and so does the end of its first copy.
            let copied: BTreeSet<_> = ours.keys().map(|place| &place.topic).collect();
            let image = self.context.broker.image();
            let is_new =
                |name| image.topic_by_name(name).and_then(|it| it.link.as_deref()).is_none_or(is_first_copy);
            wanted.iter().find(|place| !copied.contains(&place.topic) && is_new(&place.topic))
        };
        let reason = awaited.map(|place| other(format!(
            "link '{}' has not copied the group's position in {place} yet, and --exclude-groups does not exclude the group", self.context.name
        )));
        self.table.update(id, |known| known.refused = reason.clone().map(|reason| (Instant::now(), reason)));
        reason.map_or(Ok(()), Err)
    }
}

/// A partition of each topic that is assigned to a member.
fn assigned(group: &SourceGroup) -> impl Iterator<Item = TopicPartition> {
    let topics = group.members.iter().filter_map(|member| match &member.assignment {
        Assignment::Partitions { partitions } => Some(partitions.keys()),
        Assignment::Tasks { .. } => None,
    });
    topics.flatten().chain(group.subtopologies.keys()).map(|topic| TopicPartition::new(&**topic, 0))
}

fn has_members(group: &LocalGroup) -> bool {
    !matches!(group.state, GroupPhase::Empty | GroupPhase::Dead)
}

fn is_share(local: Option<&LocalGroup>, source: Option<&ListedGroup>) -> bool {
    match local {
        Some(local) => local.kind == LocalKind::Share,
        None => source.is_some_and(|source| source.kind == Some(GroupKind::Share)),
    }
}

/// The positions of a share group and those of other groups cannot replace each other.
fn check_kinds(local: Option<&LocalGroup>, source: Option<&ListedGroup>) -> Result<()> {
    let (Some(local), Some(kind)) = (local, source.and_then(|source| source.kind)) else { return Ok(()) };
    if (local.kind == LocalKind::Share) == (kind == GroupKind::Share) {
        Ok(())
    } else {
        Err(other(
            "the source has another kind of group of this name; delete this cluster's with `aquifer group delete`",
        ))
    }
}

fn has_source_members(group: &ListedGroup) -> bool {
    group.state.as_deref().is_some_and(|state| !["Empty", "Dead"].contains(&state))
}

pub(crate) async fn run(groups: Arc<LinkedGroups>) {
    let (mut next_listing, mut partitions) = (Instant::now(), 0);
    groups.context.source.connected().await;
    loop {
        // Moved groups must get their positions in new partitions before these are promoted.
        let count: i32 = groups
            .context
            .broker
            .image()
            .linked_topics(&groups.context.name)
            .map(|it| it.0.partition_count)
            .sum();
        let has_grown = std::mem::replace(&mut partitions, count) < count;
        let (began, lists) = (Instant::now(), has_grown || next_listing <= Instant::now());
        let result = round(&groups, lists).await;
        if lists {
            // Until the link has created the topic of offsets, no broker coordinates any group.
            let pause = if groups.context.broker.parts.groups.leader_of("").is_some() {
                ROUND_INTERVAL
            } else {
                Duration::ZERO
            };
            let longest = if result.is_ok() { 6 * ROUND_INTERVAL } else { ROUND_INTERVAL };
            next_listing = Instant::now() + (4 * began.elapsed()).min(longest).max(pause);
            groups.context.report(TASK, result);
        }
        sleep(RETURN_INTERVAL).await;
    }
}

/// Only a round that `lists` the source's groups reads the positions of all of them.
async fn round(groups: &LinkedGroups, lists: bool) -> Result<()> {
    if lists {
        let listed = groups.context.view()?.client.groups().await?;
        *groups.table.listed.lock() =
            Some(Arc::new(listed.into_iter().map(|it| (it.id.clone(), it)).collect()));
    }
    let Some(listed) = groups.table.listed.lock().clone() else { return Ok(()) };
    // A coordinator that is loading is not a failure of the link.
    let (image, Ok(local)) = (groups.context.broker.image(), groups.local_groups().await) else {
        return Ok(());
    };
    let link = groups.context.link(&image)?;
    let selected = listed.keys().filter(|id| link.settings.groups.contains(id));
    let ids: BTreeSet<&String> =
        selected.chain(&link.moved_groups).filter(|id| groups.coordinates(id)).collect();
    let is_waiting =
        |known: &Known| known.refused.as_ref().is_some_and(|(at, _)| at.elapsed() < WAITING_TIME);
    groups.table.known.lock().retain(|id, known| ids.contains(id) || is_waiting(known));
    let steps = ids.into_iter().map(|id| {
        let step = Round { groups, id, source: listed.get(id), local: local.get(id), lists };
        async move {
            let result = within(QUERY_LIMIT, Box::pin(step.run())).await;
            groups.table.update(id, |known| match result {
                Ok(Some(state)) => (known.state, known.failure) = (state, None),
                Ok(None) => {}
                Err(reason) => {
                    // A source that is switched off has no members.
                    if known.state == GroupState::OnBoth && reason.kind == ErrorKind::Unreachable {
                        known.state = GroupState::MovedIdle;
                    }
                    known.failure = Some(reason);
                }
            });
        }
    });
    stream::iter(steps.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_GROUPS).count().await;
    Ok(())
}

/// One group in one round.
struct Round<'a> {
    groups: &'a LinkedGroups,
    id: &'a str,
    source: Option<&'a ListedGroup>,
    local: Option<&'a LocalGroup>,
    lists: bool,
}

impl Round<'_> {
    /// Returns the group's state, if this round has determined it.
    async fn run(&self) -> Result<Option<GroupState>> {
        let Self { groups, id, source, local, lists } = *self;
        let group = Group { groups, id, is_share: is_share(local, source) };
        let _lock = groups.table.lock(id).await;
        if !groups.context.link(&groups.context.broker.image())?.moved_groups.contains(id) {
            if !lists {
                return Ok(None);
            }
            if !groups.is_already_here(id, local).await {
                if groups.context.is_standby() {
                    check_kinds(local, source)?;
                }
                group.follow(false).await?;
                let is_active = source.is_some_and(has_source_members);
                return Ok(Some(if is_active { GroupState::OnSource } else { GroupState::Idle }));
            }
            groups.record_move(id).await?;
        }
        if local.is_none() && source.is_none() && lists {
            return self.release(GroupState::Idle).await;
        }
        self.run_moved(&group).await
    }

    async fn run_moved(&self, group: &Group<'_>) -> Result<Option<GroupState>> {
        let Self { groups, id, source, local, lists } = *self;
        // The listing may be older than the admission.
        let there = if source.is_some_and(has_source_members) { groups.describe(id).await? } else { None };
        let there = there.filter(|found| !found.members.is_empty());
        let members = Members { here: local.is_some_and(has_members), on_source: there.is_some() };
        let state = match members {
            Members { on_source: true, .. } => GroupState::OnBoth,
            Members { here: true, .. } => GroupState::Moved,
            Members { .. } => GroupState::MovedIdle,
        };
        if groups.context.is_standby() {
            return match members {
                Members { here: true, .. } => Ok(Some(state)),
                Members { on_source: true, .. } => self.release(GroupState::OnSource).await,
                _ if lists && source.is_some() && group.reads_source().await? => {
                    self.release(GroupState::Idle).await
                }
                _ => Ok(Some(GroupState::Idle)),
            };
        }
        // The first members may not have read their positions yet.
        if members.here {
            groups.take_resets(group).await;
        }
        // In this order, a position that `complete_group` copies meanwhile does not look like a change here.
        let agreed = groups.table.update(id, |known| known.agreed.clone());
        let (ours, stage) = (group.here().await?, group.stages());
        if !lists && !members.on_source && ours.iter().filter(|it| stage(it.0).is_shared()).eq(&agreed) {
            return Ok(Some(state));
        }
        let theirs = if source.is_none() && group.is_share {
            Positions::new()
        } else {
            group.on_source(false).await?
        };
        let both = Comparison { ours: &ours, theirs: &theirs, stage: &stage };
        // Consumers without membership show only by their commits that they have returned to the source.
        let is_used_there = group.merge(&both, &agreed, members).await? || members.on_source;
        let stays = !is_used_there
            || members.here
            || both.is_settled()
            || there.iter().flat_map(assigned).any(|place| stage(&place).is_final())
            || groups.is_final();
        if stays {
            return Ok(Some(state));
        }
        self.release(if members.on_source { GroupState::OnSource } else { GroupState::Idle }).await
    }

    /// Lets the group follow the source again.
    async fn release(&self, state: GroupState) -> Result<Option<GroupState>> {
        // A member may have joined since the round began.
        if self.groups.local_groups().await?.get(self.id).is_some_and(has_members) {
            return Ok(None);
        }
        self.groups
            .context
            .change(LinkChange::Groups { moved: Vec::new(), returned: vec![self.id.to_owned()] })
            .await?;
        self.groups.table.update(self.id, |known| (known.agreed, known.theirs) = (Positions::new(), None));
        Ok(Some(state))
    }
}
