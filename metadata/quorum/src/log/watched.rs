use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::backend::{LogBackend, StateKey, WriteBatch};

/// A backend that tracks how long its current operations have been running. Clones share the state.
#[derive(Clone)]
pub(crate) struct Watched {
    backend: Arc<dyn LogBackend>,
    under_way: Arc<Mutex<PendingIo>>,
}

/// The start times of the disk operations in progress, at most one of each kind.
#[derive(Default)]
struct PendingIo {
    write: Option<Instant>,
    sync: Option<Instant>,
}

impl Watched {
    pub(crate) fn new(backend: Arc<dyn LogBackend>) -> Self {
        Self { backend, under_way: Arc::default() }
    }

    /// For how long a change has been under way.
    pub(crate) fn silence(&self) -> Duration {
        let PendingIo { write, sync } = *self.under_way();
        write.into_iter().chain(sync).min().map_or(Duration::ZERO, |began| began.elapsed())
    }

    fn under_way(&self) -> MutexGuard<'_, PendingIo> {
        self.under_way.lock()
    }
}

impl LogBackend for Watched {
    fn bounds(&self) -> io::Result<Option<(u64, u64)>> {
        self.backend.bounds()
    }

    fn entries(&self, range: Range<u64>) -> io::Result<Vec<(u64, Vec<u8>)>> {
        self.backend.entries(range)
    }

    fn state(&self, key: StateKey) -> io::Result<Option<Vec<u8>>> {
        self.backend.state(key)
    }

    fn write(&self, batch: WriteBatch) -> io::Result<()> {
        self.under_way().write = Some(Instant::now());
        // On a hung device, the write may block behind a sync. It must not block other tasks.
        let written = aquifer_runtime::in_place(|| self.backend.write(batch));
        self.under_way().write = None;
        written
    }

    fn begin_sync(&self) -> Duration {
        self.under_way().sync = Some(Instant::now());
        self.backend.begin_sync()
    }

    fn sync(&self) -> io::Result<()> {
        let synced = self.backend.sync();
        self.under_way().sync = None;
        synced
    }

    fn close(&self) {
        self.backend.close();
    }
}
