//! Reads files. For any range of an erasure-coded file, `hdfs-native` transfers all stripes that the range touches, so such a file
//! is read stripe by stripe.

use std::collections::VecDeque;
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use hdfs_native::HdfsError;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tracing::{debug, warn};

use super::client::Connected;
use super::failure::{carry, failure};
use super::layout::Layout;
use super::recent_files::Located;
use super::{Files, corruption};
use crate::backend::{Body, Chunks, Read, windows};
use crate::error::{AttemptError, ErrorKind};
use crate::metrics::Metrics;

/// A download reads a replicated file in windows of this size. With one read of the whole range, the client would buffer 100 packets
/// (6.4 MiB), and an idle download would occupy a thread of the DataNode.
const WINDOW_BYTES: u64 = 512 << 10;
/// Range reads keep their most recent stripes, because a consumer's next read continues in the same stripe.
const CACHE_BYTES: u64 = 128 << 20;
/// The stripes that range reads transfer concurrently. The store's budget counts only the bytes that were requested.
const STRIPES_IN_FLIGHT: usize = 32;
/// The downloads that may read their whole range with one request, which buffers 100 packets for each data unit.
const LONG_READS: usize = 4;
/// Until they find an erasure-coded file, range reads query the layout only this often, which saves a NameNode request for each file.
const LAYOUT_PAUSE: Duration = Duration::from_secs(10);

/// A closed file that has been opened for reading.
#[derive(Clone)]
pub(super) struct OpenFile {
    path: String,
    located: Arc<Located>,
    hdfs: Arc<Connected>,
    metrics: Arc<Metrics>,
}

impl OpenFile {
    pub(super) async fn open(files: &Files, path: String) -> Result<Self, AttemptError> {
        let name = path.as_str();
        let opened = files.clients.with_key(|client| Box::pin(async move { client.read(name).await })).await;
        let (reader, hdfs) = opened.map_err(|error| failure(&error).of_read())?;
        Box::pin(check_datanodes(&hdfs, name)).await.map_err(|error| failure(&error).of_read())?;
        let located =
            Arc::new(Located { reader, layout: OnceCell::new(), has_corrupt_replica: false.into() });
        Ok(Self { path, located, hdfs, metrics: Arc::clone(&files.metrics) })
    }

    fn size(&self) -> u64 {
        self.located.reader.file_length() as u64
    }

    /// The layout only saves transfers, so a failed query does not fail the read.
    async fn layout(&self) -> Option<&Layout> {
        let layout = self.located.layout.get_or_try_init(|| self.hdfs.layout(&self.path)).await;
        layout
            .inspect_err(|error| debug!(%error, "could not query the erasure coding policy of a file"))
            .ok()?
            .as_ref()
    }

    /// The client panics on a range past the end.
    fn stream(&self, range: &Range<u64>) -> Chunks {
        let chunks =
            self.located.reader.read_range_stream(range.start as usize, (range.end - range.start) as usize);
        let (file, mut chunks) = (self.clone(), AssertUnwindSafe(chunks).catch_unwind());
        Box::pin(stream::poll_fn(move |context| {
            let (polled, is_corrupt) = corruption::detect(|| chunks.poll_next_unpin(context));
            if is_corrupt {
                file.report_corrupt_replica();
            }
            let polled = polled.map(|next| Some(next?.unwrap_or_else(|_| Err(file.hdfs.after_panic()))));
            polled.map_err(|error| file.failure(&error))
        }))
    }

    fn report_corrupt_replica(&self) {
        if !self.located.has_corrupt_replica.swap(true, Ordering::Relaxed) {
            self.metrics.corrupt_replica_read();
            warn!(
                path = self.path,
                "an HDFS file has a corrupt replica; to make the NameNode repair it, repeat `hdfs dfs -cat PATH >/dev/null` on this host until it logs a checksum error"
            );
        }
    }

