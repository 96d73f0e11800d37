//! Chooses the mirrors of the WAL's segments, and rolls to another segment when they should change.
//!
//! ```text
//!   a mirror is lost or slow, or more mirrors or racks are available ──> freeze ─> choose ─> RollSegment ─> resume with new connections
//! ```
//!
//! One task performs the rolls. [`Rolling`], which is pure, decides each step. The active controller can also request a roll that
//! [replaces one mirror](crate::mirror_replacement).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{Image, Outcome, RollSegment, SegmentMember};
use aquifer_tier::Context;
use aquifer_types::{BrokerEpoch, DiskId, NodeId, SegmentId};
use aquifer_wal::{
    Ensemble, Lsn, Member, Mirror, MirrorAcks, MirrorHealth, RollEvent, RollStep, Rolling, Usage, Wal,
};
use futures::future::{Fuse, FutureExt as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info, warn};
use uuid::Uuid;

use crate::failed_mirrors::FailedMirrors;
use crate::growth_delay::{GrowthDelay, Responds};
use crate::mirror_replacement::{FailedReplacements, Replacement};
use crate::roll_backoff::{self, Cause};
use crate::segment::Segments;
use crate::shared::Committed;
use crate::signals::Signals;

/// Interval between two attempts to choose mirrors while too few are available, if the metadata does not change.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The time after which failed mirrors in other racks are retried.
const SPREAD_AGAIN: Duration = Duration::from_secs(3600);
/// Delay between two brokers' rolls to a new rack. Each broker then sees the mirror slots that the previous one has taken.
const SPREAD_STAGGER: Duration = Duration::from_millis(250);
/// How often the log repeats that too few brokers can mirror.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Begins to connect to a member, for its copy of a segment. Must not wait.
pub type Connect = Arc<dyn Fn(SegmentId, Member, MirrorAcks) -> Box<dyn Mirror> + Send + Sync>;

/// How the WAL is mirrored (`wal.mode`).
#[derive(Clone)]
pub struct Mirroring {
    /// Number of copies of a segment, this broker's own included.
    pub copies: usize,
    /// Minimum number of copies (`wal.min.copies`). With fewer nothing is written.
    pub min_copies: usize,
    /// Number of copies that must have a record before it is acknowledged. `None`: all.
    pub needed: Option<usize>,
    /// Connects to the members.
    pub connect: Connect,
    /// Lets a mirror return early after a pause.
    pub responds: Option<Responds>,
}

impl fmt::Debug for Mirroring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { copies, min_copies, needed, .. } = self;
        let mut shown = f.debug_struct("Mirroring");
        shown
            .field("copies", copies)
            .field("min_copies", min_copies)
            .field("needed", needed)
            .finish_non_exhaustive()
    }
}

impl Mirroring {
    /// Number of copies that must have a record before it is acknowledged, of a segment with this many members.
    pub(crate) fn needed(&self, members: usize) -> usize {
        self.needed.map_or(members + 1, |needed| needed.min(members + 1))
    }

    /// Chooses members among the brokers that are not in `without`. Returns `None` if too few remain.
    fn pick(&self, image: &Image, node: NodeId, without: &[NodeId]) -> Option<Vec<SegmentMember>> {
        let least = self.min_copies.saturating_sub(1);
        let members = aquifer_controller::mirrors_at_least(image, node, least, self.copies - 1, without);
        (members.len() + 1 >= self.min_copies).then_some(members)
    }

