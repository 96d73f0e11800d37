//! A member of the group, in any protocol.
//!
//! A member that is cut off cannot know that it was removed, so ownership is checked with leases. The coordinator may remove a member
//! only when its session or its revocation has timed out, and both times start after the member has sent a heartbeat. A member
//! therefore owns its partitions until a timeout after it sent the last heartbeat that asked it to revoke nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aquifer_groups::{
    CommitRequest, FetchOffsetsRequest, FetchingMember, GroupError, Groups, OffsetToCommit, TopicPartition,
};
use tokio::time::sleep;

use super::{GROUP, GroupPlan, GroupType, JOBS, SESSION_MS, Stage, Status, jobs_id, stage};
use crate::checkers::Observation;
use crate::clients::{CoordinatorClient, REQUEST_LIMIT, back_off, coordinator};
use crate::event;
use crate::planted::Planted;
use crate::world::World;

/// The session and rebalance timeouts, less the rounding of the coordinator's timers.
const LEASE: Duration = Duration::from_millis(SESSION_MS as u64 - 10);
/// The mean interval between heartbeats.
const HEARTBEAT_MS: u64 = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Classic,
    Consumer,
    Streams,
    Share,
}

/// A partition, or the task with that partition number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Unit {
    pub(super) partition: i32,
    /// False for the standby replica of a task.
    pub(super) is_active: bool,
}

/// A successful heartbeat, or a completed rebalance of the classic protocol.
pub(super) struct Reply {
    /// When the request was sent. `None` if the response does not prove that the member is in the group.
    pub(super) sent: Option<Duration>,
    pub(super) epoch: i32,
    pub(super) assignment: Option<BTreeSet<Unit>>,
}

/// An offset commit, which a member may also send when it is long outdated.
#[derive(Debug)]
struct Commit {
    member_id: String,
    epoch: i32,
    /// The partitions, and when the member received each of them.
    partitions: BTreeMap<i32, Duration>,
}

pub(super) struct Member {
    pub(super) world: Arc<World>,
    pub(super) number: u64,
    kind: GroupType,
    pub(super) instance_id: Option<String>,
    coordinator: CoordinatorClient,
    starts: u64,
    pub(super) protocol: Protocol,
    pub(super) member_id: String,
    /// 0 while the member has to join.
    pub(super) epoch: i32,
    pub(super) assignment: BTreeSet<Unit>,
    /// The assignment and the units that the member has not revoked yet, with the time at which it received each.
    pub(super) owned: BTreeMap<Unit, Duration>,
    /// The units that the coordinator knows to be owned. `None` after an error, when the next heartbeat must have all fields.
    pub(super) reported: Option<BTreeSet<Unit>>,
    revoke_at: Option<Duration>,
    lease_until: Duration,
    /// A commit for revoked partitions, or of the previous process, which is sent once the member has advanced.
    late_commit: Option<Commit>,
}

impl Member {
    pub(super) fn new(world: &Arc<World>, plan: GroupPlan, number: u64) -> Self {
        let mut member = Self {
            world: world.clone(),
            number,
            kind: plan.kind,
            instance_id: (number < plan.static_members).then(|| format!("instance-{number}")),
            coordinator: CoordinatorClient::new(world, GROUP),
            starts: 0,
            protocol: Protocol::Consumer,
            member_id: String::new(),
            epoch: 0,
            assignment: BTreeSet::new(),
            owned: BTreeMap::new(),
            reported: None,
            revoke_at: None,
            lease_until: Duration::ZERO,
            late_commit: None,
        };
        member.start();
        member
    }