    fn failure(&self, error: &HdfsError) -> AttemptError {
        let is_exhausted =
            matches!(error, HdfsError::DataTransferError(_) | HdfsError::ErasureCodingError(_));
        if !is_exhausted || !self.located.has_corrupt_replica.load(Ordering::Relaxed) {
            return failure(error).of_read();
        }
        // The object does not count as damaged, because an unavailable DataNode may have an intact replica.
        let detail = "a block is corrupt, and no intact replica is available; if all DataNodes are running, restore the file from a backup";
        AttemptError::none(ErrorKind::Unavailable, detail)
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes, AttemptError> {
        join(self.stream(&range), range.end - range.start).await
    }
}

/// Checks the protection of a file's DataNodes, unless the cluster's DataNodes are trusted.
async fn check_datanodes(hdfs: &Connected, path: &str) -> Result<(), HdfsError> {
    match hdfs.datanodes().await? {
        Some(datanodes) if !datanodes.are_trusted() => {
            datanodes.check(&hdfs.blocks(path).await?).await.map_err(carry)
        }
        _ => Ok(()),
    }
}

async fn join(
    mut chunks: stream::BoxStream<'_, Result<Bytes, AttemptError>>,
    bytes: u64,
) -> Result<Bytes, AttemptError> {
    let mut joined = BytesMut::with_capacity(bytes as usize);
    while let Some(chunk) = chunks.try_next().await? {
        joined.extend_from_slice(&chunk);
    }
    if joined.len() as u64 != bytes {
        return Err(AttemptError::none(
            ErrorKind::Unavailable,
            format!("received {} of {bytes} bytes", joined.len()),
        ));
    }
    Ok(joined.freeze())
}

#[derive(Debug)]
struct CachedStripe {
    version: (u64, u64),
    range: Range<u64>,
    bytes: Arc<OnceCell<Bytes>>,
}

/// The state that all reads of a store share.
#[derive(Debug)]
pub(super) struct Readers {
    /// The least recently used stripe comes first.
    cache: Mutex<VecDeque<CachedStripe>>,
    transfers: Semaphore,
    long_reads: Arc<Semaphore>,
    /// `None` once an erasure-coded file has been found. Older or newer files of the same store can be replicated.
    next_layout_query: Mutex<Option<Instant>>,
}

impl Readers {
    pub(super) fn new() -> Self {
        Self {
            cache: Mutex::default(),
            transfers: Semaphore::new(STRIPES_IN_FLIGHT),
            long_reads: Arc::new(Semaphore::new(LONG_READS)),
            next_layout_query: Mutex::new(Some(Instant::now())),
        }
    }

    pub(super) async fn read(
        &self,
        files: &Files,
        path: String,
        range: Option<Range<u64>>,
    ) -> Result<Read, AttemptError> {
        let hdfs = files.clients.get().await;
        if let Some(Range { end, .. }) = range
            && let Some(located) = hdfs.recent_files.get(&path)
            // A truncated file may have been repaired meanwhile.
            && end <= located.reader.file_length() as u64
        {
            let file = OpenFile { path: path.clone(), located, hdfs, metrics: Arc::clone(&files.metrics) };
            let began = Instant::now();
            let error = match self.read_file(&file, range.clone()).await {
                Ok(read) => return Ok(read),
                Err(error) => error,
            };
            // The blocks may have been moved or deleted, which only the NameNode can tell. After a timeout, the next attempt asks.
            file.hdfs.recent_files.remove(&path);
            if began.elapsed() >= file.hdfs.datanode_limit() {
                return Err(error);
            }
            debug!(
                path,
                error = error.detail,
                "could not read from the known block locations; opening the file again"
            );
        }
        let file = OpenFile::open(files, path).await?;
        if range.is_some() && file.size() > WINDOW_BYTES {
            file.hdfs.recent_files.insert(&file.path, &file.located);
        }
        self.read_file(&file, range).await
    }

    async fn read_file(&self, file: &OpenFile, range: Option<Range<u64>>) -> Result<Read, AttemptError> {
        let object_size = file.size();
        let range = range.unwrap_or(0..object_size);
        if range.end > object_size {
            return Ok(Read { bytes: Bytes::new(), object_size });
        }
        let is_partial = object_size - (range.end - range.start) > WINDOW_BYTES;
        let bytes = match self.layout(file).await {
            Some(layout) if is_partial => self.read_stripes(file, layout, range).await,
            Some(_) => self.transfer(file, range).await,
            None => file.read(range).await,
        };
        Ok(Read { bytes: bytes?, object_size })
    }

