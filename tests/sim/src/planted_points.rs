//! Planted bugs for restore points: proposals that are rewritten on their way to the quorum's leader, sweepers, and a
//! point that is rewritten in the journal.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{
    Boundary, Command, DeleteTopic, ObjectState, PointStep, Stage, TakePoint, encode_delta, encode_snapshot,
};
use aquifer_quorum::{CallError, Network, Peer, Proposal, Request, Response};
use aquifer_tier::{JOURNAL_FOLDER, object_key};
use aquifer_transactions::TRANSACTIONS_TOPIC;
use aquifer_types::LogIndex;
use futures::future::BoxFuture;
use tokio::time::sleep;

use crate::host::REMOVAL_DELAY_MS;
use crate::planted::Planted;
use crate::process::Process;
use crate::world::World;

/// How long a broker with a late boundary delays its report: long enough for another upload.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// How long after its false report a broker pauses: long enough for another transaction.
const PAUSE_DELAY: Duration = Duration::from_millis(500);
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// Wraps a controller's network if the planted bug falsifies reports. The leader forwards no proposals, so its reports stay correct.
pub(crate) fn rewrite_reports(network: Arc<dyn Network>, planted: Option<Planted>) -> Arc<dyn Network> {
    match planted.filter(|planted| planted.needs_restore()) {
        Some(planted) => Arc::new(FalseReports { network, planted }),
        None => network,
    }
}

struct FalseReports {
    network: Arc<dyn Network>,
    planted: Planted,
}

impl FalseReports {
    fn rewrite(&self, request: &Request) -> Option<Request> {
        let Request::Propose(proposal) = request else { return None };
        let Command::TakePoint(take) = &**proposal.command() else { return None };
        let PointStep::Reached(id, stage) = take.step else { return None };
        let stage = match (self.planted, stage) {
            (Planted::LateBoundary, Stage::Uploaded(it)) => {
                Stage::Uploaded(Boundary { commits: LogIndex(u64::MAX), ..it })
            }
            (Planted::EarlyBoundary, Stage::Uploaded(it)) => {
                Stage::Uploaded(Boundary { commits: LogIndex(0), ..it })
            }
            (Planted::EarlyBarrier, Stage::Ready) => Stage::Held,
            _ => return None,
        };
        let step = PointStep::Reached(id, stage);
        let take = TakePoint { node: take.node, broker_epoch: take.broker_epoch, step };
        Some(Request::Propose(Proposal::new(Arc::new(take.into()))))
    }
}

impl Network for FalseReports {
    fn call<'a>(
        &'a self,
        peer: &'a Peer,
        request: Request,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Response, CallError>> {
        let Some(rewritten) = self.rewrite(&request) else { return self.network.call(peer, request, limit) };
        Box::pin(async move {
            if self.planted == Planted::LateBoundary {
                sleep(REPORT_DELAY).await;
            }
            let response = self.network.call(peer, rewritten, limit).await;
            if self.planted == Planted::EarlyBarrier {
                sleep(PAUSE_DELAY).await;
            }
            response
        })
    }
}

/// Deletes released objects after the usual delay, as a sweeper would that knows no restore points.
pub(crate) async fn sweep_protected(world: Arc<World>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(image) = world.newest_image() else { continue };
        let due = image.marked_until(world.now_ms() - REMOVAL_DELAY_MS);
        due.filter(|id| image.is_protected(*id)).for_each(|id| world.store.remove(&object_key(id)));
    }
}

/// Deletes objects that were released long ago, as a sweeper would that knows no kept points.
pub(crate) async fn sweep_held(world: Arc<World>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(image) = world.newest_image() else { continue };
        let due_ms = world.now_ms() - 2 * REMOVAL_DELAY_MS;
        let is_due =
            |state: &ObjectState| matches!(state, ObjectState::Marked { at_ms, .. } if *at_ms < due_ms);
        let due = image.objects().filter(|(id, state)| is_due(state) && !image.is_protected(*id));
        due.for_each(|(id, _)| world.store.remove(&object_key(id)));
    }
}

/// With [`Planted::ForgottenCommits`], adds a delta that removes the transaction log from a point. A reader prefers the last name of a
/// point, and other points still build on the whole image.
pub(crate) async fn before_restore(world: &World, process: &Process, point: LogIndex) -> Option<()> {
    world.scenario.planted.filter(|planted| *planted == Planted::ForgottenCommits)?;
    let whole = process.recovery.load_kept_point(point).await.ok()?;
    let mut spoiled = whole.clone();
    let delete = DeleteTopic { id: whole.topic_by_name(TRANSACTIONS_TOPIC)?.id, now_ms: 0 };
    spoiled.apply(whole.applied().next(), &delete.into()).ok()?;
    let id = format!("{:020}", point.get());
    let objects = [
        ("full".to_owned(), encode_snapshot(&whole)),
        (format!("since-{id}"), encode_delta(&spoiled, &whole)),
    ];
    for (kind, encoded) in objects {
        let key = format!("{JOURNAL_FOLDER}/{id}.{kind}");
        if world.store.content(&key).is_none() {
            let unencrypted = [&b"AQJ\0"[..], &encoded].concat();
            process.body.store.put_new(&key, vec![unencrypted.into()]).await.ok()?;
        }
    }
    Some(())
}
