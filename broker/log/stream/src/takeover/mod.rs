//! Takeover of a dead broker: recovers its WAL segments from their copies, and moves its partitions to other brokers.
//!
//! ```text
//!   its segments ── seal all copies at once ──> the longest copy among enough answers
//!         │ its frames, split by stream
//!         v
//!   one object ── PrepareObjects, park ──> TakeOver: segment ends, ranges and new leaders in one metadata entry
//! ```
//!
//! A takeover of many partitions is divided, so that each entry stays small. `CommitRecovered` entries commit all objects but the last
//! one before the `TakeOver`. Further `TakeOver` entries without segments assign the remaining partitions after it. Another recoverer
//! can continue after any of these entries.
//!
//! The object is written to the spool first, because there is no time to find out whether the store is
//! available. It may use the spool's reserve, so that full spools keep no partition closed. The store is used
//! only if the spool rejects the object.
//!
//! Several brokers may attempt a takeover concurrently. The quorum accepts the first entry, and the other
//! brokers start again with whatever remains. A takeover is blocked while too few copies respond, and its
//! error names the missing copies.

mod ends;
mod parts;
mod report;

use std::fmt;
use std::future::Future;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_controller::LoadDigest;
use aquifer_format::{Origin, StreamKind};
use aquifer_image::{
    Command, CommitRecovered, Image, Outcome, PrepareObjects, RecoveredObject, Rejection, SegmentEnd,
    TakeOver,
};
use aquifer_runtime::{Clock, Pool};
use aquifer_spool::{Quota, Spool};
use aquifer_tier::marker::StoreCheck;
use aquifer_tier::put::{Draft, Target, commit_ranges};
use aquifer_tier::{object_key, state};
use aquifer_types::{BrokerEpoch, NodeId, ObjectId, SegmentId, TopicId};
use aquifer_wal::{CopyOf, Lsn, Member, Record, SealedTail};
use tokio::sync::watch;
use tracing::{info, warn};

pub use self::report::{Blocked, DiscardedTail, TakeOverError};
use crate::recovery::{self, Gaps, Tails};
use crate::{Describe, StoreSet};

/// How long a takeover's object may stay uncommitted. The store may be slow and the backlog large. This must
/// not exceed `StreamsConfig::prepared_limit`, after which the sweep treats an upload as abandoned.
const PREPARED_LIMIT_MS: i64 = 3_600_000;

/// How long a spooled object of a takeover may stay uncommitted. If it cannot be abandoned, it occupies the
/// spools for this long.
const PARKED_LIMIT_MS: i64 = 300_000;

/// Access to the copies of segments: those on mirrors, and the owner's own if this broker is the owner.
pub trait Copies: Send + Sync {
    /// Asks a member to seal its copy for a recovery of this epoch.
    fn seal(
        &self,
        member: Member,
        of: CopyOf,
        epoch: u64,
    ) -> impl Future<Output = Result<SealedTail, CopyError>> + Send;

    /// Reads the records of a sealed copy, in order. Offloaded ones may be missing. Fails if the copy no longer reaches `end`.
    fn records(
        &self,
        member: Member,
        of: CopyOf,
        end: Lsn,
    ) -> impl Future<Output = Result<Vec<(Lsn, Record)>, CopyError>> + Send;

    /// Reports to a member that its sealed copy lacks records which it had synced, so that it marks its disk as suspect.
    fn report_short(&self, member: Member, of: CopyOf, epoch: u64) -> impl Future<Output = ()> + Send;
}

/// Why a copy gave no usable response. The text is for the operator.
#[derive(Debug, Clone, thiserror::Error)]
pub enum CopyError {
    /// The copy may respond later. Implementations must apply a timeout.
    #[error("no response: {0}")]
    Unreachable(String),
    /// The member has rejected the request, or its response is invalid.
    #[error("its copy cannot be used for recovery: {0}")]
    Abstains(String),
}

