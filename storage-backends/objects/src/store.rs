use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_checksum::Checksum;
use aquifer_runtime::{Clock, Random};
use bytes::Bytes;
use futures::future::BoxFuture;
use tracing::{info, warn};

use crate::backend::{Backend, Orphan};
use crate::download::Download;
use crate::error::{AttemptError, Effect, ErrorKind, StoreError};
use crate::metrics::{Metrics, Operation, StoreSnapshot};
use crate::options::StoreOptions;
use crate::pressure::ByteLimit;
use crate::retry::{Call, PriorAttempts, Retrier, RetryPolicy};
use crate::upload::Upload;
use crate::{key, metrics, probe};

/// How much is read at once to compare an object with what we wanted to write.
const COMPARE_BYTES: u64 = 1 << 20;
/// About this many background transfers share the network, so each of them may be that much slower before it times out.
const BACKGROUND_TRANSFERS: u64 = 16;
/// How long the store may take to say whether it keeps versions.
const VERSIONING_LIMIT: Duration = Duration::from_secs(10);

/// What an operator needs to know if [`Store::keeps_versions`].
pub const VERSIONING_ADVICE: &str = "the bucket has versioning enabled or suspended, so deletions leave old versions or delete markers: add a \
     lifecycle rule that expires noncurrent versions and delete markers, or use a bucket that has never had versioning";

/// A store; cheap to clone. See [`open`](crate::open()).
#[derive(Clone, Debug)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) backend: Box<dyn Backend>,
    pub(crate) attempts: Retrier,
    pub(crate) part_bytes: usize,
    uploads: ByteLimit,
    /// Separate from `attempts`, so that a store that throttles background work does not pause other requests.
    background_attempts: Retrier,
    background_uploads: ByteLimit,
    downloads: ByteLimit,
    pub(crate) clock: Clock,
}

/// Whether clients may be waiting for a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    Foreground,
    Background,
}

impl Inner {
    pub(crate) fn retrier(&self, priority: Priority) -> &Retrier {
        match priority {
            Priority::Foreground => &self.attempts,
            Priority::Background => &self.background_attempts,
        }
    }

    pub(crate) fn upload_limit(&self, priority: Priority) -> &ByteLimit {
        match priority {
            Priority::Foreground => &self.uploads,
            Priority::Background => &self.background_uploads,
        }
    }
}

/// An object's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectInfo {
    /// Its key, without the store's prefix.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// When it was written, by the store's clock.
    pub modified_ms: i64,
}

/// What a sweep did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// Left-overs that were removed.
    pub removed: u64,
    /// Left-overs that could not be removed; the next sweep will find them again.
    pub failed: u64,
}

impl Store {
    pub(crate) fn new(
        url: Arc<str>,
        backend: Box<dyn Backend>,
        metrics: Arc<Metrics>,
        options: &StoreOptions,
        clock: Clock,
        random: Random,
    ) -> Self {
        let slowest_bytes_per_second = options.slowest_bytes_per_second / BACKGROUND_TRANSFERS;
        let background = StoreOptions { slowest_bytes_per_second, ..options.clone() };
        let lookups = backend.lookup_allowance();
        let retrier = |options| {
            Retrier::new(url.clone(), options, random.clone(), metrics.clone()).allowing(lookups.clone())
        };
        Self {
            inner: Arc::new(Inner {
                backend,
                background_attempts: retrier(&background),
                background_uploads: ByteLimit::new(options.background_upload_bytes_in_flight),
                attempts: retrier(options),
                part_bytes: options.part_bytes,
                uploads: ByteLimit::new(options.upload_bytes_in_flight),
                downloads: ByteLimit::new(options.download_bytes_in_flight),
                clock,
            }),
        }
    }

    /// The URL it was opened from, without credentials.
    pub fn url(&self) -> &str {
        &self.inner.attempts.store
    }

