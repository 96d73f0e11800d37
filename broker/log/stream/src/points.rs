//! A broker's part in a [restore point](aquifer_image::OpenPoint).
//!
//! The broker pauses its coordinators, waits until all brokers have done so, and cuts all its streams for an upload. The coordinators
//! continue when all brokers have cut. No commit decision, marker completion or group offset can therefore be in the point without the
//! records that precede it. Producers are not paused.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Boundary, Image, PointStep, Stage, TakePoint};
use aquifer_tier::Context;
use aquifer_types::LogIndex;
use tokio::sync::{RwLockReadGuard, oneshot};
use tokio::time::timeout;
use tracing::debug;

use crate::Stream;
use crate::signals::{CutRequest, Signals};

/// The longest pause of the coordinators. If a broker is slower, the point is abandoned.
const HOLD_LIMIT: Duration = Duration::from_secs(1);
/// After this many attempts without a new point, the pause may be longer, or an overloaded cluster would never get one. These
/// attempts take longer than the default session of a broker that does not respond at all.
const BRIEF_ATTEMPTS: u64 = 6;
const EXTENDED_HOLD_LIMIT: Duration = Duration::from_secs(5);

impl Stream {
    /// Waits while a restore point is being cut, and delays the next one until the guard is dropped. A coordinator holds the guard
    /// during each append.
    pub async fn coordinator_permit(&self) -> RwLockReadGuard<'_, ()> {
        self.0.shared.signals.coordinator_gate.read().await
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

async fn take_part(participant: &Participant, id: LogIndex, limit: Duration) -> Result<(), String> {
    let (committed, commit) = oneshot::channel();
    let holding = async {
        let _paused = participant.signals.coordinator_gate.write().await;
        reach_together(participant, id, Stage::Held).await?;
        let (cut, was_cut) = oneshot::channel();
        *participant.signals.cut_request.lock() = Some(CutRequest { cut, committed });
        participant.signals.wake.notify_one();
        was_cut.await.map_err(|_| "a partition with records in the WAL is not open")?;
        let trims = participant.context.metadata.image().applied();
        reach_together(participant, id, Stage::Cut).await.map(|()| trims)
    };
    let late = |_| format!("not all brokers responded within {limit:?}");
    let trims = timeout(limit, holding).await.map_err(late)??;
    let commits = commit.await.map_err(|_| "the upload was cancelled")?;
    propose(participant, PointStep::Reached(id, Stage::Uploaded(Boundary { trims, commits }))).await
}

/// Reports a stage, and waits until all brokers have reached it.
async fn reach_together(participant: &Participant, id: LogIndex, stage: Stage) -> Result<(), String> {
    propose(participant, PointStep::Reached(id, stage)).await?;
    let mut changes = participant.context.metadata.changes();
    let is_reached = |image: &Arc<Image>| {
        image.open_point().is_some_and(|open| open.point.id == id && open.has_reached(stage))
    };
    changes.wait_for(is_reached).await.map(drop).map_err(|_| "metadata replication has stopped".to_owned())
}

async fn propose(participant: &Participant, step: PointStep) -> Result<(), String> {
    let command =
        TakePoint { node: participant.context.node, broker_epoch: participant.context.broker_epoch, step };
    participant.context.metadata.propose(command).await.map(drop).map_err(|error| error.to_string())
}