    /// Waits until enough brokers can mirror this process's first segment, and chooses its members.
    pub(crate) async fn first_members(&self, metadata: &MetadataClient, node: NodeId) -> Vec<SegmentMember> {
        let mut changes = metadata.changes();
        let mut logged: Option<Instant> = None;
        loop {
            let image = changes.borrow_and_update().clone();
            if let Some(members) = self.pick(&image, node, &[]) {
                warn_if_in_one_rack(&image, node, &members);
                return members;
            }
            if logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) {
                logged = Some(Instant::now());
                let found = aquifer_controller::mirror_brokers(&image, node).count() + 1;
                info!(
                    found,
                    wanted = self.min_copies,
                    "waiting for enough brokers to mirror the WAL (wal.min.copies); to run a single broker, set wal.mode=local"
                );
            }
            let _ = timeout(LOG_INTERVAL, changed(&mut changes)).await;
        }
    }

    /// Connects to a segment's members.
    pub(crate) fn ensemble(&self, segment: SegmentId, members: &[Member]) -> Ensemble {
        let connect = |member, acks| (self.connect)(segment, member, acks);
        Ensemble::new(self.needed(members.len()), members, connect)
    }
}

/// The brokers that can mirror a segment of `owner`, with their registrations.
fn available(image: &Image, owner: NodeId) -> BTreeMap<NodeId, BrokerEpoch> {
    aquifer_controller::mirror_brokers(image, owner).map(|broker| (broker.node, broker.epoch)).collect()
}

/// Number of racks with a copy of a segment of `owner`.
fn racks(image: &Image, owner: NodeId, members: &[SegmentMember]) -> usize {
    aquifer_controller::racks(image, members.iter().map(|member| member.node).chain([owner]))
}

fn warn_if_in_one_rack(image: &Image, owner: NodeId, members: &[SegmentMember]) {
    let in_service = available(image, owner).into_keys().chain([owner]);
    if racks(image, owner, members) == 1 && aquifer_controller::racks(image, in_service) > 1 {
        warn!(
            "all copies of this broker's WAL are in one rack, because the mirrors in other racks are full or have failed; \
             if this lasts, add brokers to the smaller racks"
        );
    }
}

/// Whether a member's broker was fenced or drained, or keeps its copies on another disk now.
fn is_retired(image: &Image, member: &Member) -> bool {
    !aquifer_controller::may_mirror(image, &segment_member(member))
}

/// Waits for another image. Never resolves once the feed has ended, which happens only at the node's end.
async fn changed(images: &mut watch::Receiver<Arc<Image>>) {
    if images.changed().await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Converts a member to the WAL's representation.
pub(crate) fn member(member: &SegmentMember) -> Member {
    Member { node: member.node.get(), disk: member.disk.get().as_u128() }
}

fn segment_member(member: &Member) -> SegmentMember {
    SegmentMember { node: NodeId(member.node), disk: DiskId(Uuid::from_u128(member.disk)) }
}

/// Another broker has taken over the segment of this process, which must end.
#[derive(Debug, thiserror::Error)]
#[error("this process no longer owns the WAL segment: {reason}")]
pub(crate) struct SegmentFenced {
    reason: String,
}

pub(crate) struct RollerHandles {
    pub(crate) context: Arc<Context>,
    pub(crate) wal: Wal<Committed>,
    pub(crate) segments: Arc<Segments>,
    pub(crate) signals: Arc<Signals>,
}

/// The task that rolls segments.
pub(crate) struct Roller {
    handles: RollerHandles,
    mirroring: Mirroring,
    disk: DiskId,
    rolling: Rolling,
    /// Mirrors of the present segment.
    members: Vec<Member>,
    growth_delay: GrowthDelay,
    /// The earliest time at which the log may roll to a segment with more copies.
    grow_at: Instant,
    frozen_at: Option<Instant>,
    /// Where the present segment begins. `None` for the first one of this process.
    rolled_at: Option<Lsn>,
    /// When the present segment began.
    began: Instant,
    /// How many segments in a row before this one ended without a commit.
    retries: u32,
    /// The brokers that could mirror when the present members were chosen. A new registration is a new process, which may work where the
    /// old one failed.
    available: BTreeMap<NodeId, BrokerEpoch>,
    /// Number of racks that placement offered at that time, failed mirrors included.
    offered_racks: usize,
    /// Since when a segment in more racks has been possible.
    spread_since: Option<Instant>,
    failed: FailedMirrors,
    /// The mirror that joined, if a requested replacement began the present segment.
    joined: Option<NodeId>,
    failed_replacements: FailedReplacements,
}

/// How another segment would be better than the present one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Growth {
    Copies,
    Racks,
}

