//! A broker's part in a [restore point](aquifer_image::OpenPoint).
//!
//! The broker pauses its coordinators, waits until all brokers have done so, cuts all its streams for an upload, and continues. No commit
//! decision, marker completion or group offset can therefore be in the point without the records that precede it.
//!
//! Other brokers may continue before this one has cut. The consequences of their coordinators' later writes must stay out of the point,
//! so transaction markers, the first batches of transactions and DeleteRecords wait during the pause too. Other batches do not wait.
//!
//! Timers decide only the order in which the brokers pause, and when a point is abandoned.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Boundary, Image, Level, OpenPoint, PointStep, Stage, TakePoint};
use aquifer_tier::Context;
use aquifer_types::LogIndex;
use tokio::sync::{RwLockReadGuard, oneshot};
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::signals::{CutRequest, Signals};
use crate::{Stream, Streams};

/// The longest pause of a broker that follows the metadata log promptly. If it does not suffice, the point is abandoned.
const HOLD_LIMIT: Duration = Duration::from_secs(1);
/// After this many attempts without a new point, the pause may be longer, or an overloaded cluster would never get one. These
/// attempts take longer than the default session of a broker that does not respond at all.
const BRIEF_ATTEMPTS: u64 = 6;
const EXTENDED_HOLD_LIMIT: Duration = Duration::from_secs(5);
/// A slow broker learns late that it may continue, so its limit is longer by this many times the duration of its first report.
const HOLD_ROUND_TRIPS: u32 = 4;
/// No pause is longer. A coordinator waits 10 s for its markers.
const LONGEST_HOLD: Duration = Duration::from_secs(8);
/// A broker that responds this much later than another one pauses before it.
const SLOWER_BY: Duration = Duration::from_millis(100);
/// Smaller clusters use only a part of the time over which uploads are spread.
const SPREAD_BROKERS: usize = 50;

impl Stream {
    /// Waits while a restore point is being cut, and delays the next one until the guard is dropped. A coordinator holds the guard
    /// during each append.
    pub async fn coordinator_permit(&self) -> RwLockReadGuard<'_, ()> {
        self.0.shared.signals.coordinator_gate.read().await
    }
}

impl Streams {
    /// Waits until this broker has cut its streams, if it is paused for a restore point.
    pub async fn wait_for_cut(&self) {
        drop(self.0.signals.coordinator_gate.read().await);
    }
}

/// The handles of the task that takes part in restore points.
pub(crate) struct Participant {
    pub(crate) context: Arc<Context>,
    pub(crate) signals: Arc<Signals>,
}

/// Takes part in each restore point until the streams stop.
pub(crate) async fn run(participant: Participant) -> Result<(), Infallible> {
    let taking_part = async {
        let (mut changes, mut last) = (participant.context.metadata.changes(), LogIndex(0));
        let (mut published, mut attempts) = (None, 0);
        loop {
            let asked = |image: &Image| {
                let open = image.open_point().filter(|open| open.point.id > last)?;
                let is_asked = open.brokers.get(&participant.context.node)
                    == Some(&(participant.context.broker_epoch, Stage::Asked));
                is_asked.then_some(open.point.id)
            };
            let found = changes.wait_for(|image| asked(image).is_some()).await.ok().and_then(|it| asked(&it));
            let Some(id) = found else { return std::future::pending().await };
            last = id;
            let newest = participant.context.metadata.image().restore_point();
            attempts = if newest == published { attempts + 1 } else { 1 };
            published = newest;
            let limit = if attempts <= BRIEF_ATTEMPTS { HOLD_LIMIT } else { EXTENDED_HOLD_LIMIT };
            let is_replaced = |image: &Arc<Image>| image.open_point().is_none_or(|open| open.point.id != id);
            let replaced = async { drop(changes.wait_for(is_replaced).await) };
            let result = tokio::select! {
                biased;
                () = replaced => Ok(()),
                result = take_part(&participant, id, limit) => result,
            };
            if let Err(reason) = result {
                debug!(point = %id, reason, "abandoning a restore point");
                // The writer gives up by itself if this fails.
                let _ = propose(&participant, PointStep::Abandon(id)).await;
            }
        }
    };
    participant.context.stop.run_until_cancelled(taking_part).await;
    Ok(())
}

