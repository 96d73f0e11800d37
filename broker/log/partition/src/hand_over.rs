//! Giving partitions away when the metadata asks for it.
//!
//! ```text
//!   asked ─> flush, still serving, until that is quick ─> hold appends ─> flush the rest ─> propose HandOver
//!                                                             ^                                 │
//!                                                             └── resume: withdrawn, or too slow ┘
//! ```
//!
//! Everything that is asked for at once goes in one round. No data is moved: what is flushed is what the WAL holds of
//! the partition, however large its history in the store is.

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

/// How long appends may be held for the rest of a flush. Beyond, serving goes on and the move is tried again.
const HOLD_LIMIT: Duration = Duration::from_secs(5);
/// Appends are held once a flush took no longer than this: what comes during a flush is what the next one takes, with producers
/// waiting for it.
const QUICK_FLUSH: Duration = Duration::from_millis(300);
/// For how long a quick flush is waited for, over all rounds until nothing is asked for any more; after that producers wait for a
/// slow one. A stop has a minute for all its partitions.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause after a round that did not succeed.
const PAUSE: Duration = Duration::from_millis(500);
/// What it doubles up to while rounds are given up, so that a slow store does not make appends wait most of the time.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
/// Pause while something that is asked for is not open yet.
const OPENING_PAUSE: Duration = Duration::from_millis(50);

type Key = (TopicId, i32);
type PendingHandovers = HashMap<Key, PendingHandover>;

/// An open partition whose handover has been requested.
struct PendingHandover {
    partition: Arc<Partition>,
    /// The entry that asked.
    asked_at: LogIndex,
    /// Under which it is given away, or held no longer.
    leader_epoch: i32,
    /// A proposal to give it away may still take effect: appends stay held until the image says that this move is over.
    unsettled: bool,
}

/// Partitions that go in one round: their next leaders open so many within the time that producers wait anyway.
const ROUND: usize = 500;

/// The step that follows a round of handovers.
enum NextStep {
    /// Nothing is asked: the image has to change.
    Change,
    /// Another round after so long.
    Round(Duration),
    /// Another one, later each time.
    Retry,
}

/// Starts the task. It ends with the group, or when the last handle of the registry is gone.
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
    /// Hands over what is asked for now.
    async fn round(&self, held: &mut PendingHandovers, patience: &mut Duration) -> NextStep {
        self.ask_anew(held).await;
        let asked = self.asked();
        let over = held.iter().filter(|&(key, holding)| asked.get(key) != Some(&holding.asked_at));
        let over: Vec<Key> = over.map(|(key, _)| *key).collect();
        self.let_go(held, &over);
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
            // The bulk goes while appends go on.
            let Ok(took) = self.flush_until_quick(patience).await else {
                // The uploader has stopped, and the node with it.
                return NextStep::Retry;
            };
            // What is asked for may have changed meanwhile.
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
        // From here on nobody may give up before the answer is there: the partitions may be given away by then.
        match rest {
            Ok(()) => self.propose(held).await,
            Err(reason) => self.give_up(held, &reason),
        }
    }

    /// Asks once more for moves whose next leader has died while it is not known whether it leads by now. Then what was proposed has no
    /// effect any more, and the partitions need not be held until that broker is back.
    async fn ask_anew(&self, held: &PendingHandovers) {
        let image = self.metadata.image();
        let mut moves = Vec::new();
        for (&(topic, index), holding) in held.iter().filter(|(_, holding)| holding.unsettled) {
            let moving = image.partition(topic, index).and_then(|partition| partition.moving);
            let Some(moving) = moving.filter(|moving| moving.asked_at == holding.asked_at) else { continue };
            if image.broker(moving.to).is_some_and(|next| !next.is_live()) {
                // To stay ends a move, and does not cancel the reassignment that it may be for.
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

    /// What the image asks for now, as far as who shall lead next is alive.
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

    /// Gives the held partitions away.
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
                self.let_go(held, &kept);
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

    /// Holds partitions no longer: what this process leads on under the same epoch takes appends again, all else never.
    /// Those of which a hand-over may still take effect stay held.
    fn let_go(&self, held: &mut PendingHandovers, keys: &[Key]) {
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

    /// Serves on, and tries again later.
    fn give_up(&self, held: &mut PendingHandovers, reason: &str) -> NextStep {
        warn!(
            reason,
            partitions = held.len(),
            "could not hand over partitions yet; this broker continues to serve them"
        );
        let all: Vec<Key> = held.keys().copied().collect();
        self.let_go(held, &all);
        // What may still be given away is held: it must not wait long for its answer.
        if held.is_empty() { NextStep::Retry } else { NextStep::Round(PAUSE) }
    }
}
