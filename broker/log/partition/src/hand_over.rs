//! Handovers of partitions to the brokers that the metadata names as their next leaders.
//!
//! ```text
//!   asked ─> flush, still serving, until that is quick ─> hold appends ─> flush the rest ─> propose HandOver
//!                                                             ^                                 │
//!                                                             └── resume: withdrawn, or too slow ┘
//! ```
//!
//! Concurrent handovers are batched into rounds. No stored data moves: only the partition's records in the
//! WAL are flushed, however large its history is.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_client::Effect;
use aquifer_image::{HandOver, HandedOver, Image, Leaving, MovePartition, MovePartitions, Outcome};
use aquifer_runtime::{Backoff, OnEnd};
use aquifer_stream::{ShutdownError, Stream};
use aquifer_types::{LogIndex, NodeId, TopicId};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::partition::{Partition, stream_offset};
use crate::partitions::Inner;

/// How long appends may be held during the final flush. After this time, appends resume and the move is
/// retried later.
const HOLD_LIMIT: Duration = Duration::from_secs(5);
/// Appends are held only after a flush has finished within this time. Records that arrive during one flush
/// make up the next flush, for which producers must wait.
const QUICK_FLUSH: Duration = Duration::from_millis(300);
/// The total time to wait for a quick flush, across all rounds until no handover is pending. After that,
/// producers wait for a slow flush, because a shutdown has only a minute for all partitions.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause after a round that did not succeed.
const PAUSE: Duration = Duration::from_millis(500);
/// The limit of the pause, which doubles after each abandoned round so that a slow store does not block
/// appends most of the time.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// The pause while a partition that must be handed over is not open yet.
const OPENING_PAUSE: Duration = Duration::from_millis(50);

type Key = (TopicId, i32);
type PendingHandovers = HashMap<Key, PendingHandover>;

/// An open partition whose handover has been requested.
struct PendingHandover {
    partition: Arc<Partition>,
    /// The metadata entry that requested the move.
    asked_at: LogIndex,
    /// The leader epoch in which the partition is handed over or resumes appends.
    leader_epoch: i32,
    /// Whether a handover proposal may still take effect. If so, appends stay held until the image shows that
    /// the move has ended.
    unsettled: bool,
}

/// The maximum number of partitions in a round. The next leaders can open this many within the time that
/// producers wait anyway.
const ROUND: usize = 500;

/// The step that follows a round of handovers.
enum NextStep {
    /// No handover is pending. Wait for the image to change.
    Change,
    /// Run another round after this delay.
    Round(Duration),
    /// Run another round after an increasing backoff.
    Retry,
}

/// Starts the handover task. It exits when the task group stops, or when the last handle of the registry is
/// dropped.
pub(crate) fn start(inner: &Arc<Inner>) {
    let weak = Arc::downgrade(inner);
    let stopping = inner.tasks.stopping().clone();
    inner.tasks.spawn("hand-over", OnEnd::StopGroup, async move {
        stopping.run_until_cancelled(run(weak)).await;
        Ok::<_, Infallible>(())
    });
}

async fn run(weak: Weak<Inner>) {
    let Some(mut changes) = weak.upgrade().map(|inner| inner.metadata.changes()) else { return };
    let mut held = PendingHandovers::new();
    let (mut backoff, mut patience) = (Backoff::new(PAUSE, LONGEST_PAUSE), PATIENCE);
    loop {
        let Some(inner) = weak.upgrade() else { return };
        let seen = changes.borrow_and_update().changed();
        let node = inner.config.node;
        let was_leaving = leaving(&inner.metadata.image(), node);
        let next = inner.round(&mut held, &mut patience).await;
        drop(inner);
        match next {
            NextStep::Round(pause) => {
                backoff.reset();
                sleep(pause).await;
            }
            NextStep::Retry => {
                // A shutdown cannot wait for the end of a pause that earlier moves have made long.
                let has_changed = changes.wait_for(|image| leaving(image, node) != was_leaving);
                match timeout(backoff.next_delay(), has_changed).await {
                    Ok(Ok(_)) => backoff.reset(),
                    Ok(Err(_)) => return,
                    Err(_) => {}
                }
            }
            NextStep::Change => {
                backoff.reset();
                patience = PATIENCE;
                let other = |image: &Arc<Image>| {
                    (image.changed().topics, image.changed().brokers) != (seen.topics, seen.brokers)
                };
                if changes.wait_for(other).await.is_err() {
                    return;
                }
            }
        }
    }
}