    /// Creates the object `key` from the concatenated `parts`, or fails with [`ErrorKind::AlreadyExists`].
    ///
    /// The write is atomic and durable: only one concurrent caller succeeds, and readers never see a partial
    /// object.
    ///
    /// After a lost response, the object is read back. It counts as ours if its length and checksum match.
    ///
    /// # Errors With [`Effect::Unknown`] only if that check failed too: the object may exist, or appear
    /// later.
    pub fn put_new<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let bytes = parts.iter().map(|part| part.len() as u64).sum();
            let call = Call { operation: Operation::PutNew, key, bytes, repeat: RetryPolicy::Idempotent };
            self.checked(call, key::check(key))?;
            let _claim = self.inner.uploads.claim(bytes).await;
            let (inner, parts) = (&self.inner, &parts);
            let written = inner
                .attempts
                .run(call, |before: PriorAttempts| async move {
                    match inner.backend.put_new(key, parts, before.failed_transfers).await {
                        // An earlier attempt whose response was lost may have created the object.
                        Err(failure) if failure.kind == ErrorKind::AlreadyExists && before.unknown => {
                            Err(AttemptError { effect: Effect::Unknown, ..failure })
                        }
                        result => result,
                    }
                })
                .await;
            let written = match written {
                Err(error) if error.effect == Effect::Unknown => {
                    self.resolve(error, checksum_of(parts), Priority::Foreground).await
                }
                result => result,
            };
            self.noted(written, bytes)
        })
    }

    /// Like [`put_new`](Self::put_new), but succeeds if an object with the same bytes already exists.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if the object that is there has other bytes, or cannot be read.
    pub async fn put_again(&self, key: &str, parts: Vec<Bytes>) -> Result<(), StoreError> {
        match self.put_new(key, parts.clone()).await {
            Err(error) if error.kind == ErrorKind::AlreadyExists => {
                self.resolve(error, checksum_of(&parts), Priority::Foreground).await
            }
            result => result,
        }
    }

    /// Writes a small object, and atomically replaces any object with its key. The last write to arrive wins.
    ///
    /// # Errors
    /// The object has its old or its new content. The call can be retried.
    pub fn replace<'a>(&'a self, key: &'a str, content: Bytes) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let bytes = content.len() as u64;
            let call = Call { operation: Operation::PutNew, key, bytes, repeat: RetryPolicy::Idempotent };
            self.checked(call, key::check(key))?;
            self.inner.attempts.run(call, |_| self.inner.backend.replace(key, content.clone())).await
        })
    }

    /// Starts a streaming upload of the object `key`, of any length and in bounded memory. The object appears
    /// when it is finished. `expected_bytes` is an estimate, for which HDFS reserves space.
    ///
    /// # Errors
    /// See [`Upload`].
    pub async fn upload(&self, key: &str, expected_bytes: u64) -> Result<Upload, StoreError> {
        Upload::begin(self.clone(), Priority::Foreground, key, expected_bytes).await
    }

    /// Starts an [`upload`](Self::upload) for background work, which must not delay other uploads.
    ///
    /// All background uploads share one budget for parts in flight, and a single upload may use all of it. The writer must therefore
    /// await [`Upload::drain`] while it has nothing to write. The outcome has no effect on [`refusal`](Self::refusal).
    ///
    /// # Errors
    /// See [`Upload`].
    pub async fn background_upload(&self, key: &str, expected_bytes: u64) -> Result<Upload, StoreError> {
        Upload::begin(self.clone(), Priority::Background, key, expected_bytes).await
    }

    /// Reads exactly `range`.
    ///
    /// # Errors
    /// [`ErrorKind::Truncated`] if the object ends before the range does; never fewer bytes.
    pub fn get_range<'a>(
        &'a self,
        key: &'a str,
        range: Range<u64>,
    ) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let bytes = range.end.saturating_sub(range.start);
            let call = Call { operation: Operation::Get, key, bytes, repeat: RetryPolicy::Read };
            self.checked(call, key::check(key))?;
            if bytes == 0 {
                let failure = AttemptError::none(ErrorKind::Invalid, format!("the range {range:?} is empty"));
                return self.checked(call, Err(failure)).map(|()| Bytes::new());
            }
            let _claim = self.inner.downloads.claim(bytes).await;
            let (inner, range) = (&self.inner, &range);
            inner
                .attempts
                .run(call, |_| async move {
                    let read = inner.backend.read(key, Some(range.clone())).await?;
                    whole(
                        read.bytes,
                        bytes,
                        (range.end > read.object_size).then(|| {
                            format!(
                                "the object has {} bytes, but the range {range:?} was requested",
                                read.object_size
                            )
                        }),
                    )
                })
                .await
        })
    }

    /// Reads a whole object; meant for small ones.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`], or any other store error.
    pub async fn get(&self, key: &str) -> Result<Bytes, StoreError> {
        // Query the size first, to reserve the bytes before they arrive.
        let size = self.head(key).await?.size;
        if size == 0 {
            return Ok(Bytes::new());
        }
        self.get_range(key, 0..size).await
    }

    /// Reads a small object whole, in one request without retries.
    ///
    /// # Errors
    /// As [`get`](Self::get).
    pub fn get_once<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Bytes, StoreError>> {
        Box::pin(async move {
            let call = Call { operation: Operation::Get, key, bytes: 0, repeat: RetryPolicy::Never };
            self.checked(call, key::check(key))?;
            let read = |_| async move {
                let read = self.inner.backend.read(key, None).await?;
                whole(read.bytes, read.object_size, None)
            };
            self.inner
                .attempts
                .run(call, read)
                .await
                .map_err(|error| StoreError { effect: Effect::None, ..error })
        })
    }

    /// Creates an empty object unless it exists, in one request without retries. A full store may accept it, so it has no effect on
    /// [`refusal`](Self::refusal).
    ///
    /// # Errors
    /// The object may exist all the same; the call can be repeated.
    pub fn create_empty<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let call = Call { operation: Operation::PutNew, key, bytes: 0, repeat: RetryPolicy::Never };
            self.checked(call, key::check(key))?;
            let create = |_| async move {
                match self.inner.backend.put_new(key, &[], 0).await {
                    Err(failure) if failure.kind == ErrorKind::AlreadyExists => Ok(()),
                    created => created,
                }
            };
            self.inner.attempts.run(call, create).await
        })
    }

    /// Size and time of an object.
    ///
    /// # Errors
    /// [`ErrorKind::NotFound`], or any other store error.
    pub async fn head(&self, key: &str) -> Result<ObjectInfo, StoreError> {
        self.head_with_policy(key, RetryPolicy::Read).await
    }

    /// Like [`head`](Self::head), but without retries, for a quick check that the store responds.
    ///
    /// # Errors
    /// As [`head`](Self::head).
    pub async fn head_once(&self, key: &str) -> Result<ObjectInfo, StoreError> {
        self.head_with_policy(key, RetryPolicy::Never).await
    }

    fn head_with_policy<'a>(
        &'a self,
        key: &'a str,
        repeat: RetryPolicy,
    ) -> BoxFuture<'a, Result<ObjectInfo, StoreError>> {
        Box::pin(async move {
            let call = Call { operation: Operation::Head, key, bytes: 0, repeat };
            self.checked(call, key::check(key))?;
            let info = self.inner.attempts.run(call, |_| self.inner.backend.head(key)).await;
            let info = info.map_err(|error| StoreError { effect: Effect::None, ..error })?;
            Ok(ObjectInfo { key: key.to_owned(), ..info })
        })
    }

    /// Removes an object. Succeeds if it does not exist.
    ///
    /// # Errors
    /// The object may still exist. The call can be retried.
    pub fn delete<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            let call = Call { operation: Operation::Delete, key, bytes: 0, repeat: RetryPolicy::Idempotent };
            self.checked(call, key::check(key))?;
            self.inner.attempts.run(call, |_| self.inner.backend.delete(key)).await
        })
    }

    /// All objects below `prefix`, by key in byte order. The prefix is of whole segments, `a/b` finds
    /// `a/b/c` but not `a/bc`; "" finds everything. About 100 bytes of memory per object.
    ///
    /// # Errors
    /// The whole listing fails if one of its pages does.
    pub fn list<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Vec<ObjectInfo>, StoreError>> {
        self.list_after(prefix, None)
    }

    /// As [`list`](Self::list), but only the keys that sort after `start`. A bucket with versioning scans the delete markers of all
    /// keys in the listed range, so a periodic listing must start after the keys that were deleted long ago.
    ///
    /// # Errors
    /// As [`list`](Self::list).
    pub fn list_after<'a>(
        &'a self,
        prefix: &'a str,
        start: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<ObjectInfo>, StoreError>> {
        Box::pin(async move {
            let call = Call { operation: Operation::List, key: prefix, bytes: 0, repeat: RetryPolicy::Read };
            let bare = key::check_prefix(prefix);
            let bare = bare.map_err(|failure| self.inner.attempts.error(call, 0, failure))?;
            let mut objects = Vec::<ObjectInfo>::new();
            loop {
                let after = objects.last().map(|object| object.key.clone());
                let after = after.as_deref().or(start);
                let page = self.inner.attempts.run(call, |_| self.inner.backend.list(bare, after)).await?;
                objects.extend(page.objects);
                if !page.more {
                    break;
                }
            }
            // Backends that list whole directories ignore the start.
            objects.retain(|object| Some(object.key.as_str()) > start);
            objects.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            Ok(objects)
        })
    }

    /// Removes whatever an interrupted write of `key` may have left: the object itself, and parts or
    /// staged files that no listing shows. For an object that was announced and never committed.
    ///
    /// # Errors
    /// Some data may remain. The call can be retried.
    pub fn discard<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(async move {
            self.delete(key).await?;
            let call = Call { operation: Operation::Sweep, key, bytes: 0, repeat: RetryPolicy::Idempotent };
            let orphans =
                self.inner.attempts.run(call, |_| self.inner.backend.orphans(Some(key), i64::MAX)).await?;
            for orphan in &orphans {
                self.remove_orphan(orphan).await?;
            }
            Ok(())
        })
    }

    /// Removes an empty folder, if the store has folders. The folder must have no writers, because a
    /// concurrent write could fail.
    ///
    /// # Errors
    /// The folder may still exist. The call can be retried.
    pub async fn remove_empty_folder(&self, folder: &str) -> Result<(), StoreError> {
        let call =
            Call { operation: Operation::Delete, key: folder, bytes: 0, repeat: RetryPolicy::Idempotent };
        self.checked(call, key::check(folder))?;
        self.inner.attempts.run(call, |_| self.inner.backend.remove_empty_folder(folder)).await
    }

    /// Removes the leftovers of uploads that any process started more than `older_than` ago, if the store can
    /// list them.
    ///
    /// `older_than` must exceed the duration of any upload. Other programs may share the location, so only
    /// keys that match `is_ours` or belong to [`probe`](crate::probe()) are removed.
    ///
    /// # Errors
    /// If the left-overs could not be listed; those that cannot be removed are only counted.
    pub async fn sweep(
        &self,
        older_than: Duration,
        is_ours: impl Fn(&str) -> bool,
    ) -> Result<Swept, StoreError> {
        let age_ms = i64::try_from(older_than.as_millis()).unwrap_or(i64::MAX);
        let before_ms = self.inner.clock.expiry_ms().saturating_sub(age_ms);
        let call = Call { operation: Operation::Sweep, key: "", bytes: 0, repeat: RetryPolicy::Idempotent };
        let orphans = self.inner.attempts.run(call, |_| self.inner.backend.orphans(None, before_ms)).await?;
        let mut swept = Swept::default();
        for orphan in orphans.iter().filter(|orphan| is_ours(&orphan.key) || probe::wrote(&orphan.key)) {
            match self.remove_orphan(orphan).await {
                Ok(()) => swept.removed += 1,
                Err(error) => {
                    warn!(%error, "could not remove an incomplete upload; retrying later");
                    swept.failed += 1;
                }
            }
        }
        if swept != Swept::default() {
            info!(
                store = self.url(),
                removed = swept.removed,
                failed = swept.failed,
                "cleaned up incomplete uploads"
            );
        }
        Ok(swept)
    }

    /// Whether the bucket has versioning enabled or suspended. `None` if this kind of store has no versioning, and
    /// an error if the store does not say. A denial is common, so the request is neither retried nor counted in the metrics.
    pub async fn keeps_versions(&self) -> Option<Result<bool, StoreError>> {
        let answer = tokio::time::timeout(VERSIONING_LIMIT, self.inner.backend.keeps_versions()?).await;
        let answer = answer.unwrap_or_else(|_| Err(AttemptError::none(ErrorKind::Timeout, "")));
        let call =
            Call { operation: Operation::Get, key: "?versioning", bytes: 0, repeat: RetryPolicy::Never };
        Some(answer.map_err(|failure| self.inner.attempts.error(call, 1, failure.of_read())))
    }

    /// Counters since the store was opened.
    pub fn metrics(&self) -> StoreSnapshot {
        metrics::StoreSnapshot {
            upload_bytes_in_flight: self.inner.uploads.in_flight()
                + self.inner.background_uploads.in_flight(),
            download_bytes_in_flight: self.inner.downloads.in_flight(),
            credentials_end_ms: self.inner.backend.credentials_end_ms(),
            ..self.inner.attempts.metrics.snapshot()
        }
    }

    async fn remove_orphan(&self, orphan: &Orphan) -> Result<(), StoreError> {
        let call =
            Call { operation: Operation::Sweep, key: &orphan.key, bytes: 0, repeat: RetryPolicy::Idempotent };
        self.inner.attempts.run(call, |_| self.inner.backend.remove_orphan(orphan)).await?;
        self.inner.attempts.metrics.swept(1);
        Ok(())
    }

    /// Resolves a write with an unknown effect, by checking whether the object exists with our content.
    pub(crate) async fn resolve(
        &self,
        error: StoreError,
        checksum: Checksum,
        priority: Priority,
    ) -> Result<(), StoreError> {
        match self.is_ours(&error.key, checksum, priority).await {
            Ok(true) => {
                info!(key = error.key, store = self.url(), "an upload whose response was lost had succeeded");
                Ok(())
            }
            Ok(false) => Err(StoreError { kind: ErrorKind::AlreadyExists, effect: Effect::None, ..error }),
            // The object is missing or unreadable, but the attempt may still be in flight.
            Err(_) => Err(error),
        }
    }

    async fn is_ours(&self, key: &str, checksum: Checksum, priority: Priority) -> Result<bool, StoreError> {
        let size = checksum.length();
        if self.head(key).await?.size != size {
            return Ok(false);
        }
        let mut found = Checksum::default();
        let mut download = Download::new(self.clone(), priority, key, 0..size);
        while found.length() < size {
            let bytes = COMPARE_BYTES.min(size - found.length());
            found = found.append(&download.read(bytes as usize).await?);
        }
        Ok(found == checksum)
    }

    pub(crate) fn checked(&self, call: Call<'_>, check: Result<(), AttemptError>) -> Result<(), StoreError> {
        check.map_err(|failure| self.inner.attempts.error(call, 0, failure))
    }
}

fn checksum_of(parts: &[Bytes]) -> Checksum {
    parts.iter().fold(Checksum::default(), |sum, part| sum.append(part))
}

/// Rejects a short read. Either the object is too short, or the connection broke and the read can be retried.
fn whole(bytes: Bytes, expected: u64, too_short: Option<String>) -> Result<Bytes, AttemptError> {
    if let Some(detail) = too_short {
        return Err(AttemptError::none(ErrorKind::Truncated, detail));
    }
    if bytes.len() as u64 == expected {
        return Ok(bytes);
    }
    let detail = format!("received {} of {expected} bytes", bytes.len());
    Err(AttemptError::none(ErrorKind::Unavailable, detail))
}
