use std::mem;
use std::sync::Arc;

use aquifer_checksum::{Checksum, SummedBytes};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tokio::sync::OwnedSemaphorePermit;

use crate::backend::{Session, UploadPlan};
use crate::error::{AttemptError, Effect, ErrorKind, StoreError};
use crate::key;
use crate::metrics::Operation;
use crate::retry::{Call, PriorAttempts, RetryPolicy};
use crate::store::{Priority, Store};

/// A streaming upload: [`write`](Self::write) as much as you like, then [`finish`](Self::finish) or
/// [`abort`](Self::abort). Holds a few parts in memory, never the object.
///
/// The object appears whole at the end, and only if its key is still free. After any error the upload is
/// dead: abort it and start again. An upload that is dropped may leave parts behind for
/// [`Store::sweep`] and [`Store::discard`].
#[derive(Debug)]
pub struct Upload {
    store: Store,
    priority: Priority,
    key: String,
    session: Arc<dyn Session>,
    /// Buffered bytes that do not fill a part yet.
    pending: Vec<Bytes>,
    pending_bytes: usize,
    in_flight: FuturesUnordered<BoxFuture<'static, Result<(), StoreError>>>,
    next_part: u32,
    written: Checksum,
    dead: bool,
}

impl Store {
    /// The budget that all [background uploads](Self::background_upload) share.
    pub fn background_budget_bytes(&self) -> u64 {
        self.inner.upload_limit(Priority::Background).total_bytes()
    }
}

