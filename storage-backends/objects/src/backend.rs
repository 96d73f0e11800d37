//! The interface of the store backends. Each call is a single attempt; the `retry` module adds retries, time
//! limits and metrics.

mod file;
mod hdfs;
mod isolated;
mod memory;
mod object;
mod s3;
mod simulated;

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use aquifer_runtime::boxed;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt};

pub(crate) use file::FileBackend;
pub(crate) use hdfs::HdfsBackend;
pub use hdfs::forward_library_logs;
pub(crate) use isolated::IsolatedBackend;
pub(crate) use memory::MemoryBackend;
pub(crate) use s3::S3Backend;
pub use s3::check_endpoints;
pub(crate) use simulated::SimulatedBackend;

use crate::directory::Directory;
use crate::error::{AttemptError, ErrorKind};
use crate::lookups::LookupAllowance;
use crate::probe::Check;
use crate::servers::ServerStatus;
use crate::store::{ObjectInfo, Priority};

/// A store. Keys and ranges are checked by the caller.
///
/// An object is created atomically, and only under an unused key. The leftovers of an interrupted write are
/// never listed or read; [`Backend::orphans`] finds them.
#[boxed]
pub(crate) trait Backend: Debug + Send + Sync {
    /// Creates an object of all `parts`. `attempt` counts the earlier attempts that failed in their transfer: HDFS lowers the replication.
    async fn put_new(&self, key: &str, parts: &[Bytes], attempt: u32) -> Result<(), AttemptError>;

    /// Writes a small object, and atomically replaces any object with its key.
    async fn replace(&self, key: &str, content: Bytes) -> Result<(), AttemptError>;

    /// Starts a streaming upload.
    async fn begin(&self, key: &str, plan: UploadPlan) -> Result<Arc<dyn Session>, AttemptError>;

    /// Reads `range`, or the whole object. The result may be short, so the caller must check its length.
    async fn read(&self, key: &str, range: Option<Range<u64>>) -> Result<Read, AttemptError>;

    /// Starts to read `range`, which is not empty. If the object ends before the range does, the caller ignores the chunks.
    async fn download(&self, key: &str, range: Range<u64>) -> Result<Body, AttemptError>;

    async fn head(&self, key: &str) -> Result<ObjectInfo, AttemptError>;

    /// Removes an object. Succeeds if it does not exist.
    async fn delete(&self, key: &str) -> Result<(), AttemptError>;

    /// Objects below `prefix` (whole segments, "" is all) with keys after `after`, in any order if the
    /// page is the last one, else in key order.
    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Page, AttemptError>;

    /// Left-overs of uploads that were started before `before_ms`; with `key` only of that key. A store
    /// need not be able to list them without a key.
    async fn orphans(&self, key: Option<&str>, before_ms: i64) -> Result<Vec<Orphan>, AttemptError>;

    /// Removes the leftovers of an upload. Succeeds if they do not exist.
    async fn remove_orphan(&self, orphan: &Orphan) -> Result<(), AttemptError>;

    /// Removes `folder` if it is empty and this kind of store has folders.
    async fn remove_empty_folder(&self, _folder: &str) -> Result<(), AttemptError> {
        Ok(())
    }

    /// Checks a property that only some kinds of store have. `None` if there is nothing to report.
    async fn inspect(&self, _inspection: Inspection, _key: &str) -> Result<Option<Check>, AttemptError> {
        Ok(None)
    }

    /// The settings of the store's directory, if this kind of store reports them. The backend limits the time of the call.
    async fn directory(&self) -> Result<Option<Directory>, AttemptError> {
        Ok(None)
    }

    /// Whether deleted objects leave old versions or delete markers; None if this kind of store has no versioning.
    fn keeps_versions(&self) -> Option<BoxFuture<'_, Result<bool, AttemptError>>> {
        None
    }

    /// When the credentials expire, in ms since 1970. `None` if they do not expire, or this backend renews
    /// them.
    fn credentials_end_ms(&self) -> Option<i64> {
        None
    }

    /// The time that attempts need in addition while the name servers are slow.
    fn lookup_allowance(&self) -> LookupAllowance {
        LookupAllowance::default()
    }

    /// See [`Store::servers`](crate::Store::servers).
    fn servers(&self) -> Vec<ServerStatus> {
        Vec::new()
    }

    /// See [`Store::is_degraded`](crate::Store::is_degraded).
    fn is_degraded(&self) -> bool {
        false
    }
}