/// Performs takeovers.
pub struct Recoverer<C> {
    /// Access to the copies.
    pub copies: C,
    /// The metadata, with this broker registered.
    pub metadata: MetadataClient,
    /// The object store.
    pub stores: StoreSet,
    /// The spool, if there is one.
    pub spool: Option<Spool>,
    /// Wall time.
    pub clock: Clock,
    /// This broker.
    pub node: NodeId,
    /// The epoch of this broker's registration.
    pub broker_epoch: BrokerEpoch,
    /// Extracts the batch metadata that the WAL does not store.
    pub describe: Describe,
    /// See [`StreamsConfig::takeover_partitions`](crate::StreamsConfig::takeover_partitions).
    pub partitions_per_entry: usize,
    /// The cluster's load, as the active controller last sent it.
    pub loads: watch::Receiver<LoadDigest>,
}

impl<C> fmt::Debug for Recoverer<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recoverer").field("node", &self.node).finish_non_exhaustive()
    }
}

/// Whether acknowledged records may be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// No loss is allowed, so too few copies are an error.
    Refused,
    /// The same, but the takeover has waited long enough for a [dispensable](aquifer_wal::Undecided::Unconfirmed) confirmation.
    RefusedAfterWait,
    /// An operator accepts the loss. Use the longest copy that responds.
    Accepted,
}

/// The result of a takeover.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TakeoverOutcome {
    /// Segments that were recovered.
    pub segments: Vec<SegmentId>,
    /// Number of recovered WAL records that were not offloaded.
    pub records: u64,
    /// Segments with a possible loss. Empty unless loss was accepted.
    pub given_up: Vec<DiscardedTail>,
}

/// The recovered data, before it is committed.
struct RecoveredData {
    ends: Vec<SegmentEnd>,
    tails: Tails,
    given_up: Vec<DiscardedTail>,
}

impl<C: Copies> Recoverer<C> {
    /// Recovers the WAL segments that dead processes of `owner` have left, and moves its partitions to live brokers. If `owner` is alive
    /// again, it keeps them. Safe to repeat, and to run on several brokers.
    ///
    /// # Errors
    /// [`TakeOverError::Blocked`] until more copies answer.
    pub async fn take_over(&self, owner: NodeId, loss: Loss) -> Result<TakeoverOutcome, TakeOverError> {
        let image = self.metadata.image();
        let RecoveredData { ends, tails, given_up } = self.find(&image, owner, loss).await?;
        let segments: Vec<_> = ends.iter().map(|end| end.segment).collect();
        let mut command = self.entry(&image, owner, ends);
        if segments.is_empty() && command.leaders.is_empty() {
            return Ok(TakeoverOutcome::default());
        }
        let records = tails.values().map(|tail| tail.len() as u64).sum();
        let mut parts = parts::split(&image, &command, tails, self.partitions_per_entry)?;
        let last = parts.pop();
        for part in parts {
            let commit = CommitRecovered {
                node: self.node,
                broker_epoch: self.broker_epoch,
                owner,
                segments: command.segments.clone(),
                object: self.upload(&image, part).await?,
                now_ms: self.clock.wall_ms(),
            };
            let object = commit.object.object;
            self.propose(owner, commit.into(), Some(object)).await?;
        }
        if let Some(part) = last {
            command.objects.push(self.upload(&image, part).await?);
        }
        command.now_ms = self.clock.wall_ms();
        let first_assigned = command.leaders.len();
        let object = command.objects.first().map(|recovered| recovered.object);
        self.propose(owner, command.into(), object).await?;
        for lost in &given_up {
            if lost.is_only_unconfirmed() {
                warn!(%owner, segment = %lost.segment, "an operator continued a takeover with an unconfirmed WAL copy; no loss is known");
            } else {
                warn!(%owner, %lost, "accepted data loss: discarded records that no reachable WAL copy contains");
            }
        }
        let partitions = first_assigned + self.assign_remaining(owner).await;
        info!(%owner, ?segments, records, partitions, "completed the takeover of a broker's WAL segments");
        Ok(TakeoverOutcome { segments, records, given_up })
    }

