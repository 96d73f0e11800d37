use std::collections::VecDeque;
use std::fs::File;
use std::io::Write;
use std::sync::{Arc, OnceLock};

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::directory::RawFile;
use crate::status::{Reply, UnderWay};
use crate::{AlignedBuf, DeviceFailure, DiskError};

/// An operation for an engine's thread. It owns the buffer and the open file until it completes.
#[derive(Debug)]
pub(crate) enum Operation {
    Read {
        file: Arc<RawFile>,
        position: u64,
        /// Its length is how much to read.
        buffer: AlignedBuf,
        reply: Reply<AlignedBuf>,
    },
    Write {
        file: Arc<RawFile>,
        position: u64,
        blocks: Arc<AlignedBuf>,
        reply: Reply<()>,
    },
}

impl Operation {
    /// Fails the operation without running it. The caller may have stopped waiting.
    pub(crate) fn refuse(self, error: DiskError) {
        match self {
            Self::Read { reply, .. } => reply.send(Err(error)),
            Self::Write { reply, .. } => reply.send(Err(error)),
        }
    }

    pub(crate) fn file(&self) -> &RawFile {
        match self {
            Self::Read { file, .. } | Self::Write { file, .. } => file,
        }
    }

    /// Whether it is a write, and of no more than `bytes`.
    pub(crate) fn writes_at_most(&self, bytes: usize) -> bool {
        matches!(self, Self::Write { blocks, .. } if blocks.len() <= bytes)
    }

    /// Describes the operation for error messages.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Read { position, buffer, .. } => format!("read of {} bytes at {position}", buffer.len()),
            Self::Write { position, blocks, .. } => format!("write of {} bytes at {position}", blocks.len()),
        }
    }
}

/// The queue from the callers to an engine's thread. It needs no limit, because each caller waits for its
/// operations.
#[derive(Debug)]
pub(crate) struct Mailbox {
    posted: Mutex<MailboxState>,
    wake: Wake,
    failure: OnceLock<DeviceFailure>,
    pub(crate) under_way: UnderWay,
}

#[derive(Debug, Default)]
struct MailboxState {
    operations: VecDeque<Operation>,
    closed: bool,
    /// The thread has exited.
    abandoned: bool,
}

#[derive(Debug)]
enum Wake {
    Condition(Condvar),
    /// An eventfd that the ring reads.
    Event(File),
}

impl Mailbox {
    /// For a thread that waits in [`wait`](Self::wait).
    pub(crate) fn with_condition() -> Self {
        Self::new(Wake::Condition(Condvar::new()))
    }

    /// For a thread that waits for the event counter.
    pub(crate) fn with_event(event: File) -> Self {
        Self::new(Wake::Event(event))
    }

    fn new(wake: Wake) -> Self {
        Self { posted: Mutex::default(), wake, failure: OnceLock::new(), under_way: UnderWay::default() }
    }

    pub(crate) fn post(&self, operation: Operation) {
        if let Some(failure) = self.failure() {
            return operation.refuse(failure.clone().into());
        }
        let mut posted = self.posted();
        if posted.abandoned {
            drop(posted);
            return operation.refuse(self.gone());
        }
        let was_empty = posted.operations.is_empty();
        posted.operations.push_back(operation);
        drop(posted);
        // The thread drains the whole mailbox, so it needs a wake-up only for the first operation.
        if was_empty {
            self.wake_io_thread();
        }
    }

    /// Fails all queued and future operations. Called when the thread exits.
    pub(crate) fn abandon(&self) {
        if std::thread::panicking() {
            self.fail(DeviceFailure::new("the I/O thread", "serving", "the thread panicked"));
        }
        let mut posted = self.posted();
        posted.abandoned = true;
        let operations = std::mem::take(&mut posted.operations);
        drop(posted);
        operations.into_iter().for_each(|operation| operation.refuse(self.gone()));
    }

    fn gone(&self) -> DiskError {
        let ended =
            || DeviceFailure::new("the I/O thread", "submitting an operation", "the thread has exited");
        self.failure().cloned().unwrap_or_else(ended).into()
    }

    /// Asks the thread to end once everything posted is done.
    pub(crate) fn close(&self) {
        self.posted().closed = true;
        self.wake_io_thread();
    }

    /// Moves all queued operations to `into`, and returns whether the mailbox is closed.
    pub(crate) fn take(&self, into: &mut VecDeque<Operation>) -> bool {
        let mut posted = self.posted();
        into.append(&mut posted.operations);
        posted.closed
    }

    /// Waits for operations and moves them to `into`. Returns whether the mailbox is closed.
    pub(crate) fn wait(&self, into: &mut VecDeque<Operation>) -> bool {
        let Wake::Condition(condition) = &self.wake else { unreachable!("a ring waits for its event") };
        let mut posted = self.posted();
        condition.wait_while(&mut posted, |posted| posted.operations.is_empty() && !posted.closed);
        into.append(&mut posted.operations);
        posted.closed
    }

    pub(crate) fn failure(&self) -> Option<&DeviceFailure> {
        self.failure.get()
    }

    /// Marks the device as failed. Only the first failure is kept.
    pub(crate) fn fail(&self, failure: DeviceFailure) -> &DeviceFailure {
        self.failure.get_or_init(|| {
            tracing::error!(%failure, "the storage device has failed");
            failure
        })
    }

    fn wake_io_thread(&self) {
        match &self.wake {
            Wake::Condition(condition) => _ = condition.notify_one(),
            Wake::Event(event) => {
                // Fails only when the counter is at its maximum, and then the ring wakes anyway.
                let _ = (&*event).write(&1_u64.to_ne_bytes());
            }
        }
    }

    fn posted(&self) -> MutexGuard<'_, MailboxState> {
        self.posted.lock()
    }
}