/// The state of the log after a roll.
enum Log {
    Alive,
    /// A failure or a shutdown has ended it.
    Ended,
}

impl Roller {
    pub(crate) fn new(
        handles: RollerHandles,
        mirroring: Mirroring,
        disk: DiskId,
        segment: SegmentId,
        members: Vec<Member>,
    ) -> Self {
        let available = available(&handles.context.metadata.image(), handles.context.node);
        Self {
            handles,
            mirroring,
            disk,
            rolling: Rolling::new(segment.get()),
            members,
            growth_delay: GrowthDelay::default(),
            grow_at: Instant::now() + GrowthDelay::default().get(),
            frozen_at: None,
            rolled_at: None,
            began: Instant::now(),
            retries: 0,
            available,
            offered_racks: 0,
            spread_since: None,
            failed: FailedMirrors::default(),
            joined: None,
            failed_replacements: FailedReplacements::default(),
        }
    }

    /// Rolls to a new segment whenever necessary, until the streams stop.
    pub(crate) async fn run(mut self) -> Result<(), SegmentFenced> {
        let stop = self.handles.context.stop.clone();
        stop.run_until_cancelled(self.work()).await.unwrap_or(Ok(()))
    }

    async fn work(&mut self) -> Result<(), SegmentFenced> {
        let mut health = self.handles.wal.mirror_health();
        let mut images = self.handles.context.metadata.changes();
        let mut replacements = self.handles.signals.replacement.subscribe();
        let mut request = *replacements.borrow_and_update();
        let mut shortcut = Fuse::terminated();
        loop {
            let requested = request.take();
            let present = health.borrow_and_update().clone();
            let image = images.borrow_and_update().clone();
            self.failed_replacements.forget_degraded(&image);
            let may_roll_at = self.may_roll_at(&present, &image);
            let delayed = Instant::now() < may_roll_at;
            if !delayed && let Some(without) = self.failed_members(&present, &image) {
                self.growth_delay.failed(self.began.elapsed());
                shortcut =
                    self.growth_delay.shortcut(self.mirroring.responds.clone(), without.clone()).fuse();
                let has_failed = |joined: &NodeId| without.iter().any(|member| member.node == joined.get());
                if let Some(joined) = self.joined.filter(has_failed) {
                    self.failed_replacements.add(&image, joined, self.began);
                }
                match self.roll(without, None).await? {
                    Log::Alive => continue,
                    Log::Ended => return Ok(()),
                }
            }
            let planned_growth = self.next_growth(&image);
            let grow_at = if delayed { None } else { planned_growth };
            if grow_at.is_some_and(|at| at <= Instant::now()) {
                self.failed = FailedMirrors::default();
                match self.roll(Vec::new(), None).await? {
                    Log::Alive => continue,
                    Log::Ended => return Ok(()),
                }
            }
            if let Some(replacement) = requested {
                let is_settled = !delayed && grow_at.is_none();
                match self.replace(replacement, is_settled, &present, &image).await? {
                    Log::Alive => continue,
                    Log::Ended => return Ok(()),
                }
            }
            tokio::select! {
                changed = health.changed() => if changed.is_err() {
                    // The log has ended. Its users get the reason.
                    return Ok(());
                },
                () = changed(&mut images) => {}
                () = sleep_until(grow_at.unwrap_or(self.grow_at)), if grow_at.is_some() => {}
                () = &mut shortcut => self.grow_at = Instant::now(),
                () = sleep_until(may_roll_at), if delayed => {}
                Ok(()) = replacements.changed() => request = *replacements.borrow_and_update(),
            }
        }
    }