    /// An entry without objects that ends `segments`, and assigns as many of the owner's partitions as one entry may.
    fn entry(&self, image: &Image, owner: NodeId, segments: Vec<SegmentEnd>) -> TakeOver {
        let mut leaders = leaders(image, owner, &self.loads.borrow());
        leaders.truncate(self.partitions_per_entry);
        let (node, broker_epoch, now_ms) = (self.node, self.broker_epoch, self.clock.wall_ms());
        TakeOver { node, broker_epoch, owner, segments, objects: Vec::new(), leaders, now_ms }
    }

    /// Assigns the partitions that the owner still leads after its segments have ended, and returns their number.
    ///
    /// A rejection does not fail the takeover, whose records are committed. Any broker takes over a fenced owner again for as long as
    /// that owner leads a partition.
    async fn assign_remaining(&self, owner: NodeId) -> usize {
        let mut assigned = 0;
        loop {
            let command = self.entry(&self.metadata.image(), owner, Vec::new());
            let count = command.leaders.len();
            if count == 0 {
                return assigned;
            }
            if let Err(error) = self.propose(owner, command.into(), None).await {
                info!(%owner, %error, "stopped assigning the remaining partitions of a failed broker");
                return assigned;
            }
            assigned += count;
        }
    }

    /// Finds the ends of the segments, and their records that are not offloaded.
    async fn find(&self, image: &Image, owner: NodeId, loss: Loss) -> Result<RecoveredData, TakeOverError> {
        let left = image.segments_left_by(owner);
        let tails = left.map(|segment| ends::find(&self.copies, image, segment, loss));
        let tails = futures::future::try_join_all(tails).await?;
        let (mut ends, mut segments, mut given_up) = (Vec::new(), Vec::new(), Vec::new());
        for tail in tails {
            segments.push((tail.end.segment, tail.records));
            ends.push(tail.end);
            given_up.extend(tail.given_up);
        }
        if owner == self.node {
            segments.extend(self.unmirrored(image).await);
            segments.sort_by_key(|(id, _)| *id);
        }
        let gaps = match loss {
            Loss::Refused | Loss::RefusedAfterWait => Gaps::Refused,
            Loss::Accepted => Gaps::GivenUp,
        };
        let records = segments.into_iter().flat_map(|(_, records)| records);
        let tails = recovery::split(image, records, gaps, self.describe)
            .map_err(|error| TakeOverError::Contradiction { owner, reason: error.to_string() })?;
        Ok(RecoveredData { ends, tails, given_up })
    }

    /// The records of unmirrored segments, which exist only on this node's disk. Their streams may continue
    /// in mirrored segments.
    async fn unmirrored(&self, image: &Image) -> Vec<(SegmentId, Vec<(Lsn, Record)>)> {
        let mut segments = Vec::new();
        for segment in image.segments_of(self.node).filter(|segment| segment.members.is_empty()) {
            let (own, copy) = ends::own_copy(segment);
            // The current segment has no copy yet, and neither does a segment on a wiped disk. Missing
            // records are detected later as a gap.
            if let Ok(records) = self.copies.records(own, copy, Lsn(0)).await {
                segments.push((segment.id, records));
            }
        }
        segments
    }

