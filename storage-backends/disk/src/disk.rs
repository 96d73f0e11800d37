use std::fmt;
use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use aquifer_runtime::boxed;
use tokio::sync::oneshot;

use crate::{AlignedBuf, BufferPool, DeviceFailure, DeviceInfo, DiskError, DiskStatus, Urgency};

/// One directory on one device, held by this process alone.
///
/// ```text
///   create ──> file of fixed length, reads as zeros ── write(position, blocks) ──> durable when the future resolves
///                                                   └─ read(position, length)
/// ```
///
/// Contract, kept by every engine and checked by one conformance suite:
///
/// - Names are plain file names. A creation, rename or removal is durable when the call returns.
/// - Positions and lengths are multiples of [`crate::BLOCK`]; other values cause a panic.
/// - [`BlockFile::read`] and [`BlockFile::write`] start at the call, not at the first poll, and continue if
///   the future is dropped. They run concurrently and complete in any order; to order two operations, await
///   the first.
/// - A write is **durable** (past the device's cache) when its future resolves with `Ok`. Before that, and
///   after an error or a crash, each of its sectors may hold the old or the new bytes.
/// - After a failed or short write, or a failed sync, that operation and all later ones return
///   [`DiskError::Dead`] for the life of the process. A failed read does not have this effect.
#[boxed]
pub trait Disk: fmt::Debug + Send + Sync {
    /// The device's properties and I/O engine.
    fn info(&self) -> &DeviceInfo;

    /// Where the directory is, for messages.
    fn path(&self) -> PathBuf;

    /// Buffers that fit this disk.
    fn pool(&self) -> &BufferPool;

    /// The failure that ended the use of this device, if one did.
    fn failure(&self) -> Option<DeviceFailure>;

    /// A handle for watching a real device.
    fn status(&self) -> Option<DiskStatus> {
        None
    }

    /// All files but the engine's own, ordered by name.
    async fn list(&self) -> Result<Vec<FileEntry>, DiskError>;

    /// Bytes that the filesystem has left.
    async fn available(&self) -> Result<u64, DiskError>;

    /// A new file of `length` bytes, reserved on the device and reading as zeros.
    ///
    /// # Errors
    /// [`DiskError::NoSpace`] and [`DiskError::AlreadyExists`] leave nothing behind.
    async fn create(&self, name: &str, length: u64) -> Result<Arc<dyn BlockFile>, DiskError>;

    /// An existing file, whose content is durable: writes that a previous process left in flight are waited for (bounded) and synced.
    async fn open(&self, name: &str) -> Result<Arc<dyn BlockFile>, DiskError>;

    /// Gives a file another name, replacing a file of that name. An open handle stays valid.
    async fn rename(&self, from: &str, to: &str) -> Result<(), DiskError>;

    /// Removes a file. An open handle stays valid until dropped.
    async fn remove(&self, name: &str) -> Result<(), DiskError>;
}

/// A file of fixed length, read and written in blocks. See [`Disk`] for the contract.
pub trait BlockFile: fmt::Debug + Send + Sync {
    /// Its length in bytes, a multiple of [`crate::BLOCK`].
    fn length(&self) -> u64;

    /// The file's path, for messages.
    fn path(&self) -> PathBuf;

    /// Whether the filesystem has preallocated the file's space, so that other files cannot use it up.
    fn is_reserved(&self) -> bool;

    /// Reads exactly `length` bytes at `position`, without a wait at the drive's [gate](crate::Gate). For the recovery of a log.
    fn read(&self, position: u64, length: usize) -> Pending<AlignedBuf>;

    /// Writes `blocks` at `position`, durably, as a log that other transfers on the drive yield to. The buffer may be shared (a mirror
    /// sends the same bytes).
    fn write(&self, position: u64, blocks: Arc<AlignedBuf>) -> Pending<()>;

    /// As [`read`](Self::read), for a [patient](Urgency::Patient) transfer beside the logs.
    fn read_beside_logs(&self, position: u64, length: usize) -> Pending<AlignedBuf> {
        self.read(position, length)
    }

    /// As [`write`](Self::write), for a transfer beside the logs. It is not divided, so it should not exceed [`crate::PIECE_BYTES`].
    fn write_beside_logs(&self, position: u64, blocks: Arc<AlignedBuf>, _urgency: Urgency) -> Pending<()> {
        self.write(position, blocks)
    }
}

/// A name in a [`Disk`]'s directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileEntry {
    /// The plain file name.
    pub name: String,
    /// Length in bytes.
    pub length: u64,
}

/// An I/O under way. Dropping it neither stops nor undoes it.
pub struct Pending<T>(Inner<T>);

enum Inner<T> {
    Reply(oneshot::Receiver<Result<T, DiskError>>),
    Driven(Pin<Box<dyn Future<Output = Result<T, DiskError>> + Send>>),
}

impl<T> Pending<T> {
    /// A pending result, and the sender that resolves it.
    pub(crate) fn new() -> (oneshot::Sender<Result<T, DiskError>>, Self) {
        let (sender, receiver) = oneshot::channel();
        (sender, Self(Inner::Reply(receiver)))
    }

    /// A result that `future` computes when polled.
    pub(crate) fn driven(future: impl Future<Output = Result<T, DiskError>> + Send + 'static) -> Self {
        Self(Inner::Driven(Box::pin(future)))
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T, DiskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Inner::Driven(future) => future.as_mut().poll(context),
            Inner::Reply(receiver) => Pin::new(receiver).poll(context).map(|reply| {
                // The sender is dropped without a result only if the engine's thread panics.
                reply.unwrap_or_else(|_| {
                    Err(DeviceFailure::new("the I/O thread", "waiting for a result", "the thread has exited")
                        .into())
                })
            }),
        }
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Pending")
    }
}

/// Asserts that the position and the length are multiples of the block size.
pub(crate) fn assert_aligned(position: u64, length: u64) {
    let block = crate::BLOCK as u64;
    assert!(
        position.is_multiple_of(block) && length.is_multiple_of(block) && length > 0,
        "{length} bytes at {position} are not whole blocks"
    );
}
