use std::collections::VecDeque;
use std::fmt;
use std::ops::Range;

use bytes::{Buf, Bytes, BytesMut};
use futures::StreamExt;
use parking_lot::Mutex;

use crate::backend::Chunks;
use crate::error::{AttemptError, ErrorKind, StoreError};
use crate::key;
use crate::metrics::Operation;
use crate::retry::{Call, RetryPolicy};
use crate::store::{Priority, Store};

/// Smaller reads are copied, because a slice would keep the whole chunk in memory for as long as the caller holds it.
const MIN_SHARED_BYTES: usize = 128 << 10;

/// A sequential read of a long range of an object, with one request that is consumed as it is read.
///
/// Between reads, a download buffers about 1 MiB, or one stripe of an erasure-coded HDFS file. It holds no share of any budget, and
/// cannot time out. If its connection breaks, the next read requests the rest of the range again.
pub struct Download {
    store: Store,
    priority: Priority,
    key: String,
    /// The open response. It is only accessed through `&mut self`; the mutex makes the download `Sync`.
    response: Mutex<Option<Chunks>>,
    received: Mutex<Received>,
}

/// The progress of a download, which outlives its requests.
struct Received {
    /// The chunks that have arrived and have not been read.
    chunks: VecDeque<Bytes>,
    /// The total length of `chunks`.
    buffered_bytes: usize,
    /// The part of the range that has not arrived.
    missing: Range<u64>,
    /// The size of the object according to the first response.
    object_size: Option<u64>,
}

impl Store {
    /// Prepares a sequential read of `range` for background work. The store is not contacted before the first read.
    pub fn download(&self, key: &str, range: Range<u64>) -> Download {
        Download::new(self.clone(), Priority::Background, key, range)
    }
}

impl Download {
    pub(crate) fn new(store: Store, priority: Priority, key: &str, range: Range<u64>) -> Self {
        let received =
            Received { chunks: VecDeque::new(), buffered_bytes: 0, missing: range, object_size: None };
        Self {
            store,
            priority,
            key: key.to_owned(),
            response: Mutex::new(None),
            received: Mutex::new(received),
        }
    }

    /// Reads exactly the next `bytes` bytes. A read that fails or is cancelled consumes nothing, and can be repeated.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`] if fewer bytes of the range are left, and otherwise as for [`Store::get_range`].
    pub async fn read(&mut self, bytes: usize) -> Result<Bytes, StoreError> {
        let Self { store, priority, key, response, received } = self;
        let (store, key, response, received) = (&*store, key.as_str(), response.get_mut(), &*received);
        let attempts = store.inner.retrier(*priority);
        let call = Call { operation: Operation::Get, key, bytes: bytes as u64, repeat: RetryPolicy::Read };
        store.checked(call, received.lock().check_left(bytes))?;

        if let Some(chunks) = response
            && !attempts.continues(call, receive(chunks, received, bytes)).await
        {
            *response = None;
        }
        if received.lock().buffered_bytes < bytes {
            store.checked(call, key::check(key))?;
            let request = |_| async move {
                let missing = received.lock().missing.clone();
                let mut body = store.inner.backend.download(key, missing).await?;
                received.lock().check_size(body.object_size)?;
                receive(&mut body.chunks, received, bytes).await?;
                Ok(body.chunks)
            };
            *response = Some(attempts.run(call, request).await?);
        } else {
            attempts.metrics.transferred(call.operation, call.bytes);
        }

        let mut received = received.lock();
        if received.missing.is_empty() {
            *response = None;
        }
        Ok(received.take(bytes))
    }
}

/// Receives chunks until `bytes` bytes are buffered.
async fn receive(chunks: &mut Chunks, received: &Mutex<Received>, bytes: usize) -> Result<(), AttemptError> {
    while received.lock().buffered_bytes < bytes {
        let ended = || AttemptError::none(ErrorKind::Unavailable, "the response ended before the range did");
        let chunk = chunks.next().await.ok_or_else(ended)??;
        received.lock().push(chunk)?;
    }
    Ok(())
}

impl Received {
    fn check_left(&self, bytes: usize) -> Result<(), AttemptError> {
        let left = self.buffered_bytes as u64 + self.missing.end.saturating_sub(self.missing.start);
        if bytes as u64 <= left {
            return Ok(());
        }
        let detail = format!("{bytes} bytes were requested, but only {left} bytes of the range are left");
        Err(AttemptError::none(ErrorKind::Invalid, detail))
    }

    fn check_size(&mut self, size: u64) -> Result<(), AttemptError> {
        if *self.object_size.get_or_insert(size) != size {
            return Err(AttemptError::none(
                ErrorKind::NotFound,
                "the object was replaced during the download",
            ));
        }
        if self.missing.end > size {
            let detail =
                format!("the object has {size} bytes, but the range {:?} was requested", self.missing);
            return Err(AttemptError::none(ErrorKind::Truncated, detail));
        }
        Ok(())
    }

    fn push(&mut self, chunk: Bytes) -> Result<(), AttemptError> {
        if chunk.len() as u64 > self.missing.end - self.missing.start {
            return Err(AttemptError::none(ErrorKind::Unavailable, "the response is longer than the range"));
        }
        self.missing.start += chunk.len() as u64;
        self.buffered_bytes += chunk.len();
        self.chunks.push_back(chunk);
        Ok(())
    }

    /// Removes the first `bytes` bytes, which must be buffered.
    fn take(&mut self, bytes: usize) -> Bytes {
        self.buffered_bytes -= bytes;
        let shared =
            self.chunks.front_mut().filter(|first| (MIN_SHARED_BYTES..=first.len()).contains(&bytes));
        if let Some(first) = shared {
            let taken = first.split_to(bytes);
            self.drop_empty_chunk();
            return taken;
        }
        let mut joined = BytesMut::with_capacity(bytes);
        while joined.len() < bytes {
            let first = self.chunks.front_mut().expect("the bytes are buffered");
            let length = first.len().min(bytes - joined.len());
            joined.extend_from_slice(&first[..length]);
            first.advance(length);
            self.drop_empty_chunk();
        }
        joined.freeze()
    }

    fn drop_empty_chunk(&mut self) {
        if self.chunks.front().is_some_and(Bytes::is_empty) {
            self.chunks.pop_front();
        }
    }
}

impl fmt::Debug for Download {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let missing = self.received.lock().missing.clone();
        f.debug_struct("Download").field("key", &self.key).field("missing", &missing).finish_non_exhaustive()
    }
}