    async fn layout<'a>(&self, file: &'a OpenFile) -> Option<&'a Layout> {
        if self.next_layout_query.lock().is_some_and(|next| Instant::now() < next) {
            return None;
        }
        let layout = file.layout().await;
        let mut next = self.next_layout_query.lock();
        *next = (next.is_some() && layout.is_none()).then(|| Instant::now() + LAYOUT_PAUSE);
        layout
    }

    /// Reads from an erasure-coded file. The client allocates a whole stripe even for a file of a few bytes.
    async fn transfer(&self, file: &OpenFile, range: Range<u64>) -> Result<Bytes, AttemptError> {
        let _permit = self.transfers.acquire().await;
        file.read(range).await
    }

    async fn read_stripes(
        &self,
        file: &OpenFile,
        layout: &Layout,
        range: Range<u64>,
    ) -> Result<Bytes, AttemptError> {
        let (stripe_bytes, Range { start, end }) = (layout.policy.stripe_bytes(), range);
        let read = |index: u64| async move {
            let stripe = index * stripe_bytes..file.size().min((index + 1) * stripe_bytes);
            let wanted =
                start.saturating_sub(stripe.start) as usize..(end.min(stripe.end) - stripe.start) as usize;
            let cached = self.cached(layout.version, stripe.clone());
            cached.get_or_try_init(|| self.transfer(file, stripe)).await.map(|bytes| bytes.slice(wanted))
        };
        let pieces = stream::iter(start / stripe_bytes..end.div_ceil(stripe_bytes)).map(read);
        // The copy keeps the caller from holding whole stripes in memory.
        join(pieces.buffered(STRIPES_IN_FLIGHT).boxed(), end - start).await
    }

    /// The cache's entry for a stripe. Concurrent reads of the stripe share its transfer.
    fn cached(&self, version: (u64, u64), range: Range<u64>) -> Arc<OnceCell<Bytes>> {
        let mut cache = self.cache.lock();
        let found = cache.iter().position(|stripe| stripe.version == version && stripe.range == range);
        let bytes =
            found.and_then(|index| cache.remove(index)).map(|stripe| stripe.bytes).unwrap_or_default();
        cache.push_back(CachedStripe { version, range, bytes: Arc::clone(&bytes) });
        // The minimum charge limits the number of entries.
        let charge = |stripe: &CachedStripe| WINDOW_BYTES.max(stripe.range.end - stripe.range.start);
        while cache.iter().map(charge).sum::<u64>() > CACHE_BYTES {
            cache.pop_front();
        }
        bytes
    }

    pub(super) async fn download(&self, file: OpenFile, range: Range<u64>) -> Body {
        let object_size = file.size();
        let range = range.start.min(object_size)..range.end.min(object_size);
        if object_size > WINDOW_BYTES
            && let Some(stripe_bytes) = file.layout().await.map(|layout| layout.policy.stripe_bytes())
        {
            let download = StripedDownload {
                file,
                stripe_bytes,
                unread: range,
                cells: stream::empty().boxed(),
                long_reads: Arc::clone(&self.long_reads),
                long_read: None,
            };
            return Body { chunks: stream::try_unfold(download, StripedDownload::next).boxed(), object_size };
        }
        let file = Arc::new(file);
        let chunks = windows(range, WINDOW_BYTES, move |window| {
            let file = Arc::clone(&file);
            async move { file.read(window).await }
        });
        Body { chunks, object_size }
    }
}

/// A download of an erasure-coded file, which normally buffers one stripe.
struct StripedDownload {
    file: OpenFile,
    stripe_bytes: u64,
    unread: Range<u64>,
    /// The rest of the current request.
    cells: Chunks,
    long_reads: Arc<Semaphore>,
    long_read: Option<OwnedSemaphorePermit>,
}

impl StripedDownload {
    async fn next(mut self) -> Result<Option<(Bytes, Self)>, AttemptError> {
        let mut cell = self.cells.try_next().await?;
        if cell.is_none() && !self.unread.is_empty() {
            let Range { start, mut end } = self.unread;
            if self.long_read.is_none() {
                end = end.min((start + 1).next_multiple_of(self.stripe_bytes));
            }
            let began = Instant::now();
            self.cells = self.file.stream(&(start..end));
            cell = self.cells.try_next().await?;
            // The client remembers a silent DataNode only within a request, so it would wait again for every stripe.
            if self.long_read.is_none() && began.elapsed() >= self.file.hdfs.datanode_limit() {
                self.long_read = Arc::clone(&self.long_reads).try_acquire_owned().ok();
            }
        }
        let Some(cell) = cell else { return Ok(None) };
        self.unread.start += cell.len() as u64;
        Ok(Some((cell, self)))
    }
}