    /// Replaces one mirror, or ignores the request. `is_settled` is false while another roll is delayed or planned.
    async fn replace(
        &mut self,
        replacement: Replacement,
        is_settled: bool,
        health: &MirrorHealth,
        image: &Image,
    ) -> Result<Log, SegmentFenced> {
        let Replacement { segment, leaving, joining } = replacement;
        let (handles, usage) = (&self.handles, self.handles.wal.usage());
        let has_commits = self.rolled_at != Some(usage.committed);
        let members =
            if segment.get() != self.rolling.segment() || handles.signals.closed.load(Ordering::Acquire) {
                Err("the segment is not open, or the broker is stopping")
            } else if !is_settled
                || !health.is_healthy()
                || self.failed.is_recovering(self.began.elapsed(), has_commits)
            {
                Err("the log is recovering from a mirror failure, or is about to roll")
            } else if handles.segments.has_closed() || usage.files_percent >= Usage::THROTTLE_PERCENT {
                Err("earlier records are still waiting for their upload")
            } else if self.failed_replacements.contains(image, joining) {
                Err("the joining broker failed after a recent replacement")
            } else {
                replacement.members(
                    image,
                    handles.context.node,
                    self.members.iter().map(|member| NodeId(member.node)),
                )
            };
        let members = match members {
            Ok(members) => members,
            Err(reason) => {
                debug!(%segment, %leaving, %joining, reason, "ignored a request to replace a WAL mirror");
                return Ok(Log::Alive);
            }
        };
        info!(%segment, %leaving, %joining, "replacing a WAL mirror to balance the mirrors");
        // Without this, the next check for more racks could undo the controller's choice.
        let best = self.mirroring.pick(image, handles.context.node, &[]);
        self.offered_racks = best.map_or(0, |best| racks(image, handles.context.node, &best));
        self.available = available(image, handles.context.node);
        let log = self.roll(Vec::new(), Some(members.iter().map(member).collect())).await?;
        // The closed segment has not failed, even if it was idle.
        (self.joined, self.retries) = (Some(joining), 0);
        Ok(log)
    }

    /// When the log may roll: immediately if something was committed in the present segment, otherwise after the backoff. A segment that
    /// a replacement began has no backoff, because the previous mirrors are known to work.
    fn may_roll_at(&self, health: &MirrorHealth, image: &Image) -> Instant {
        let usage = self.handles.wal.usage();
        if self.rolled_at != Some(usage.committed) || self.joined.is_some() {
            return self.began;
        }
        let lost = !health.lost.is_empty() || self.members.iter().any(|member| is_retired(image, member));
        let cause = if lost { Cause::LostMirror } else { Cause::SlowMirror };
        let others = available(image, self.handles.context.node) != self.available;
        if others && roll_backoff::is_skipped(cause, usage.files_percent) {
            return self.began;
        }
        let retries = if others { 0 } else { self.retries };
        self.began + roll_backoff::delay(retries, cause, usage.files_percent)
    }

    /// The members to exclude from the next segment, if they justify a roll: lost and slow members, and those
    /// that left or changed their disk. Slow members alone justify a roll only if enough other brokers are
    /// available.
    fn failed_members(&self, health: &MirrorHealth, image: &Image) -> Option<Vec<Member>> {
        if health.segment != self.rolling.segment() {
            return None;
        }
        let mut without: Vec<_> =
            self.members.iter().filter(|member| is_retired(image, member)).copied().collect();
        let must = !health.lost.is_empty() || health.slow.iter().any(|member| without.contains(member));
        without.extend(health.lost.iter().map(|(member, _)| *member).chain(health.slow.iter().copied()));
        let nodes: Vec<_> = without.iter().map(|member| NodeId(member.node)).collect();
        if without.is_empty()
            || (!must && self.mirroring.pick(image, self.handles.context.node, &nodes).is_none())
        {
            return None;
        }
        for member in &without {
            let reason =
                health.lost.iter().find(|(lost, _)| lost == member).map(|(_, reason)| reason.as_str());
            let reason = reason.unwrap_or(if health.slow.contains(member) {
                "the mirror is slow"
            } else {
                "the mirror's broker is no longer in service"
            });
            warn!(segment = health.segment, %member, reason, "rolling the WAL to a new segment without this mirror");
        }
        Some(without)
    }

