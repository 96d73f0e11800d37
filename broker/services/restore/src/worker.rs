//! Runs the restores that this broker is responsible for. They take turns, one object at a time, which bounds the memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_image::{Image, Rejection, RestoreState, RestoreStep};
use aquifer_runtime::{Backoff, Pool};
use aquifer_tier::is_responsible;
use aquifer_types::LogIndex;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::Restorer;
use crate::copy::Copier;
use crate::error::{RestoreError, Result};

const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(15);

/// Runs until the metadata ends.
pub(crate) async fn run(restorer: &Restorer) {
    let (mut changes, turn) = (restorer.context().metadata.changes(), Arc::new(Mutex::new(())));
    let (mut started, mut running) = (BTreeSet::new(), FuturesUnordered::new());
    // The threads start with the first restore and outlive it, because they also run the reads that it shares with consumers.
    let mut threads = None;
    loop {
        let image = Arc::clone(&changes.borrow_and_update());
        for (id, _) in image.running_restores().filter(|(id, _)| is_ours(restorer, &image, *id)) {
            if started.insert(id) {
                let threads = threads.get_or_insert_with(start_threads).clone();
                running.push(Box::pin(work_while_ours(restorer, id, Arc::clone(&turn), threads)));
            }
        }
        drop(image);
        tokio::select! {
            biased;
            Some(finished) = running.next() => {
                // The last image still assigns the restore to this broker, so the loop would restart it without a pause.
                let Some(id) = finished else { return };
                started.remove(&id);
            }
            changed = changes.changed() => if changed.is_err() { return },
        }
    }
}

/// Without threads of its own, the copy still works, and only competes with the clients.
fn start_threads() -> Pool {
    Pool::background_unless_simulated("aquifer-restore").unwrap_or_else(|_| Pool::none())
}

fn is_ours(restorer: &Restorer, image: &Image, id: LogIndex) -> bool {
    image.running_restore(id).is_some() && is_responsible(image, restorer.context().node, id.get())
}

/// Returns `id` when the restore has ended, or has passed to another broker. Returns `None` when the metadata ends.
async fn work_while_ours(
    restorer: &Restorer,
    id: LogIndex,
    turn: Arc<Mutex<()>>,
    threads: Pool,
) -> Option<LogIndex> {
    let mut changes = restorer.context().metadata.changes();
    let ended = async { changes.wait_for(|image| !is_ours(restorer, image, id)).await.ok().map(|_| id) };
    tokio::select! {
        biased;
        ended = ended => ended,
        () = threads.run(Box::pin(work(restorer.clone(), id, turn, threads.clone())), || true) => Some(id),
    }
}

/// Returns when the restore has ended.
async fn work(restorer: Restorer, id: LogIndex, turn: Arc<Mutex<()>>, threads: Pool) {
    let (mut copier, mut backoff) = (None, Backoff::new(FIRST_PAUSE, LONGEST_PAUSE));
    while restorer.context().metadata.image().running_restore(id).is_some() {
        let own_turn = turn.lock().await;
        let result = step(&restorer, id, &mut copier, &threads).await;
        drop(own_turn);
        match result {
            Ok(()) => backoff.reset(),
            Err(error) => {
                report(&restorer, id, error).await;
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

async fn step(restorer: &Restorer, id: LogIndex, copier: &mut Option<Copier>, threads: &Pool) -> Result<()> {
    let Some(copier) = copier else {
        let Some(restore) = restorer.context().metadata.image().running_restore(id).cloned() else {
            return Ok(());
        };
        *copier = Some(Copier::open(restorer.clone(), id, restore, threads.clone()).await?);
        return Ok(());
    };
    copier.step().await
}

/// Records a failure in the metadata, where the commands of all brokers find it.
async fn report(restorer: &Restorer, id: LogIndex, error: RestoreError) {
    let reason = error.to_string();
    let state = restorer.context().metadata.image().running_restore(id).map(|restore| restore.state.clone());
    let is_known = state.is_none_or(|state| state == RestoreState::Stalled(reason.clone()));
    let step = match error {
        RestoreError::Refused(_) => {
            warn!(restore = %id, reason, "a restore of topics has failed");
            RestoreStep::Abort { restore: id, reason: Some(reason) }
        }
        // The previous broker has committed the same records, or an earlier attempt whose response was lost.
        RestoreError::Metadata(ProposeError::Rejected(Rejection::NotContinuous { .. })) => return,
        _ if is_known => return,
        _ => {
            warn!(restore = %id, reason, "a restore of topics makes no progress; retrying");
            RestoreStep::Stalled { restore: id, reason }
        }
    };
    if let Err(error) = restorer.propose(step).await {
        debug!(restore = %id, %error, "could not record the state of a restore");
    }
}
