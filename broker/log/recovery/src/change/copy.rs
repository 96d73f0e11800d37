//! Every broker's part of a change of the store: it confirms the second store, and copies its share of the objects.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{COPY_LANES, Image, StoreCopy, StoreStep};
use aquifer_objects::{Download, ErrorKind, Operation, Store, StoreError, Upload};
use aquifer_runtime::RateLimiter;
use aquifer_tier::{is_responsible, object_key};
use aquifer_types::ObjectId;
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::Recovery;
use crate::error::Result;
use crate::service::transfer_limiter;

/// The pause of a broker that has nothing to do, or whose last attempt failed.
const PAUSE: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const COPIES_IN_FLIGHT: usize = 4;
const CHUNK_BYTES: u64 = 8 << 20;
/// The progress is recorded after this many objects, or after the bytes of this many seconds.
const BATCH_OBJECTS: usize = 256;
const BATCH_SECONDS: u64 = 2;

/// The objects that a broker copies before it records its progress.
#[derive(Debug)]
struct Batch {
    lanes: u64,
    objects: Vec<(ObjectId, u64)>,
    /// The id up to which the lanes are copied afterwards.
    next: ObjectId,
    bytes_per_second: u64,
}

impl Batch {
    /// The next batch of the unfinished lanes that `is_ours` selects. It ends before an object that is still in the spool.
    fn next(image: &Image, copy: &StoreCopy, is_ours: impl Fn(usize) -> bool) -> Option<Self> {
        let ours: Vec<_> =
            (0..COPY_LANES).filter(|lane| is_ours(*lane) && copy.lanes[*lane] < copy.end).collect();
        let from = ours.iter().map(|lane| copy.lanes[*lane]).min()?;
        let lanes = ours.iter().fold(0, |lanes, lane| lanes | 1 << lane);
        // The brokers that have finished leave their share of the rate to the others.
        let unfinished = copy.lanes.iter().filter(|next| **next < copy.end).count();
        let bytes_per_second = (copy.bytes_per_second / unfinished as u64).saturating_mul(ours.len() as u64);
        let is_due = |(object, _): &(ObjectId, u64)| {
            let lane = StoreCopy::lane_of(*object);
            lanes & (1 << lane) != 0 && *object >= copy.lanes[lane]
        };
        let (mut batch, mut bytes) =
            (Self { lanes, objects: Vec::new(), next: copy.end, bytes_per_second }, 0);
        for (object, size) in image.objects_to_copy(from).take_while(|(id, _)| *id < copy.end).filter(is_due)
        {
            let is_large = bytes > bytes_per_second.saturating_mul(BATCH_SECONDS);
            let is_full = batch.objects.len() >= if is_large { COPIES_IN_FLIGHT } else { BATCH_OBJECTS };
            if is_full || image.parked(object).is_some() {
                batch.next = object;
                break;
            }
            batch.objects.push((object, size));
            bytes += size;
        }
        (batch.next > from).then_some(batch)
    }
}

impl Recovery {
    /// Never returns.
    pub(crate) async fn follow_change(&self) {
        let mut warned = None::<Instant>;
        loop {
            let result = Box::pin(self.advance_change()).await;
            *self.change_error.lock() = result.as_ref().err().map(ToString::to_string);
            if let Err(error) = &result
                && warned.is_none_or(|warned| warned.elapsed() >= WARNING_INTERVAL)
            {
                warned = Some(Instant::now());
                warn!(%error, "this broker's part of the change of the object store has failed; retrying");
            }
            if !matches!(result, Ok(true)) {
                sleep(PAUSE).await;
            }
        }
    }