    /// When the log should roll to a better segment, if there is one.
    fn next_growth(&mut self, image: &Image) -> Option<Instant> {
        let growth = self.growth(image);
        if growth != Some(Growth::Racks) {
            self.spread_since = None;
            return growth.map(|_| self.grow_at);
        }
        let since = *self.spread_since.get_or_insert_with(Instant::now);
        let rank = image.brokers().take_while(|broker| broker.node < self.handles.context.node).count();
        Some(since.max(self.grow_at) + SPREAD_STAGGER * u32::try_from(rank).expect("node ids have 32 bits"))
    }

    /// Whether another segment could have more copies, or as many in more racks. Racks that were offered when the present members were
    /// chosen have failed, so they count only after brokers have registered, or after [`SPREAD_AGAIN`].
    fn growth(&self, image: &Image) -> Option<Growth> {
        let owner = self.handles.context.node;
        let best = self.mirroring.pick(image, owner, &[])?;
        if best.len() != self.members.len() {
            return (best.len() > self.members.len()).then_some(Growth::Copies);
        }
        let present: Vec<_> = self.members.iter().map(segment_member).collect();
        let found = racks(image, owner, &best);
        let is_untried = found > self.offered_racks
            || self.began.elapsed() >= SPREAD_AGAIN
            || available(image, owner) != self.available;
        (is_untried && found > racks(image, owner, &present)).then_some(Growth::Racks)
    }

    /// Rolls to the `planned` members if all of them are still in service once the log is frozen. Otherwise chooses the members.
    async fn roll(
        &mut self,
        without: Vec<Member>,
        mut planned: Option<Vec<Member>>,
    ) -> Result<Log, SegmentFenced> {
        self.joined = None;
        let mut step = self.rolling.on(RollEvent::Wanted(without));
        loop {
            let event = match step {
                RollStep::Wait => return Ok(Log::Alive),
                RollStep::Freeze => {
                    // A log that has ended does not roll. Its users get the reason.
                    let Ok(frozen) = self.handles.wal.freeze().await else { return Ok(Log::Ended) };
                    self.frozen_at = Some(Instant::now());
                    self.count(frozen.end);
                    RollEvent::Frozen(frozen.end)
                }
                RollStep::Choose { without } => {
                    let image = self.handles.context.metadata.image();
                    match planned.take().filter(|members| !members.iter().any(|it| is_retired(&image, it))) {
                        Some(members) => RollEvent::Chosen(Some(members)),
                        None => RollEvent::Chosen(self.choose(&without).await),
                    }
                }
                RollStep::Ask { segment, end, members } => {
                    self.ask(SegmentId(segment), end.0, &members).await
                }
                RollStep::Resume { segment, members } => return self.resume(segment, members).await,
                RollStep::Fence { reason } => {
                    self.handles.wal.fence(&reason);
                    return Err(SegmentFenced { reason });
                }
            };
            step = self.rolling.on(event);
        }
    }

    /// Increases the backoff if the current segment had no commit. A long-lived segment does not count,
    /// because it was merely idle.
    fn count(&mut self, end: Lsn) {
        let idle_after = 2 * roll_backoff::delay(self.retries, Cause::SlowMirror, 0);
        let same =
            available(&self.handles.context.metadata.image(), self.handles.context.node) == self.available;
        let failed = same && self.rolled_at == Some(end) && self.began.elapsed() < idle_after;
        self.retries = if failed { self.retries + 1 } else { 0 };
        self.failed.segment_ended(self.began.elapsed(), self.rolled_at != Some(end));
    }