/// Whether the broker is being drained, decommissioned or shut down.
fn leaving(image: &Image, node: NodeId) -> Option<Leaving> {
    image.broker(node)?.leaving
}

impl Inner {
    /// Runs one round of the pending handovers.
    async fn round(&self, held: &mut PendingHandovers, patience: &mut Duration) -> NextStep {
        self.reissue_moves(held).await;
        let asked = self.asked();
        let over = held.iter().filter(|&(key, holding)| asked.get(key) != Some(&holding.asked_at));
        let over: Vec<Key> = over.map(|(key, _)| *key).collect();
        self.release_partitions(held, &over);
        if asked.is_empty() {
            return if held.is_empty() { NextStep::Change } else { NextStep::Round(PAUSE) };
        }
        if held.is_empty() {
            let requested: Vec<_> = asked.keys().filter_map(|key| self.opened(*key)).collect();
            if requested.is_empty() {
                return NextStep::Round(OPENING_PAUSE);
            }
            // With their checkpoints in this flush, partitions that receive no more records need no upload while they are held.
            requested.into_iter().for_each(|partition| partition.stream().want_checkpoint(u64::MAX));
            // Upload most of the data while appends continue.
            let Ok(took) = self.flush_until_quick(patience).await else {
                // The uploader has stopped, and the node with it.
                return NextStep::Retry;
            };
            // The requested moves may have changed during the flush.
            let open = self.asked().into_iter().filter_map(|(key, at)| Some((key, at, self.opened(key)?)));
            let mut open: Vec<_> = open.collect();
            if open.is_empty() {
                return NextStep::Round(Duration::ZERO);
            }
            // The final upload would probably be as slow, and producers would wait in vain. A leaving broker has to try anyway.
            if took > HOLD_LIMIT && leaving(&self.metadata.image(), self.config.node).is_none() {
                let partitions = open.len();
                open.retain(|(_, _, partition)| partition.stream().is_ready_for_handover());
                if open.is_empty() {
                    warn!(
                        reason = format!("an upload to the object store took longer than {HOLD_LIMIT:?}"),
                        partitions, "could not hand over partitions yet; this broker continues to serve them"
                    );
                    return NextStep::Retry;
                }
            }
            open.truncate(ROUND);
            if let Some(listener) = self.handover_listener.get().and_then(Weak::upgrade) {
                listener.prepare(&open.iter().map(|(key, ..)| *key).collect::<Vec<_>>()).await;
            }
            self.barrier.pass().await;
            self.holding.store(true, Ordering::Relaxed);
            for (key, asked_at, partition) in open {
                partition.hold();
                let leader_epoch = partition.leader_epoch();
                held.insert(key, PendingHandover { partition, asked_at, leader_epoch, unsettled: false });
            }
        }
        let rest = match timeout(HOLD_LIMIT, self.flush_rest(held)).await {
            Ok(rest) => rest,
            Err(_) => Err(format!(
                "the remaining records were not uploaded to the object store within {HOLD_LIMIT:?}"
            )),
        };
        // From here on, the round must wait for the proposal's result, because the partitions may already
        // have been handed over.
        match rest {
            Ok(()) => self.propose(held).await,
            Err(reason) => self.give_up(held, &reason),
        }
    }

    /// Requests a move again if its target broker has died while the outcome of the handover is unknown. The
    /// new request invalidates the earlier proposal, so the partition need not be held until that broker
    /// returns.
    async fn reissue_moves(&self, held: &PendingHandovers) {
        let image = self.metadata.image();
        let mut moves = Vec::new();
        for (&(topic, index), holding) in held.iter().filter(|(_, holding)| holding.unsettled) {
            let moving = image.partition(topic, index).and_then(|partition| partition.moving);
            let Some(moving) = moving.filter(|moving| moving.asked_at == holding.asked_at) else { continue };
            if image.broker(moving.to).is_some_and(|next| !next.is_live()) {
                // A move to the current leader ends the pending move without cancelling a reassignment that
                // it may belong to.
                let asked = |to| MovePartition { topic, index, to: Some(to), replicas: None };
                moves.extend([asked(self.config.node), asked(moving.to)]);
            }
        }
        if !moves.is_empty()
            && let Err(error) = self.metadata.propose(MovePartitions { moves }).await
        {
            warn!(%error, "could not reissue the handover of partitions whose new leader has failed; retrying");
        }
    }