    pub(super) async fn run(mut self) {
        while stage(&self.world) != Stage::Over {
            self.misbehave().await;
            self.revoke_if_due().await;
            let reply = match self.protocol {
                Protocol::Classic => self.classic_step().await,
                _ => self.heartbeat().await,
            };
            match reply {
                Some(Ok(reply)) => self.accept(reply).await,
                Some(Err(error)) => self.rejected(error).await,
                None => self.retry().await,
            }
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.world.trace.elapsed()
    }

    /// Starts the member's next process, which has a new member id.
    fn start(&mut self) {
        self.give_up();
        self.starts += 1;
        self.protocol = match self.kind {
            GroupType::Migrating if self.world.random.below(5) < 3 => Protocol::Classic,
            GroupType::Consumer | GroupType::Migrating => Protocol::Consumer,
            GroupType::Streams => Protocol::Streams,
            GroupType::Share => Protocol::Share,
        };
        self.member_id = match self.protocol {
            Protocol::Classic => String::new(),
            _ => format!("member-{}-{}", self.number, self.starts),
        };
    }

    /// Drops all partitions without a commit. The member has to join afterwards.
    pub(super) fn give_up(&mut self) {
        self.assignment.clear();
        self.owned.clear();
        (self.epoch, self.reported, self.revoke_at, self.late_commit) = (0, None, None, None);
        self.lease_until = Duration::ZERO;
        self.world.roster().members.remove(&self.number);
        self.claim();
    }

    async fn misbehave(&mut self) {
        if stage(&self.world) != Stage::Faulty || self.epoch == 0 {
            return;
        }
        let odds = if self.kind == GroupType::Migrating { 25 } else { 50 };
        let draw = self.world.random.below(odds);
        match draw {
            0 => {
                let pause = Duration::from_millis(self.world.random.below(5_000));
                event!(self.world.trace, "{self}: stalls for {pause:?}");
                sleep(pause).await;
                self.commit(self.commit_of(|_| true)).await;
            }
            1..4 => {
                let (last, leaves) = (self.commit_of(|_| true), draw > 1);
                event!(self.world.trace, "{self}: {}", if leaves { "leaves" } else { "crashes" });
                self.give_up();
                match self.protocol {
                    _ if !leaves => {}
                    Protocol::Classic => self.classic_leave().await,
                    _ => self.leave().await,
                }
                sleep(Duration::from_millis(self.world.random.below(2_000))).await;
                self.start();
                self.late_commit = Some(last);
            }
            _ => {}
        }
    }

    /// Commits the partitions that the coordinator has taken away, and stops using them.
    async fn revoke_if_due(&mut self) {
        let now = self.now();
        if self.revoke_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let revoked = || self.commit_of(|unit| !self.assignment.contains(unit));
        let (commit, late_commit) = (revoked(), revoked());
        self.commit(commit).await;
        self.late_commit = Some(late_commit);
        self.owned.retain(|unit, _| self.assignment.contains(unit));
        self.claim();
    }

    async fn accept(&mut self, Reply { sent, epoch, assignment }: Reply) {
        let (now, before) = (self.now(), self.partitions());
        if self.protocol != Protocol::Classic && self.world.processes().any(|process| process.first_release) {
            let rule = "groups with epochs start only after the features are raised";
            self.world.trace.violation(rule, format_args!("{self} has joined"));
        }
        let has_changed = epoch != self.epoch || assignment.as_ref().is_some_and(|it| *it != self.assignment);
        self.epoch = epoch;
        if let Some(assignment) = assignment {
            self.assignment = assignment;
        }
        for unit in &self.assignment {
            self.owned.entry(*unit).or_insert(now);
        }
        if self.protocol == Protocol::Share {
            self.owned.retain(|unit, _| self.assignment.contains(unit));
        }
        if self.owned.len() > self.assignment.len() {
            let is_slow = stage(&self.world) == Stage::Faulty && self.world.random.below(6) == 0;
            let delay = Duration::from_millis(self.world.random.below(if is_slow { 5_000 } else { 1_000 }));
            self.revoke_at.get_or_insert(now + delay);
        } else if let Some(sent) = sent {
            self.lease_until = sent + LEASE;
            let status = Status {
                member_id: self.member_id.as_str().into(),
                epoch,
                partitions: self.partitions(),
                sent,
                coordinator_epoch: self.coordinator.known_epoch,
            };
            self.world.roster().members.insert(self.number, status);
        }
        if has_changed {
            let assigned: Vec<_> = self.assignment.iter().map(|it| (it.partition, it.is_active)).collect();
            event!(self.world.trace, "{self}: is assigned {assigned:?}");
        }
        self.claim();
        if !self.partitions().is_subset(&before) {
            self.fetch_offsets().await;
        }
        sleep(Duration::from_millis(HEARTBEAT_MS / 2 + self.world.random.below(HEARTBEAT_MS))).await;
        let is_outdated = |late: &mut Commit| late.member_id != self.member_id || late.epoch < epoch;
        if let Some(late) = self.late_commit.take_if(is_outdated) {
            self.commit(late).await;
        }
        if self.world.random.below(3) == 0 {
            self.commit(self.commit_of(|_| true)).await;
        }
    }

    async fn rejected(&mut self, error: GroupError) {
        event!(self.world.trace, "{self}: is rejected: {error}");
        match error {
            GroupError::NotCoordinator | GroupError::CoordinatorNotAvailable => {
                self.coordinator.forget(&self.world);
            }
            GroupError::CoordinatorLoadInProgress | GroupError::MemberIdRequired => {}
            GroupError::UnsupportedVersion if self.world.scenario.upgrade => {
                sleep(Duration::from_secs(1)).await;
            }
            // The member's previous process has crashed, and its session has not expired yet.
            GroupError::UnreleasedInstanceId => sleep(Duration::from_millis(HEARTBEAT_MS)).await,
            GroupError::RebalanceInProgress
            | GroupError::IllegalGeneration
            | GroupError::FencedMemberEpoch => {
                self.give_up();
            }
            GroupError::UnknownMemberId | GroupError::GroupIdNotFound | GroupError::FencedInstanceId => {
                if self.now() < self.lease_until {
                    let text =
                        format_args!("{self}, whose session lasts until {:?}: {error}", self.lease_until);
                    self.world.trace.violation("a member stays in its group until it times out", text);
                }
                self.give_up();
                if self.protocol == Protocol::Classic {
                    self.member_id.clear();
                }
            }
            error => self.world.trace.violation("a retriable refusal", format_args!("{self}: {error}")),
        }
        self.retry().await;
    }

    async fn retry(&mut self) {
        self.reported = None;
        if self.world.scenario.planted == Some(Planted::RejoinAfterMove) {
            self.start();
        }
        back_off(&self.world).await;
    }

    /// The partitions and active tasks that the member uses.
    fn partitions(&self) -> BTreeSet<i32> {
        self.owned.keys().filter(|unit| unit.is_active).map(|unit| unit.partition).collect()
    }

    fn claim(&self) {
        if self.kind != GroupType::Share {
            self.world.observe(&Observation::Claimed {
                client: self.number,
                member_id: &self.member_id,
                at: self.now(),
                until: self.lease_until,
                partitions: &self.partitions(),
            });
        }
    }

    fn commit_of(&self, includes: impl Fn(&Unit) -> bool) -> Commit {
        let owned = self.owned.iter().filter(|(unit, _)| unit.is_active && includes(unit));
        let partitions = owned.map(|(unit, since)| (unit.partition, *since)).collect();
        Commit { member_id: self.member_id.clone(), epoch: self.epoch, partitions }
    }

    /// The offset is the current time, so a later commit has a higher offset. The next heartbeat deals with any error.
    async fn commit(&mut self, mut commit: Commit) {
        if commit.partitions.is_empty() || self.kind == GroupType::Share || stage(&self.world) >= Stage::Quiet
        {
            return;
        }
        if self.world.scenario.planted == Some(Planted::RefreshedEpoch) {
            commit.epoch = self.epoch;
        }
        let (began, topic_id) = (self.now(), jobs_id(&self.world));
        let offset = i64::try_from(began.as_millis()).expect("minutes");
        let to_commit = |index: &i32| {
            (named(*index), OffsetToCommit { topic_id, offset, leader_epoch: -1, metadata: None })
        };
        let request = CommitRequest {
            group_id: GROUP.to_owned(),
            generation_id: commit.epoch,
            member_id: commit.member_id.clone(),
            instance_id: self.instance_id.clone(),
            retention_ms: None,
            understands_group_id_not_found: true,
            transaction: None,
            offsets: commit.partitions.keys().map(to_commit).collect(),
        };
        let send = |groups: Groups| async move { groups.commit_offsets(request).await };
        let Some((epoch, result)) = self.coordinator.ask(&self.world, REQUEST_LIMIT, send).await else {
            return;
        };
        let result = result.and_then(|results| results.into_iter().try_for_each(|one| one.result));
        event!(self.world.trace, "{self}: commits {commit:?}: {result:?}");
        if result.is_ok() {
            self.world.roster().committed = began;
            self.world.observe(&Observation::MemberCommitted {
                member_id: &commit.member_id,
                began,
                ended: self.now(),
                epoch,
                offset,
                partitions: &commit.partitions,
            });
        }
    }

    async fn fetch_offsets(&mut self) {
        if self.kind == GroupType::Share {
            return;
        }
        let member = FetchingMember { member_id: self.member_id.clone(), epoch: self.epoch };
        let request = FetchOffsetsRequest {
            group_id: GROUP.to_owned(),
            partitions: Some(self.partitions().into_iter().map(named).collect()),
            require_stable: true,
            member: (self.protocol != Protocol::Classic).then_some(member),
        };
        let began = self.now();
        let send = |groups: Groups| async move { groups.fetch_offsets(request).await };
        if let Some((epoch, Ok(fetched))) = self.coordinator.ask(&self.world, REQUEST_LIMIT, send).await {
            let offsets: Vec<_> = fetched.iter().map(|it| (it.partition.partition, it.offset)).collect();
            self.world.observe(&Observation::MemberFetched { began, epoch, offsets: &offsets });
        }
    }

    /// Sends a request to the coordinator. A coordinator that has been replaced may not know that yet, and still confirm a member
    /// that its successor has removed. Its response counts as lost, because it grants no lease.
    pub(super) async fn ask<T, F: Future<Output = T>>(
        &mut self,
        limit: Duration,
        request: impl FnOnce(Groups) -> F,
    ) -> Option<T> {
        let (epoch, response) = self.coordinator.ask(&self.world, limit, request).await?;
        let image = self.world.newest_image_ever()?;
        let (_, newest) = coordinator(&image, GROUP)?;
        self.coordinator.known_epoch = newest;
        (epoch == newest).then_some(response)
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "worker {} ({:?} `{}` in epoch {})", self.number, self.protocol, self.member_id, self.epoch)
    }
}

fn named(partition: i32) -> TopicPartition {
    TopicPartition { topic: JOBS.to_owned(), partition }
}