    /// Spools or uploads the recovered batches of these streams as one object.
    async fn upload(&self, image: &Image, tails: Tails) -> Result<RecoveredObject, TakeOverError> {
        let cluster = image.cluster_id().expect("segments are left in a cluster that was formed");
        let check = || StoreCheck::new(&self.stores, &self.metadata, self.node, self.broker_epoch);
        let spool = self.spool.as_ref().filter(|spool| spool.is_on());
        if spool.is_none() {
            check().check_once().await?;
        }
        let object = self.prepare(if spool.is_some() { PARKED_LIMIT_MS } else { PREPARED_LIMIT_MS }).await?;
        // After the id was assigned: a switch of the store expires all earlier ids.
        let check = check();
        let origin = Origin {
            object: object.get(),
            cluster: *cluster.get().as_bytes(),
            node: u64::from(self.node.get()),
            broker_epoch: self.broker_epoch.get(),
            created_ms: self.clock.wall_ms(),
        };
        let replayed = tails.keys().map(|stream| (stream.get(), 0)).collect();
        let batches = tails.into_iter().flat_map(|(stream, tail)| {
            tail.into_iter().map(move |(_, batch)| (StreamKind::Data, stream.get(), batch))
        });
        let excerpted = spool.map(|_| state::internal_streams(image));
        let draft = Draft {
            target: Target {
                store: check.store,
                spool,
                origin,
                excerpted,
                metadata: &self.metadata,
                level: image.level(),
            },
            batches: batches.collect(),
            replayed,
            quota: Quota::Reserve,
            is_final: false,
            encoders: Pool::none(),
        };
        let put_checked = Box::pin(async {
            let written = draft.put().await?;
            check.check_written(&object_key(object)).await?;
            Ok::<_, TakeOverError>(written)
        });
        let written = match draft.park().await {
            Ok(written) => written,
            Err(_) if spool.is_none() => put_checked.await?,
            Err(_) => {
                let put = async {
                    check.check_once().await?;
                    put_checked.await
                };
                tokio::select! {
                    biased;
                    written = put => written?,
                    written = draft.park_until_done() => written,
                }
            }
        };
        Ok(RecoveredObject {
            object,
            size_bytes: written.object_bytes,
            ranges: commit_ranges(&written.ranges),
        })
    }

    async fn prepare(&self, time_limit_ms: i64) -> Result<ObjectId, TakeOverError> {
        let command = PrepareObjects {
            node: self.node,
            broker_epoch: self.broker_epoch,
            count: 1,
            now_ms: self.clock.wall_ms(),
            time_limit_ms,
        };
        match self.metadata.propose(command).await? {
            Outcome::ObjectsPrepared { first, .. } => Ok(first),
            other => unreachable!("PrepareObjects is answered by ObjectsPrepared, not {other:?}"),
        }
    }

    /// Repeats a proposal until its outcome is known; a repeated entry gets the same result as the first. If
    /// the entry is rejected, its `object` is abandoned, because the next attempt writes a new one.
    async fn propose(
        &self,
        owner: NodeId,
        command: Command,
        object: Option<ObjectId>,
    ) -> Result<(), TakeOverError> {
        let what = format!("the takeover of broker {owner}");
        let outcome = self.metadata.propose_until_known(command, &what).await;
        if let (Err(_), Some(object), Some(spool)) = (&outcome, object, &self.spool) {
            spool.abandon(object, self.clock.wall_ms()).await;
        }
        match outcome {
            Ok(_) => Ok(()),
            Err(Rejection::TakeOverConflict { reason, .. }) => {
                Err(TakeOverError::Overtaken { owner, reason })
            }
            Err(Rejection::NotContinuous { stream, .. }) => {
                let reason = format!("another broker has committed the recovered records of stream {stream}");
                Err(TakeOverError::Overtaken { owner, reason })
            }
            Err(rejection) => Err(ProposeError::from(rejection).into()),
        }
    }
}

/// The next leaders of the owner's partitions. There are none if the owner is alive again, or if a segment
/// exists only on its disk.
fn leaders(image: &Image, owner: NodeId, loads: &LoadDigest) -> Vec<(TopicId, i32, NodeId)> {
    let live = image.broker(owner).is_some_and(|owner| owner.fenced.is_none());
    let only_there = image.segments_of(owner).any(|segment| segment.members.is_empty());
    if live || only_there { Vec::new() } else { aquifer_controller::successors(image, owner, loads) }
}