    /// Returns the moves that the current image requests and whose target broker is alive.
    fn asked(&self) -> HashMap<Key, LogIndex> {
        let image = self.metadata.image();
        let asked = |(key, _): (Key, _)| {
            let moving =
                image.partition(key.0, key.1).filter(|it| it.leader == Some(self.config.node))?.moving?;
            image.broker(moving.to)?.is_live().then_some((key, moving.asked_at))
        };
        image.moving().filter_map(asked).collect()
    }

    /// Flushes once, and again as long as that gets quicker and there is `patience` left. Returns the duration of the last flush.
    async fn flush_until_quick(&self, patience: &mut Duration) -> Result<Duration, ShutdownError> {
        let mut before = Duration::MAX;
        loop {
            let began = Instant::now();
            self.streams.flush().await?;
            let took = began.elapsed();
            *patience = patience.saturating_sub(took);
            if took <= QUICK_FLUSH || took >= before || patience.is_zero() {
                return Ok(took);
            }
            before = took;
        }
    }

    /// Uploads the remaining records of the held partitions, and their checkpoints, so that the next leaders replay nothing.
    async fn flush_rest(&self, held: &PendingHandovers) -> Result<(), String> {
        let streams = || held.values().map(|holding| holding.partition.stream());
        if !streams().all(Stream::is_ready_for_handover) {
            streams().for_each(|stream| stream.want_checkpoint(u64::MAX));
            self.streams.flush().await.map_err(|error| error.to_string())?;
        }
        // No upload of these partitions may outlive the handover, because they may return to this broker before its commit.
        let uploading = streams().filter(|stream| stream.suspend_renewals()).count();
        if uploading > 0 {
            self.streams.flush().await.map_err(|error| error.to_string())?;
        }
        for PendingHandover { partition, .. } in held.values() {
            partition.settled().await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Proposes the handover of the held partitions.
    async fn propose(&self, held: &mut PendingHandovers) -> NextStep {
        let partitions = held.iter().map(|(&(topic, index), holding)| HandedOver {
            topic,
            index,
            asked_at: holding.asked_at,
            end: stream_offset(holding.partition.log_end_offset()),
        });
        let (node, broker_epoch) = self.streams.registration();
        let command = HandOver { node, broker_epoch, partitions: partitions.collect() };
        match self.metadata.propose(command).await {
            Ok(Outcome::HandedOver { kept }) => {
                info!(partitions = held.len() - kept.len(), "handed over partitions to their new leaders");
                self.release_partitions(held, &kept);
                NextStep::Round(if kept.is_empty() { Duration::ZERO } else { PAUSE })
            }
            Ok(other) => unreachable!("HandOver is answered by HandedOver, not {other:?}"),
            Err(error) if error.effect() == Effect::None => self.give_up(held, &error.to_string()),
            Err(error) => {
                warn!(%error, "the outcome of a partition handover is unknown; proposing it again");
                held.values_mut().for_each(|holding| holding.unsettled = true);
                NextStep::Round(PAUSE)
            }
        }
    }

    /// Releases held partitions. A partition accepts appends again only if this process still leads it in the
    /// same epoch. A partition whose handover may still take effect stays held.
    fn release_partitions(&self, held: &mut PendingHandovers, keys: &[Key]) {
        let image = self.metadata.image();
        for key in keys {
            let now = image.partition(key.0, key.1);
            let leads = |holding: &PendingHandover| {
                now.is_some_and(|now| {
                    (now.leader, now.leader_epoch.get()) == (Some(self.config.node), holding.leader_epoch)
                })
            };
            let asked_still = |holding: &PendingHandover| {
                now.and_then(|now| now.moving).is_some_and(|moving| moving.asked_at == holding.asked_at)
            };
            let over =
                |holding: &PendingHandover| !(holding.unsettled && leads(holding) && asked_still(holding));
            if !held.get(key).is_some_and(over) {
                continue;
            }
            match held.remove(key) {
                Some(holding) if leads(&holding) => holding.partition.resume(),
                Some(holding) => holding.partition.close(),
                None => {}
            }
        }
        self.holding.store(!held.is_empty(), Ordering::Relaxed);
    }

    /// Abandons the round, resumes appends, and schedules a retry.
    fn give_up(&self, held: &mut PendingHandovers, reason: &str) -> NextStep {
        warn!(
            reason,
            partitions = held.len(),
            "could not hand over partitions yet; this broker continues to serve them"
        );
        let all: Vec<Key> = held.keys().copied().collect();
        self.release_partitions(held, &all);
        // Partitions with an unknown outcome are still held, so retry without a long backoff.
        if held.is_empty() { NextStep::Retry } else { NextStep::Round(PAUSE) }
    }
}
