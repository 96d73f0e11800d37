use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// A node that keeps a copy of a segment, and the disk that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Member {
    /// The node's id.
    pub node: u32,
    /// Its disk's uuid. If the node has another disk now, the copy is lost.
    pub disk: u128,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} (disk {:032x})", self.node, self.disk)
    }
}

/// The connection to one member's copy of one segment.
///
/// ```text
///   writer ── send(frame 0), send(frame 1), … ──> connection ~~~> the member's MirrorStore
///      ^                                                        │ durable
///      └────────────── MirrorAcks::durable(n), granted(bytes) <─┘
/// ```
///
/// Frames arrive whole, once, and in the order of the calls. A connection that fails calls [`MirrorAcks::lost`] and delivers nothing more. The
/// next segment has connections of its own.
/// [`send`](Self::send) never blocks. The writer bounds the connection's queue, as it sends no more than the member has granted.
/// Dropping the connection ends it. Frames that were sent before may or may not arrive.
pub trait Mirror: fmt::Debug + Send {
    /// Sends the segment's next frame, which is being written to the owner's disk at the same time.
    fn send(&mut self, frame: Bytes);
}

/// Receives a connection's reports. Cheap to clone. Numbers only grow, so that late or repeated reports do no harm.
#[derive(Clone, Debug)]
pub struct MirrorAcks {
    reports: Arc<Reports>,
    place: usize,
}

impl MirrorAcks {
    /// The first `frames` frames of the segment are durable on the member.
    pub fn durable(&self, frames: u64) {
        self.report(|report| report.frames = report.frames.max(frames));
    }

    /// The member accepts the first `bytes` bytes of the segment's frames.
    pub fn granted(&self, bytes: u64) {
        self.report(|report| report.granted_bytes = report.granted_bytes.max(bytes));
    }

    /// The member will get no more frames of this segment. The first reason counts.
    pub fn lost(&self, reason: impl Into<String>) {
        let reason = reason.into();
        self.report(|report| _ = report.lost.get_or_insert(reason));
    }

    fn report(&self, change: impl FnOnce(&mut Report)) {
        change(&mut self.reports.lock()[self.place]);
        self.reports.changed.notify_one();
    }
}

/// The latest report of a member.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    pub(crate) frames: u64,
    pub(crate) granted_bytes: u64,
    pub(crate) lost: Option<String>,
}

/// The reports of all members of a segment. Connections write them, the WAL's writer reads them.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    latest: Mutex<Vec<Report>>,
    pub(crate) changed: Notify,
}

impl Reports {
    pub(crate) fn for_members(count: usize) -> Arc<Self> {
        Arc::new(Self { latest: Mutex::new(vec![Report::default(); count]), changed: Notify::new() })
    }

    pub(crate) fn acks(self: &Arc<Self>, place: usize) -> MirrorAcks {
        MirrorAcks { reports: self.clone(), place }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Vec<Report>> {
        self.latest.lock()
    }
}
