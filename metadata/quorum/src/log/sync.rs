use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::backend::LogBackend;
use crate::raft::{LogId, TypeConfig};
use crate::witness::{Position, Witness};

/// Callbacks that may wait for a sync; raft waits when it is full, which is the back-pressure.
const QUEUE: usize = 1_024;

/// A waiter to notify when all earlier writes are durable.
pub(super) enum Waiter {
    Append(IOFlushed<TypeConfig>),
    Vote(oneshot::Sender<io::Result<()>>),
    /// Nothing waits for a purge, but its space is freed only when it is durable.
    Purge,
}

/// How far the log is written. Its readers never wait for the disk.
#[derive(Default)]
pub(super) struct Progress {
    /// The position, and the last entry present or purged.
    pub(super) written: Mutex<(Position, Option<LogId>)>,
    /// The last entry that Raft has passed to the state machine since the start, or 0.
    pub(super) committed: AtomicU64,
    pub(super) witness: OnceLock<Arc<dyn Witness>>,
}

pub(super) type SyncQueue = mpsc::Sender<Waiter>;

pub(super) fn queue() -> (SyncQueue, mpsc::Receiver<Waiter>) {
    mpsc::channel(QUEUE)
}

/// Group commit: one sync completes all current waiters, and the next sync completes those that arrived
/// meanwhile.
///
/// A failed sync is final. The pages that it could not write may be clean now, so a second sync would report
/// success for lost data; every later waiter gets the first error.
pub(super) async fn run(
    backend: Arc<dyn LogBackend>,
    progress: Arc<Progress>,
    mut queue: mpsc::Receiver<Waiter>,
) -> Result<(), io::Error> {
    let mut waiters = Vec::with_capacity(QUEUE);
    let mut failure: Option<io::Error> = None;
    while queue.recv_many(&mut waiters, QUEUE).await > 0 {
        if failure.is_none() {
            let (position, _) = *progress.written.lock();
            let pause = backend.begin_sync();
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let (backend, witness) = (backend.clone(), progress.witness.get().cloned());
            let synced = aquifer_runtime::blocking(move || {
                backend.sync()?;
                witness.map_or(Ok(()), |witness| witness.record(position))
            })
            .await;
            failure = synced.unwrap_or_else(|panic| Err(io::Error::other(panic))).err();
        }
        for waiter in waiters.drain(..) {
            let result = match &failure {
                None => Ok(()),
                Some(error) => Err(copy(error)),
            };
            match waiter {
                Waiter::Append(callback) => callback.io_completed(result),
                // The receiver is gone only if raft is.
                Waiter::Vote(sender) => drop(sender.send(result)),
                Waiter::Purge => {}
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

fn copy(error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("the metadata log could not be synced: {error}"))
}