impl Upload {
    pub(crate) fn begin(
        store: Store,
        priority: Priority,
        key: &str,
        expected_bytes: u64,
    ) -> BoxFuture<'_, Result<Self, StoreError>> {
        Box::pin(async move {
            let call = Call { operation: Operation::Upload, key, bytes: 0, repeat: RetryPolicy::Idempotent };
            store.checked(call, key::check(key))?;
            let inner = &store.inner;
            let begin = |PriorAttempts { failed_transfers, .. }| {
                inner.backend.begin(key, UploadPlan { expected_bytes, failed_transfers, priority })
            };
            let session = inner.retrier(priority).run(call, begin).await;
            if let (Err(error), Priority::Foreground) = (&session, priority) {
                store.noted(Err(error.clone()), expected_bytes)?;
            }
            Ok(Self {
                session: session?,
                priority,
                key: key.to_owned(),
                pending: Vec::new(),
                pending_bytes: 0,
                in_flight: FuturesUnordered::new(),
                next_part: 0,
                written: Checksum::default(),
                dead: false,
                store,
            })
        })
    }

    /// Bytes written so far.
    pub fn size(&self) -> u64 {
        self.written.length()
    }

    /// Appends `bytes`, and waits while too many parts are in flight. Computes their checksum only if it is
    /// not provided.
    ///
    /// # Errors
    /// The upload has failed; nothing is visible under its key.
    pub async fn write(&mut self, bytes: impl Into<SummedBytes>) -> Result<(), StoreError> {
        self.alive()?;
        let mut bytes = bytes.into();
        self.written = self.written.concat(bytes.sum());
        let mut bytes = Bytes::from(bytes);
        let part_bytes = self.store.inner.part_bytes;
        while self.pending_bytes + bytes.len() >= part_bytes {
            let piece = bytes.split_to(part_bytes - self.pending_bytes);
            self.pending.push(piece);
            self.pending_bytes = part_bytes;
            self.send_part().await?;
        }
        if !bytes.is_empty() {
            self.pending_bytes += bytes.len();
            self.pending.push(bytes);
        }
        Ok(())
    }

    /// Waits until no part is in flight. Parts make progress only while the upload is awaited, so a writer calls this method while it
    /// waits for more bytes. It is cancel safe.
    ///
    /// # Errors
    /// As for [`write`](Self::write).
    pub async fn drain(&mut self) -> Result<(), StoreError> {
        self.settle(0).await
    }

    /// Sends the remaining bytes and publishes the object, which is durable on return.
    ///
    /// # Errors
    /// [`ErrorKind::AlreadyExists`] if the key was taken meanwhile. With [`Effect::Unknown`] the object may
    /// be there, whole.
    pub fn finish(mut self) -> BoxFuture<'static, Result<(), StoreError>> {
        Box::pin(async move {
            self.alive()?;
            // An upload needs at least one part, and Garage rejects an empty part.
            if self.size() == 0 {
                let (store, key) = (self.store.clone(), self.key.clone());
                self.abort().await.map_err(|error| StoreError { effect: Effect::None, ..error })?;
                return store.put_new(&key, Vec::new()).await;
            }
            if self.pending_bytes > 0 {
                self.send_part().await?;
            }
            self.settle(0).await?;
            let call = self.call(Operation::Upload, RetryPolicy::Idempotent);
            // A large object gets more time. Other uploads keep the short limit, by which an outage is detected.
            let bytes = if self.priority == Priority::Background { self.size() } else { 0 };
            let attempts = self.store.inner.retrier(self.priority);
            let finished = attempts
                .run(Call { bytes, ..call }, |before| {
                    let complete = self.session.complete();
                    async move {
                        complete.await.map_err(|failure| {
                            // An earlier attempt whose response was lost may have completed the upload.
                            let ours = matches!(failure.kind, ErrorKind::AlreadyExists | ErrorKind::NotFound);
                            if ours && before.unknown {
                                AttemptError { effect: Effect::Unknown, ..failure }
                            } else {
                                failure
                            }
                        })
                    }
                })
                .await;
            let finished = match finished {
                Err(error) if error.effect == Effect::Unknown => {
                    self.store.resolve(error, self.written, self.priority).await
                }
                result => result,
            };
            if let Err(StoreError { effect: Effect::None, .. }) = &finished {
                // The object is certainly not ours, so discard the parts. If that fails, a sweep removes
                // them.
                let _ = attempts.run(call, |_| self.session.abort()).await;
            }
            self.noted(finished)
        })
    }

    /// Like [`finish`](Self::finish), but succeeds if an object with the same bytes already exists.
    ///
    /// # Errors
    /// As [`Store::put_again`].
    pub async fn finish_again(self) -> Result<(), StoreError> {
        let (store, written, priority) = (self.store.clone(), self.written, self.priority);
        match self.finish().await {
            Err(error) if error.kind == ErrorKind::AlreadyExists => {
                store.resolve(error, written, priority).await
            }
            finished => finished,
        }
    }

    /// Removes what was uploaded.
    ///
    /// # Errors
    /// Parts may be left for [`Store::discard`].
    pub async fn abort(mut self) -> Result<(), StoreError> {
        self.in_flight = FuturesUnordered::new();
        let call = self.call(Operation::Upload, RetryPolicy::Idempotent);
        self.store.inner.retrier(self.priority).run(call, |_| self.session.abort()).await
    }

    async fn send_part(&mut self) -> Result<(), StoreError> {
        let (parallel, priority) = (self.session.parallel(), self.priority);
        // The budget alone limits the parts of a background upload, unless the store needs them in order.
        if parallel == 1 || priority == Priority::Foreground {
            self.settle(parallel - 1).await?;
        }
        let bytes = self.pending_bytes as u64;
        let claim = self.claim(bytes).await?;
        let pieces = mem::take(&mut self.pending);
        self.pending_bytes = 0;
        let index = self.next_part;
        self.next_part += 1;
        let (session, store, key) = (Arc::clone(&self.session), self.store.clone(), self.key.clone());
        let repeat = if parallel > 1 { RetryPolicy::Idempotent } else { RetryPolicy::Never };
        self.in_flight.push(Box::pin(async move {
            let _claim = claim;
            let call = Call { operation: Operation::UploadPart, key: &key, bytes, repeat };
            store.inner.retrier(priority).run(call, |_| session.part(index, &pieces)).await
        }));
        // Start the request now, because a busy writer may not wait for this upload until the budget is used up.
        while priority == Priority::Background
            && let Some(Some(sent)) = self.in_flight.next().now_or_never()
        {
            self.part_ended(sent)?;
        }
        Ok(())
    }

    /// Waits for a share of the budget. The parts in flight continue meanwhile, because they may hold all of it.
    async fn claim(&mut self, bytes: u64) -> Result<OwnedSemaphorePermit, StoreError> {
        let limit = self.store.inner.upload_limit(self.priority).clone();
        let mut claim = std::pin::pin!(limit.claim(bytes));
        loop {
            tokio::select! {
                biased;
                claimed = &mut claim => return Ok(claimed),
                Some(sent) = self.in_flight.next() => self.part_ended(sent)?,
            }
        }
    }

    /// Waits until at most `left` parts are in flight, and therefore in memory. It is cancel safe.
    ///
    /// # Errors
    /// As for [`write`](Self::write).
    pub async fn settle(&mut self, left: usize) -> Result<(), StoreError> {
        while self.in_flight.len() > left
            && let Some(sent) = self.in_flight.next().await
        {
            self.part_ended(sent)?;
        }
        Ok(())
    }

    fn part_ended(&mut self, sent: Result<(), StoreError>) -> Result<(), StoreError> {
        let Err(error) = sent else { return Ok(()) };
        self.dead = true;
        // The other parts would hold their share of the budget until the upload is dropped.
        self.in_flight.clear();
        // A failed part has no effect, because parts are never visible.
        self.noted(Err(StoreError { effect: Effect::None, ..error }))
    }

    fn noted(&self, written: Result<(), StoreError>) -> Result<(), StoreError> {
        // The store has lost or aborted the upload. No object is missing, and a new upload can succeed.
        let written = written.map_err(|error| match error.kind {
            ErrorKind::NotFound => {
                let detail = format!("the incomplete upload no longer exists: {}", error.detail);
                StoreError { kind: ErrorKind::Unavailable, detail, ..error }
            }
            _ => error,
        });
        match self.priority {
            Priority::Foreground => self.store.noted(written, self.size()),
            // A store can reject a large object and still accept the small ones that clients depend on.
            Priority::Background => written,
        }
    }

    fn alive(&self) -> Result<(), StoreError> {
        let failure = AttemptError::none(
            ErrorKind::Invalid,
            "this upload has already failed; abort it and start a new one",
        );
        let call = self.call(Operation::Upload, RetryPolicy::Never);
        self.store.checked(call, if self.dead { Err(failure) } else { Ok(()) })
    }

    fn call(&self, operation: Operation, repeat: RetryPolicy) -> Call<'_> {
        Call { operation, key: &self.key, bytes: 0, repeat }
    }
}
