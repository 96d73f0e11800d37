//! Keeps the positions of groups equal on both clusters, and lets a group consume from only one of them.
//!
//! A group follows the source until it is *admitted* here, which requires that it has no members on the source. From then on, its
//! positions are copied to the source, until it has members there and none here. Each broker handles the groups that it coordinates.

mod positions;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use aquifer_groups::{GroupKind as LocalKind, GroupPhase, ListedGroup as LocalGroup};
use aquifer_image::{LinkChange, LinkState};
use aquifer_kafka_client::{GroupKind, ListedGroup};
use futures::{StreamExt as _, stream};
use kafka_protocol::ResponseError as Code;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::info;

use self::positions::{Group, Positions};
use crate::source::QUERY_LIMIT;
use crate::status::{GroupState, GroupStatus};
use crate::worker::{ROUND_INTERVAL, Worker, within};
use crate::{LinkError, Result, other};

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

/// The groups that this broker coordinates.
pub(crate) struct GroupTable {
    known: Mutex<BTreeMap<String, Known>>,
    /// The source's groups at the last listing.
    listed: Mutex<Option<Arc<BTreeMap<String, ListedGroup>>>>,
    /// Orders the copies of a group's positions with its admission.
    locks: Vec<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Known {
    state: GroupState,
    failure: Option<LinkError>,
    refused: Option<(Instant, LinkError)>,
    /// The source's positions of a moved group, as they were last read or written.
    returned: Option<Positions>,
}

impl Default for GroupTable {
    fn default() -> Self {
        let locks = (0..LOCKS).map(|_| tokio::sync::Mutex::default()).collect();
        Self { known: Mutex::default(), listed: Mutex::default(), locks }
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

    pub(crate) fn status(&self) -> Vec<GroupStatus> {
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

impl Worker {
    fn coordinates(&self, group: &str) -> bool {
        self.broker.parts.groups.leader_of(group) == Some(self.broker.parts.node)
    }

    /// Whether the link selects the group, and it has not moved.
    fn group_follows(&self, group: &str) -> bool {
        let image = self.broker.image();
        self.link(&image)
            .is_ok_and(|link| link.settings.groups.contains(group) && !link.moved_groups.contains(group))
    }

    async fn local_groups(&self) -> Result<BTreeMap<String, LocalGroup>> {
        let listed = self.broker.parts.groups.list().await.map_err(other)?;
        Ok(listed.into_iter().map(|group| (group.group_id.clone(), group)).collect())
    }

    pub(crate) async fn admit_group(&self, group: &str) -> Result<()> {
        // Another broker's group is rejected by the coordinator.
        if !self.coordinates(group) {
            return Ok(());
        }
        let _lock = self.groups.lock(group).await;
        if !self.group_follows(group) {
            return Ok(());
        }
        let recent = self.groups.update(group, |known| known.refused.clone());
        if let Some((_, reason)) = recent.filter(|(at, _)| at.elapsed() < REFUSAL_TIME) {
            return Err(reason);
        }
        let admitted = self.move_group(group).await;
        self.groups.update(group, |known| {
            known.refused = admitted.as_ref().err().map(|reason| (Instant::now(), reason.clone()));
            admitted.map(|copied| (known.state, known.returned) = (GroupState::Moved, copied))
        })
    }

    /// Returns the positions that it has copied from the source.
    async fn move_group(&self, id: &str) -> Result<Option<Positions>> {
        let mut copied = None;
        // A group that had members here before the link existed has nothing to wait for.
        if !self.local_groups().await?.get(id).is_some_and(has_members) {
            match within(QUERY_LIMIT / 2, self.describe(id)).await {
                Ok(Some((members @ 1.., _))) => {
                    return Err(other(format!(
                        "the group still has {members} member(s) on the source of link '{}'",
                        self.name
                    )));
                }
                Ok(Some((_, is_share))) => {
                    let group = Group { worker: self, id, is_share };
                    within(QUERY_LIMIT / 2, group.follow(true)).await?;
                    copied = Some(group.returnable().await?);
                }
                Ok(None) => {}
                Err(_) if self.can_do_without_source(id) => {}
                Err(reason) => {
                    return Err(other(format!(
                        "the source of link '{}' cannot be queried, and --exclude-groups does not exclude the group: {reason}",
                        self.name
                    )));
                }
            }
        }
        self.change(LinkChange::Groups { moved: vec![id.to_owned()], returned: Vec::new() }).await?;
        info!(link = &*self.name, group = id, "the group consumes from this cluster from now on");
        Ok(copied)
    }

    /// Whether a group may start although the source does not respond: the source did not have it, or is no longer in use.
    fn can_do_without_source(&self, group: &str) -> bool {
        let image = self.broker.image();
        let mut topics = image.linked_topics(&self.name).peekable();
        self.groups.listed.lock().as_ref().is_some_and(|listed| !listed.contains_key(group))
            || (topics.peek().is_some() && topics.all(|(_, link)| link.state == LinkState::Promoted))
    }

    /// The number of the group's members on the source, and whether it is a share group. `None` if the source lacks the group.
    async fn describe(&self, group: &str) -> Result<Option<(usize, bool)>> {
        match self.view()?.client.group(group).await {
            Ok(found) => Ok(Some((found.members.len(), found.kind == GroupKind::Share))),
            Err(error) if error.code() == Some(Code::GroupIdNotFound) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// A consumer without membership reads its positions once, so they must be current. After a failure, it gets the last copy.
    pub(crate) async fn refresh_group(&self, id: &str) {
        let refresh = async {
            let _lock = self.groups.lock(id).await;
            let group = Group { worker: self, id, is_share: false };
            // The first attempt may only find out that a connection is dead.
            if self.group_follows(id) && group.follow(false).await.is_err() {
                group.follow(false).await?;
            }
            Ok(())
        };
        if self.coordinates(id) && !self.failures.lock().contains_key(crate::source::CONNECTION) {
            let _ = within(REFRESH_LIMIT, refresh).await;
        }
    }
}

fn has_members(group: &LocalGroup) -> bool {
    !matches!(group.state, GroupPhase::Empty | GroupPhase::Dead)
}

fn has_source_members(group: &ListedGroup) -> bool {
    group.state.as_deref().is_some_and(|state| !["Empty", "Dead"].contains(&state))
}

pub(crate) async fn run(worker: Arc<Worker>) {
    let mut next_listing = Instant::now();
    worker.connected().await;
    loop {
        let (began, lists) = (Instant::now(), next_listing <= Instant::now());
        let result = round(&worker, lists).await;
        if lists {
            // Until the link has created the topic of offsets, no broker coordinates any group.
            let pause = if worker.broker.parts.groups.leader_of("").is_some() {
                ROUND_INTERVAL
            } else {
                Duration::ZERO
            };
            let longest = if result.is_ok() { 6 * ROUND_INTERVAL } else { ROUND_INTERVAL };
            next_listing = Instant::now() + (4 * began.elapsed()).min(longest).max(pause);
            worker.report(TASK, result);
        }
        sleep(RETURN_INTERVAL).await;
    }
}

/// Only a round that `lists` the source's groups copies positions from it.
async fn round(worker: &Worker, lists: bool) -> Result<()> {
    if lists {
        let listed = worker.view()?.client.groups().await?;
        *worker.groups.listed.lock() =
            Some(Arc::new(listed.into_iter().map(|it| (it.id.clone(), it)).collect()));
    }
    let Some(listed) = worker.groups.listed.lock().clone() else { return Ok(()) };
    // A coordinator that is loading is not a failure of the link.
    let (image, Ok(local)) = (worker.broker.image(), worker.local_groups().await) else { return Ok(()) };
    let link = worker.link(&image)?;
    let selected = listed.keys().filter(|id| link.settings.groups.contains(id));
    let ids: BTreeSet<&String> =
        selected.chain(&link.moved_groups).filter(|id| worker.coordinates(id)).collect();
    let is_waiting =
        |known: &Known| known.refused.as_ref().is_some_and(|(at, _)| at.elapsed() < WAITING_TIME);
    worker.groups.known.lock().retain(|id, known| ids.contains(id) || is_waiting(known));
    let steps = ids.into_iter().map(|id| {
        let step = Round { worker, id, source: listed.get(id), local: local.get(id), lists };
        async move {
            let result = within(QUERY_LIMIT, step.run()).await;
            worker.groups.update(id, |known| match result {
                Ok(Some(state)) => (known.state, known.failure) = (state, None),
                Ok(None) => {}
                Err(reason) => known.failure = Some(reason),
            });
        }
    });
    stream::iter(steps.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_GROUPS).count().await;
    Ok(())
}

/// One group in one round.
struct Round<'a> {
    worker: &'a Worker,
    id: &'a str,
    source: Option<&'a ListedGroup>,
    local: Option<&'a LocalGroup>,
    lists: bool,
}

impl Round<'_> {
    /// Returns the group's state, if this round has determined it.
    async fn run(&self) -> Result<Option<GroupState>> {
        let Self { worker, id, source, local, lists } = *self;
        let is_share = match local {
            Some(local) => local.kind == LocalKind::Share,
            None => source.is_some_and(|source| source.kind == Some(GroupKind::Share)),
        };
        let group = Group { worker, id, is_share };
        let (is_active, is_active_there) =
            (local.is_some_and(has_members), source.is_some_and(has_source_members));
        let _lock = worker.groups.lock(id).await;
        if !worker.link(&worker.broker.image())?.moved_groups.contains(id) {
            if lists && !is_active {
                group.follow(false).await?;
            }
            return Ok(lists.then_some(if is_active_there {
                GroupState::OnSource
            } else {
                GroupState::Idle
            }));
        }
        // The listing may be older than the admission.
        if is_active_there && worker.describe(id).await?.is_some_and(|(members, _)| members > 0) {
            return if is_active {
                Ok(Some(GroupState::OnBoth))
            } else {
                self.release(GroupState::OnSource).await
            };
        }
        if local.is_none() && source.is_none() && lists {
            return self.release(GroupState::Idle).await;
        }
        let known = worker.groups.update(id, |known| known.returned.clone());
        // The source expires the positions of a group without members, so they are read again now and then.
        let theirs = match known.clone().filter(|_| !lists) {
            Some(known) => known,
            None if source.is_none() && is_share => Positions::new(),
            None => group.on_source(false).await?,
        };
        // Consumers without membership show only by their commits that they have returned to the source.
        if !is_active && group.is_ahead_on_source(&known.unwrap_or_default(), &theirs).await? {
            return self.release(GroupState::Idle).await;
        }
        if lists && !is_active {
            group.complete(theirs.clone()).await?;
        }
        let returned = group.give_back(theirs).await?;
        worker.groups.update(id, |known| known.returned = Some(returned));
        Ok(Some(if is_active { GroupState::Moved } else { GroupState::MovedIdle }))
    }

    /// Lets the group follow the source again.
    async fn release(&self, state: GroupState) -> Result<Option<GroupState>> {
        // A member may have joined since the round began.
        if self.worker.local_groups().await?.get(self.id).is_some_and(has_members) {
            return Ok(None);
        }
        self.worker
            .change(LinkChange::Groups { moved: Vec::new(), returned: vec![self.id.to_owned()] })
            .await?;
        Ok(Some(state))
    }
}