    async fn choose(&mut self, without: &[Member]) -> Option<Vec<Member>> {
        let (node, mut changes) = (self.handles.context.node, self.handles.context.metadata.changes());
        let image = changes.borrow_and_update().clone();
        let files_percent = self.handles.wal.usage().files_percent;
        let avoided_for = roll_backoff::delay(self.retries, Cause::LostMirror, files_percent);
        let avoided = self.frozen_at.is_some_and(|since| since.elapsed() < avoided_for);
        let same = |node: &NodeId| image.broker_epoch(*node) == self.available.get(node).copied();
        let nodes: Vec<_> = without.iter().map(|member| NodeId(member.node)).filter(same).collect();
        let all_failed = self.failed.add(&nodes, |node| image.broker_epoch(node));
        let pick = |without: &[NodeId]| self.mirroring.pick(&image, node, without);
        let best = pick(&[]);
        let offered_racks = best.as_ref().map_or(0, |best| racks(&image, node, best));
        let last_resort = if avoided { None } else { best };
        let chosen = pick(&all_failed).or_else(|| pick(&nodes)).or(last_resort);
        if let Some(members) = &chosen {
            warn_if_in_one_rack(&image, node, members);
            (self.available, self.offered_racks) = (available(&image, node), offered_racks);
        } else {
            if self.handles.segments.copies() != 0 {
                warn!(
                    wanted = self.mirroring.min_copies,
                    "too few brokers are available to mirror the WAL (wal.min.copies); no writes are acknowledged until more brokers are available"
                );
            }
            self.handles.segments.set_copies(0);
            let _ = timeout(RETRY_INTERVAL, changed(&mut changes)).await;
        }
        chosen.map(|members| members.iter().map(member).collect())
    }

    async fn ask(&self, segment: SegmentId, end_lsn: u64, members: &[Member]) -> RollEvent {
        let handles = &self.handles;
        let needed = self.mirroring.needed(members.len());
        let command = RollSegment {
            segment,
            end_lsn,
            node: handles.context.node,
            broker_epoch: handles.context.broker_epoch,
            disk: self.disk,
            members: members.iter().map(segment_member).collect(),
            needed: u32::try_from(needed).expect("a few copies"),
        };
        // The log stays frozen until this is answered.
        match handles.context.metadata.propose_until_known(command, "a WAL segment roll").await {
            Ok(Outcome::SegmentOpened { segment }) => RollEvent::Opened(segment.get()),
            Ok(other) => unreachable!("RollSegment is answered by SegmentOpened, not {other:?}"),
            Err(rejection) => RollEvent::Refused(rejection.to_string()),
        }
    }

    async fn resume(&mut self, segment: u64, members: Vec<Member>) -> Result<Log, SegmentFenced> {
        let (id, copies) = (SegmentId(segment), members.len() + 1);
        let end = self.handles.wal.usage().committed;
        let ensemble = self.mirroring.ensemble(id, &members);
        // The segment's copies must be known before its first commit is acknowledged.
        self.handles.segments.rolled(end.0, id, copies);
        // A log that has ended cannot resume. Its users get the reason.
        if self.handles.wal.resume(segment, ensemble).await.is_err() {
            return Ok(Log::Ended);
        }
        (self.rolled_at, self.began) = (Some(end), Instant::now());
        let frozen = self.frozen_at.take().map(|since| since.elapsed());
        info!(segment, copies, ?frozen, "rolled the WAL to a new segment");
        (self.members, self.spread_since) = (members, None);
        self.grow_at = Instant::now() + self.growth_delay.get();
        // The old segment may have too few copies. Upload its records immediately instead of copying them to
        // the new mirrors.
        self.handles.signals.request_flush();
        Ok(Log::Alive)
    }
}
