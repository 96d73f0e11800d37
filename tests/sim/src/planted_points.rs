//! Planted bugs for restore points: proposals that are rewritten on their way to the quorum's leader, and a sweeper.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Boundary, Command, PointStep, Stage, TakePoint};
use aquifer_quorum::{CallError, Network, Peer, Proposal, Request, Response};
use aquifer_tier::object_key;
use aquifer_types::LogIndex;
use futures::future::BoxFuture;
use tokio::time::sleep;

use crate::host::REMOVAL_DELAY_MS;
use crate::planted::Planted;
use crate::world::World;

/// How long a broker with a late boundary delays its report: long enough for another upload.
const REPORT_DELAY: Duration = Duration::from_secs(2);
const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// Wraps a controller's network if the planted bug moves boundaries. The leader forwards no proposals, so its boundary stays correct.
pub(crate) fn move_boundaries(network: Arc<dyn Network>, planted: Option<Planted>) -> Arc<dyn Network> {
    match planted {
        Some(Planted::LateBoundary) => {
            Arc::new(MovedBoundaries { network, commits: LogIndex(u64::MAX), delay: REPORT_DELAY })
        }
        Some(Planted::EarlyBoundary) => {
            Arc::new(MovedBoundaries { network, commits: LogIndex(0), delay: Duration::ZERO })
        }
        _ => network,
    }
}

struct MovedBoundaries {
    network: Arc<dyn Network>,
    /// Replaces [`Boundary::commits`].
    commits: LogIndex,
    delay: Duration,
}

impl MovedBoundaries {
    fn rewrite(&self, request: &Request) -> Option<Request> {
        let Request::Propose(proposal) = request else { return None };
        let Command::TakePoint(take) = &**proposal.command() else { return None };
        let PointStep::Reached(id, Stage::Uploaded(boundary)) = take.step else { return None };
        let step = PointStep::Reached(id, Stage::Uploaded(Boundary { commits: self.commits, ..boundary }));
        let take = TakePoint { node: take.node, broker_epoch: take.broker_epoch, step };
        Some(Request::Propose(Proposal::new(Arc::new(take.into()))))
    }
}

impl Network for MovedBoundaries {
    fn call<'a>(
        &'a self,
        peer: &'a Peer,
        request: Request,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Response, CallError>> {
        let Some(rewritten) = self.rewrite(&request) else { return self.network.call(peer, request, limit) };
        Box::pin(async move {
            sleep(self.delay).await;
            self.network.call(peer, rewritten, limit).await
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