    /// Does the next piece of work. Returns whether there may be more.
    async fn advance_change(&self) -> Result<bool> {
        let (image, stores, node) =
            (self.parts.metadata.image(), self.parts.streams.stores(), self.parts.node());
        if !stores.is_current_identified(&image) {
            stores.identify(&image).await;
        }
        let Some(change) = image.store_change() else { return Ok(false) };
        // A broker that restarts after the copy no longer needs the previous store, which may be switched off.
        let is_needed = change.copy.as_ref().is_none_or(|copy| !copy.is_complete());
        // The copy only reads the previous store, so it continues although that store rejects writes.
        let mut idle = Ok(false);
        if image.unconfirmed_brokers().contains(&node) {
            match self.confirm(&image).await {
                Ok(()) => return Ok(true),
                Err(error) if is_needed => idle = Err(error),
                Err(_) => {}
            }
        }
        let Some((copy, source)) = change.copy.as_ref().zip(stores.previous(&image)) else { return idle };
        let is_ours = |lane| copy.bytes_per_second > 0 && is_responsible(&image, node, lane as u64);
        let Some(batch) = Batch::next(&image, copy, is_ours) else { return idle };

        let (pass, rate, target) = (copy.pass, copy.bytes_per_second, stores.current(&image));
        let limiter = transfer_limiter(batch.bytes_per_second);
        let copies: Vec<_> =
            batch.objects.iter().map(|&(id, size)| self.copy(source, target, id, size, &limiter)).collect();
        let copies = stream::iter(copies).buffer_unordered(COPIES_IN_FLIGHT).try_collect::<()>();
        let mut changes = self.parts.metadata.changes();
        let is_changed = |image: &Arc<Image>| {
            image.store_copy().is_none_or(|it| (it.pass, it.bytes_per_second) != (pass, rate))
        };
        tokio::select! {
            biased;
            true = async { changes.wait_for(is_changed).await.is_ok() } => return Ok(true),
            copied = copies => copied?,
        }
        // The copies are worthless if they went to a store that has been replaced.
        self.parts.streams.check_store().await?;
        self.propose(StoreStep::Copied { pass, lanes: batch.lanes, next: batch.next }).await.map(|()| true)
    }

    /// Reports that this broker can write to the second store.
    async fn confirm(&self, image: &Image) -> Result<()> {
        let (store, stores) = (self.other_store(image)?, self.parts.streams.stores());
        stores.identify(image).await;
        let Some(change) = image.store_change().filter(|_| stores.is_other_identified(image)) else {
            aquifer_tier::marker::Marker::read(store).await?;
            return Err(format!(
                "{} is not the second store of this cluster; check store.secondary.url",
                store.url()
            )
            .into());
        };
        let probe = format!("cluster-probe-{}", self.parts.node());
        store.create_empty(&probe).await?;
        store.delete(&probe).await?;
        self.propose(StoreStep::Confirm(change.other)).await
    }

    async fn copy(
        &self,
        source: &Store,
        target: &Store,
        object: ObjectId,
        size: u64,
        limiter: &RateLimiter,
    ) -> Result<()> {
        let key = object_key(object);
        let present = match target.head(&key).await {
            Ok(found) => Some(found.size),
            Err(error) if error.kind == ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        if present == Some(size) {
            return Ok(());
        }
        let copied = async {
            if present.is_some() && source.head(&key).await?.size == size {
                target.delete(&key).await?;
            }
            Box::pin(transfer(source, target, &key, size, limiter)).await
        };
        match copied.await {
            // One lost object must not block all others. The store cannot be detached unnoticed while it is missing.
            Err(error)
                if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Truncated)
                    && matches!(error.operation, Operation::Get | Operation::Head) =>
            {
                if self.parts.metadata.image().is_stored(object) {
                    warn!(%error, "could not copy an object; run `aquifer store verify` after the copy");
                }
                Ok(())
            }
            result => Ok(result?),
        }
    }
}

async fn transfer(
    source: &Store,
    target: &Store,
    key: &str,
    size: u64,
    limiter: &RateLimiter,
) -> std::result::Result<(), StoreError> {
    let mut download = source.download(key, 0..size);
    let first = read(&mut download, size.min(CHUNK_BYTES), limiter).await?;
    if size <= CHUNK_BYTES {
        return target.put_again(key, vec![first]).await;
    }
    let mut upload = target.background_upload(key, size).await?;
    if let Err(error) = stream_rest(first, &mut download, &mut upload, size, limiter).await {
        // The sweep spares the uploads of uncopied objects, so the parts of repeated attempts would accumulate.
        let _ = upload.abort().await;
        return Err(error);
    }
    upload.finish_again().await
}

async fn stream_rest(
    first: Bytes,
    download: &mut Download,
    upload: &mut Upload,
    size: u64,
    limiter: &RateLimiter,
) -> std::result::Result<(), StoreError> {
    upload.write(first).await?;
    while upload.size() < size {
        let bytes = CHUNK_BYTES.min(size - upload.size());
        let chunk = tokio::select! {
            biased;
            Err(error) = upload.drain() => return Err(error),
            chunk = read(download, bytes, limiter) => chunk?,
        };
        upload.write(chunk).await?;
    }
    Ok(())
}

async fn read(
    download: &mut Download,
    bytes: u64,
    limiter: &RateLimiter,
) -> std::result::Result<Bytes, StoreError> {
    limiter.acquire(bytes).await;
    download.read(bytes as usize).await
}