/// A streaming upload. Its parts may be sent in any order if [`Session::parallel`] is above one.
#[boxed]
pub(crate) trait Session: Debug + Send + Sync {
    /// The maximum number of parts in flight. If it is 1, a failed part fails the upload; otherwise the part
    /// may be retried.
    fn parallel(&self) -> usize;

    /// Uploads one part, which consists of `pieces`.
    async fn part(&self, index: u32, pieces: &[Bytes]) -> Result<(), AttemptError>;

    /// Publishes the object. May be retried after a failure with an unknown effect.
    async fn complete(&self) -> Result<(), AttemptError>;

    /// Removes what was uploaded.
    async fn abort(&self) -> Result<(), AttemptError>;
}

/// What [`Backend::inspect`] checks. Its key names an existing object, unless a variant says otherwise.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Inspection {
    /// The key is unused.
    Permissions,
    Encryption,
    /// The same, but only if the options request encryption.
    RequestedEncryption,
    Expiry,
    Checksum,
    /// Whether the store has rejected a request because of its size.
    RequestSize,
    /// The state of each server, if there are several. The key is ignored.
    Servers,
    /// This may delete the object.
    ConditionalDelete,
}

impl Inspection {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Permissions => "permissions",
            Self::Encryption | Self::RequestedEncryption => "encryption at rest",
            Self::Expiry => "bucket rules",
            Self::Checksum => "checksum: a damaged upload is rejected",
            Self::RequestSize => "size limit of requests",
            Self::Servers => "servers",
            Self::ConditionalDelete => "conditional delete (not used)",
        }
    }
}

/// What a read returned.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) bytes: Bytes,
    /// The size of the whole object.
    pub(crate) object_size: u64,
}

/// What a backend needs to know when a streaming upload starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UploadPlan {
    /// The object may turn out to be smaller or larger.
    pub(crate) expected_bytes: u64,
    /// The number of earlier attempts that failed during their transfer.
    pub(crate) failed_transfers: u32,
    pub(crate) priority: Priority,
}

/// The bytes of a range, in order. The stream is not polled again after an error.
pub(crate) type Chunks = BoxStream<'static, Result<Bytes, AttemptError>>;

/// A response that is consumed gradually.
pub(crate) struct Body {
    pub(crate) chunks: Chunks,
    /// The size of the whole object.
    pub(crate) object_size: u64,
}

/// Reads `range` on demand, in pieces that end at multiples of `window_bytes`.
fn windows<F>(range: Range<u64>, window_bytes: u64, read: impl Fn(Range<u64>) -> F + Send + 'static) -> Chunks
where
    F: Future<Output = Result<Bytes, AttemptError>> + Send + 'static,
{
    let indexes = range.start / window_bytes..range.end.div_ceil(window_bytes);
    let read_window = move |index: u64| {
        let window =
            range.start.max(index * window_bytes)..range.end.min((index + 1).saturating_mul(window_bytes));
        let expected = window.end.saturating_sub(window.start);
        let reading = read(window);
        async move {
            let bytes = reading.await?;
            // After a short window, the next one would continue at the wrong position.
            if bytes.len() as u64 != expected {
                let detail = format!("received {} of {expected} bytes", bytes.len());
                return Err(AttemptError::none(ErrorKind::Unavailable, detail));
            }
            Ok(bytes)
        }
    };
    stream::iter(indexes).then(read_window).boxed()
}

/// A page of a listing.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) objects: Vec<ObjectInfo>,
    pub(crate) more: bool,
}

/// What an interrupted upload left behind.
#[derive(Clone, Debug)]
pub(crate) struct Orphan {
    /// The key it was for, as far as it is known.
    pub(crate) key: String,
    /// How the backend finds it again.
    pub(crate) handle: String,
}