async fn take_part(participant: &Participant, id: LogIndex, mut limit: Duration) -> Result<(), String> {
    // Earlier releases do not delay markers, so no coordinator may continue until all brokers have cut.
    let continues_alone = participant.context.metadata.image().level() >= Level::THROUGHPUT;
    if continues_alone {
        let began = Instant::now();
        propose(participant, PointStep::Reached(id, Stage::Ready)).await?;
        limit = LONGEST_HOLD.min(limit + HOLD_ROUND_TRIPS * began.elapsed());
        wait_for_slower_brokers(participant, id).await?;
    }
    let (committed, commit) = oneshot::channel();
    let holding = async {
        let _paused = participant.signals.coordinator_gate.write().await;
        let brokers = reach_together(participant, id, Stage::Held).await?.brokers;
        let rank = brokers.range(..participant.context.node).count();
        let phase_percent = (100 * rank / brokers.len().max(SPREAD_BROKERS)) as u32;
        let (cut, was_cut) = oneshot::channel();
        *participant.signals.cut_request.lock() = Some(CutRequest { cut, committed, phase_percent });
        participant.signals.wake.notify_one();
        was_cut.await.map_err(|_| "a partition with records in the WAL is not open")?;
        let trims = participant.context.metadata.image().applied();
        if !continues_alone {
            reach_together(participant, id, Stage::Cut).await?;
        }
        Ok::<_, String>(trims)
    };
    let late = |_| format!("not all brokers responded within {limit:?}");
    let trims = timeout(limit, holding).await.map_err(late)??;
    let commits = commit.await.map_err(|_| "the upload was cancelled")?;
    propose(participant, PointStep::Reached(id, Stage::Uploaded(Boundary { trims, commits }))).await
}

/// Waits until the slower brokers have paused. Their first reports follow this broker's in the log, so no two wait for each other.
async fn wait_for_slower_brokers(participant: &Participant, id: LogIndex) -> Result<(), String> {
    let _ = timeout(SLOWER_BY, until(participant, id, |open| open.has_reached(Stage::Ready))).await;
    let mut slower = until(participant, id, |_| true).await?.brokers;
    slower.retain(|_, (_, stage)| *stage == Stage::Asked);
    until(participant, id, |open| slower.keys().all(|node| open.brokers[node].1 >= Stage::Held))
        .await
        .map(drop)
}

/// Reports a stage, and waits until all brokers have reached it.
async fn reach_together(participant: &Participant, id: LogIndex, stage: Stage) -> Result<OpenPoint, String> {
    propose(participant, PointStep::Reached(id, stage)).await?;
    until(participant, id, |open| open.has_reached(stage)).await
}

/// Returns the point `id` as soon as it meets a condition.
async fn until(
    participant: &Participant,
    id: LogIndex,
    condition: impl Fn(&OpenPoint) -> bool,
) -> Result<OpenPoint, String> {
    let mut changes = participant.context.metadata.changes();
    let is_met =
        |image: &Arc<Image>| image.open_point().is_some_and(|open| open.point.id == id && condition(open));
    let open = changes.wait_for(is_met).await.ok().and_then(|image| image.open_point().cloned());
    open.ok_or_else(|| "metadata replication has stopped".to_owned())
}

async fn propose(participant: &Participant, step: PointStep) -> Result<(), String> {
    let command =
        TakePoint { node: participant.context.node, broker_epoch: participant.context.broker_epoch, step };
    participant.context.metadata.propose(command).await.map(drop).map_err(|error| error.to_string())
}
