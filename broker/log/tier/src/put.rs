//! Writes an object to the store or to the spool.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_checksum::SummedBytes;
use aquifer_client::{MetadataClient, ProposeError};
use aquifer_format::{Batch, Finished, IndexEntry, ObjectWriter, Origin, Replayed, StreamKind, WrittenRange};
use aquifer_image::{Image, Level, Outcome, PrepareObjects, StreamRange};
use aquifer_objects::{ErrorKind, Store, StoreError};
use aquifer_runtime::{Backoff, Pool};
use aquifer_sizing::SINGLE_PUT_BYTES;
use aquifer_spool::{Excerpt, Filling, ObjectKind, ParkError, Quota, Spool};
use aquifer_types::{ObjectId, StreamId};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::fence::{self, WriteGuard};
use crate::marker::CheckReason;
use crate::{Context, Durability, StoreAccess, object_key, state};

const _: () =
    assert!(SINGLE_PUT_BYTES < aquifer_objects::LARGEST_PUT_BYTES as u64, "the probe must test this size");

/// Maximum number of streams in an object, so that their ranges fit into one metadata command.
pub const STREAMS_PER_OBJECT: usize = 8_000;
/// The multipart threshold for objects of small batches. Such batches are copied into larger buffers, and a
/// whole object of copies would use too much memory.
const SINGLE_PUT_SMALL_BATCHES_BYTES: u64 = 8 << 20;
/// Batches below this average size count as small.
const SMALL_BATCH_BYTES: u64 = 8 << 10;
/// Uploads with more streams have small ranges, which are merged as soon as enough uploads have accumulated.
const SHORT_LIVED_ABOVE_STREAMS: usize = 8;
/// Smaller uploads were started by their age, and accumulate slowly.
const SHORT_LIVED_FROM_BYTES: u64 = 16 << 20;
/// The number of bytes that are encoded at a time.
const PORTION_BYTES: usize = 1 << 20;
/// The number of parts in flight for an object that is written slowly.
const USUAL_PARTS_IN_FLIGHT: usize = 4;
/// The bytes per second that one part in flight is expected to carry.
const PART_RATE: f64 = (16 << 20) as f64;
/// The initial and the maximum backoff after an object could not be spooled.
const PARK_PAUSES: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(2));
/// How often the failure to spool is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// An object in the store or in the spool that is not committed yet.
pub struct WrittenObject {
    /// The object's size.
    pub object_bytes: u64,
    /// One range for each stream.
    pub ranges: Vec<WrittenRange>,
    /// The entries of the object's index.
    pub blocks: Vec<IndexEntry>,
    index_bytes: u64,
}

impl WrittenObject {
    /// The size of the index and the footer, for the commit. It is 0 while the cluster's level does not allow this field.
    pub fn index_bytes(&self, image: &Image) -> u32 {
        u32::try_from(self.index_bytes).ok().filter(|_| image.level() >= Level::SCALE).unwrap_or(0)
    }
}

/// Why an object is not in the store.
#[derive(Debug, thiserror::Error)]
pub enum PutError {
    /// Nothing was written, or the object may have gone to the wrong store.
    #[error("the object store has not been verified to belong to this cluster: {0}")]
    Unchecked(String),
    /// A request to the store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// The destination and the identity of a new object.
pub struct Target<'a> {
    /// The current store.
    pub store: &'a Store,
    /// The spool, if the object or its excerpt may be written to one.
    pub spool: Option<&'a Spool>,
    /// The ids of the object and its writer.
    pub origin: Origin,
    /// The data streams whose blocks the excerpt includes, in addition to the checkpoints. `None` if the
    /// writer distributes no excerpt.
    pub excerpted: Option<BTreeSet<u64>>,
    /// The writer's view of the metadata.
    pub metadata: &'a MetadataClient,
    /// The level that determines the object's format. It is the same for all attempts to write the object.
    pub level: Level,
}

impl<'a> Target<'a> {
    /// For an object that this process writes now.
    pub fn new(access: &'a StoreAccess, object: ObjectId) -> Self {
        let origin = Origin {
            object: object.get(),
            cluster: *access.context.cluster.get().as_bytes(),
            node: u64::from(access.context.node.get()),
            broker_epoch: access.context.broker_epoch.get(),
            created_ms: access.context.clock.wall_ms(),
        };
        let spool = access.spool.as_ref();
        // If producers wait for each upload, they must not also wait for excerpts.
        let hands_out =
            spool.is_some_and(Spool::is_known) && access.context.config.durability == Durability::Wal;
        let excerpted = hands_out.then(|| state::internal_streams(&access.context.metadata.image()));
        let metadata = &access.context.metadata;
        Self { store: access.store(), spool, origin, excerpted, metadata, level: metadata.image().level() }
    }

    /// The object's id.
    pub fn object(&self) -> ObjectId {
        ObjectId(self.origin.object)
    }

    /// Begins an object of about `bytes` bytes in the store, as a multipart upload if that exceeds `limit`.
    /// Its excerpt lets a leader replay the `replayed` batches.
    pub async fn begin(
        &self,
        bytes: u64,
        limit: u64,
        replayed: Replayed,
        kind: ObjectKind,
    ) -> Result<NewObject, StoreError> {
        let key = object_key(self.object());
        let sink = match bytes <= limit {
            true => Sink::Single { store: self.store.clone(), key, parts: Vec::new() },
            false => Sink::Streamed(Box::new(self.store.upload(&key, bytes).await?)),
        };
        Ok(self.with_sink(sink, replayed, bytes, kind))
    }

    /// As [`begin`](Self::begin), for an object of any size that must not delay uploads, and that copies committed batches of these data streams.
    pub async fn begin_in_background(&self, bytes: u64, streams: &[u64]) -> Result<NewObject, StoreError> {
        let replayed = state::uncovered(&self.metadata.image(), streams.iter().copied());
        if bytes <= SINGLE_PUT_SMALL_BATCHES_BYTES {
            return self.begin(bytes, SINGLE_PUT_SMALL_BATCHES_BYTES, replayed, ObjectKind::Merge).await;
        }
        let upload = self.store.background_upload(&object_key(self.object()), bytes).await?;
        Ok(self.with_sink(Sink::Streamed(Box::new(upload)), replayed, bytes, ObjectKind::Merge))
    }

    fn with_sink(&self, sink: Sink, replayed: Replayed, bytes: u64, kind: ObjectKind) -> NewObject {
        NewObject {
            writer: self.writer(replayed, true),
            sink,
            filling: self.spool.and_then(|spool| spool.cache()?.begin(self.object(), bytes, kind)),
            object: self.object(),
            spool: self.spool.cloned(),
            level: self.level,
            max_parts_in_flight: usize::MAX,
        }
    }

    /// If `is_replayable`, the excerpt contains the headers of the `replayed` batches, or their blocks at earlier levels.
    fn writer(&self, replayed: Replayed, is_replayable: bool) -> ObjectWriter {
        let (mut writer, has_headers) = (ObjectWriter::new(self.origin), self.level >= Level::THROUGHPUT);
        if let Some(streams) = &self.excerpted {
            let whole = replayed.keys().filter(|_| is_replayable && !has_headers);
            writer = writer.with_excerpt(streams.iter().chain(whole).copied().collect());
        }
        if has_headers { writer.with_headers(replayed, is_replayable) } else { writer }
    }
}

/// An object that is ready to be written. Every attempt produces the same bytes, in the store or in the
/// spool.
pub struct Draft<'a> {
    /// Where the object is written.
    pub target: Target<'a>,
    /// In the order of the format.
    pub batches: Vec<(StreamKind, u64, Batch)>,
    /// The batches that no checkpoint covers.
    pub replayed: Replayed,
    /// The capacity that it may use in the spool.
    pub quota: Quota,
    /// Whether no merge will replace the object.
    pub is_final: bool,
    /// The threads that copy small batches into the object. That takes long enough to delay the requests of producers.
    pub encoders: Pool,
}

impl<'a> Draft<'a> {
    /// An object that this process writes now.
    pub fn new(access: &'a StoreAccess, object: ObjectId, batches: Vec<(StreamKind, u64, Batch)>) -> Self {
        let streams = batches.chunk_by(|before, next| before.1 == next.1).map(|run| run[0].1);
        let replayed = state::uncovered(&access.context.metadata.image(), streams);
        Self {
            target: Target::new(access, object),
            batches,
            replayed,
            quota: Quota::Ordinary,
            is_final: false,
            encoders: Pool::none(),
        }
    }

    /// Writes the object to the store.
    pub async fn put(&self) -> Result<WrittenObject, StoreError> {
        let bytes: u64 = self.batches.iter().map(|(.., batch)| batch.payload.len() as u64).sum();
        let batch_bytes = (bytes / (self.batches.len() as u64).max(1)).max(1);
        let small = batch_bytes < SMALL_BATCH_BYTES;
        let limit = if small { SINGLE_PUT_SMALL_BATCHES_BYTES } else { SINGLE_PUT_BYTES };
        let streams = self.batches.chunk_by(|before, next| before.1 == next.1);
        let is_short_lived = !self.is_final
            && bytes >= SHORT_LIVED_FROM_BYTES
            && streams.filter(|run| run[0].0 == StreamKind::Data).count() > SHORT_LIVED_ABOVE_STREAMS;
        let kind = if is_short_lived { ObjectKind::ShortLived } else { ObjectKind::Upload };
        let mut object = self.target.begin(bytes, limit, self.replayed.clone(), kind).await?;
        let threads = if small { self.encoders.clone() } else { Pool::none() };
        for portion in self.batches.chunks(PORTION_BYTES.div_ceil(batch_bytes as usize)).map(<[_]>::to_vec) {
            let encode = async move {
                portion.into_iter().for_each(|(kind, stream, batch)| object.writer.add(kind, stream, batch));
                object
            };
            object = threads.run(encode, || true).await;
            object.send_portion().await?;
        }
        object.finish().await
    }

    /// Writes the object to the spool. It stays there while a replay needs its batches, so its excerpt can
    /// omit them.
    pub fn park(&self) -> BoxFuture<'_, Result<WrittenObject, ParkError>> {
        Box::pin(async move {
            let spool = self.target.spool.filter(|spool| spool.is_on()).ok_or(ParkError::Off)?;
            let (object, mut writer, mut parts) =
                (self.target.object(), self.target.writer(self.replayed.clone(), false), Vec::new());
            for (kind, stream, batch) in &self.batches {
                writer.add(*kind, *stream, batch.clone());
                parts.extend(next_portion(&mut writer).await.into_iter().flatten());
            }
            let Finished { parts: last, object_bytes, ranges, blocks, index_bytes, excerpt } =
                writer.finish();
            spool.park(object, parts.into_iter().chain(last).map(Bytes::from).collect(), self.quota).await?;
            // The spooled copies are deleted after the upload, but the excerpt stays.
            spool.keep(object, to_excerpt(excerpt)).await;
            Ok(WrittenObject { object_bytes, ranges, blocks, index_bytes })
        })
    }

    /// Spools the object, and retries until that succeeds.
    pub async fn park_until_done(&self) -> WrittenObject {
        let (mut backoff, mut logged) = (Backoff::new(PARK_PAUSES.0, PARK_PAUSES.1), None::<Instant>);
        loop {
            match self.park().await {
                Ok(written) => return written,
                Err(error) if logged.is_none_or(|logged| logged.elapsed() >= LOG_INTERVAL) => {
                    logged = Some(Instant::now());
                    warn!(%error, "could not spool an object; retrying, and the records remain in the WAL");
                }
                Err(_) => {}
            }
            sleep(backoff.next_delay()).await;
        }
    }
}

/// Takes the encoded parts once they fill a portion.
async fn next_portion(writer: &mut ObjectWriter) -> Option<Vec<SummedBytes>> {
    if writer.ready_bytes() < PORTION_BYTES {
        return None;
    }
    // Checksums take time: let producers' requests run in between.
    tokio::task::yield_now().await;
    Some(writer.take_parts())
}

/// An object that is being written to the store, batch after batch.
pub struct NewObject {
    writer: ObjectWriter,
    sink: Sink,
    filling: Option<Filling>,
    object: ObjectId,
    spool: Option<Spool>,
    level: Level,
    max_parts_in_flight: usize,
}

impl NewObject {
    /// Limits the parts in flight to the number that this rate needs. Otherwise a store that is slower than the writer would fill
    /// all of `store.background.bytes.in.flight`, just when the other uploads need more memory too.
    pub fn expect_rate(&mut self, bytes_per_second: f64) {
        self.max_parts_in_flight = ((bytes_per_second / PART_RATE) as usize).max(USUAL_PARTS_IN_FLIGHT);
    }

    /// Announces committed batches of a data stream that was not known when the object was begun, so that they can be replayed.
    pub fn begin_copy(&mut self, image: &Image, stream: StreamId) {
        if self.level >= Level::THROUGHPUT {
            self.writer.extend_replayed(state::uncovered(image, std::iter::once(stream.get())));
        }
    }

    /// Adds a batch, in the order of the format.
    pub async fn add(&mut self, kind: StreamKind, stream: u64, batch: Batch) -> Result<(), StoreError> {
        self.writer.add(kind, stream, batch);
        self.send_portion().await
    }

    /// Passes the encoded bytes on, if they fill a portion.
    async fn send_portion(&mut self) -> Result<(), StoreError> {
        let Some(portion) = next_portion(&mut self.writer).await else { return Ok(()) };
        fill(self.filling.as_ref(), &portion);
        self.sink.write(portion).await?;
        if let Sink::Streamed(upload) = &mut self.sink {
            let parts = match self.spool.as_ref().is_some_and(|spool| spool.status().waiting_objects > 0) {
                // The uploads from the spool are more urgent, and need memory too.
                true => (self.max_parts_in_flight / 4).min(USUAL_PARTS_IN_FLIGHT),
                false => self.max_parts_in_flight,
            };
            upload.settle(parts).await?;
        }
        Ok(())
    }

    /// Sends the parts that are in flight while the caller waits for more batches. It resolves only if that fails, and is cancel safe.
    pub async fn send_in_background(&mut self) -> StoreError {
        if let Sink::Streamed(upload) = &mut self.sink
            && let Err(error) = upload.drain().await
        {
            return error;
        }
        std::future::pending().await
    }

    /// Completes the object in the store, and distributes its excerpt concurrently.
    pub async fn finish(self) -> Result<WrittenObject, StoreError> {
        let Self { writer, mut sink, filling, object, spool, .. } = self;
        let Finished { parts, object_bytes, ranges, blocks, index_bytes, excerpt } = writer.finish();
        fill(filling.as_ref(), &parts);
        let stored = async {
            sink.write(parts).await?;
            sink.finish().await
        };
        let kept = async {
            if let Some(spool) = spool {
                spool.keep(object, to_excerpt(excerpt)).await;
            }
        };
        futures::future::join(stored, kept).await.0?;
        if let Some(filling) = filling {
            filling.finish();
        }
        Ok(WrittenObject { object_bytes, ranges, blocks, index_bytes })
    }
}

fn fill(filling: Option<&Filling>, parts: &[SummedBytes]) {
    if let Some(filling) = filling {
        filling.push(parts.iter().cloned().map(Bytes::from));
    }
}

/// Converts the written ranges to the form that metadata commands use.
pub fn commit_ranges(written: &[WrittenRange]) -> Vec<StreamRange> {
    let range = |range: &WrittenRange| StreamRange {
        stream: StreamId(range.stream),
        first: range.first,
        end: range.end,
        records: range.records,
        bytes: range.bytes,
        max_timestamp_ms: range.max_timestamp_ms,
        replaces_older: range.kind == StreamKind::Meta,
    };
    written.iter().map(range).collect()
}

enum Sink {
    Single { store: Store, key: String, parts: Vec<Bytes> },
    Streamed(Box<aquifer_objects::Upload>),
}

impl Sink {
    async fn write(&mut self, new: Vec<SummedBytes>) -> Result<(), StoreError> {
        match self {
            Sink::Single { parts, .. } => parts.extend(new.into_iter().map(Bytes::from)),
            Sink::Streamed(upload) => {
                for part in new {
                    upload.write(part).await?;
                }
            }
        }
        Ok(())
    }

    async fn finish(self) -> Result<(), StoreError> {
        match self {
            Sink::Single { store, key, parts } => store.put_new(&key, parts).await,
            Sink::Streamed(upload) => upload.finish().await,
        }
    }
}

/// Gets the id of a new object from the metadata.
pub async fn prepare_object(context: &Context) -> Result<ObjectId, ProposeError> {
    let command = PrepareObjects {
        node: context.node,
        broker_epoch: context.broker_epoch,
        count: 1,
        now_ms: context.clock.wall_ms(),
        time_limit_ms: i64::try_from(context.config.prepared_limit.as_millis()).unwrap_or(i64::MAX),
    };
    match context.metadata.propose(command).await? {
        Outcome::ObjectsPrepared { first, .. } => Ok(first),
        other => unreachable!("PrepareObjects is answered by ObjectsPrepared, not {other:?}"),
    }
}

/// Writes an object to the store, and checks that the store is the cluster's current one.
pub fn put_checked<'a>(
    access: &'a StoreAccess,
    draft: &'a Draft<'a>,
) -> BoxFuture<'a, Result<WrittenObject, PutError>> {
    Box::pin(async move {
        fence::ensure_ours(access).await.map_err(PutError::Unchecked)?;
        let guard = WriteGuard::new(access.store());
        let written = draft.put().await.inspect_err(|_| access.fence.distrust(CheckReason::Outage))?;
        guard.confirm(access, &object_key(draft.target.object())).await.map_err(PutError::Unchecked)?;
        Ok(written)
    })
}

/// Writes an object to the store, or to the spool while the store is unavailable. With a full spool it waits for whichever takes it first.
pub fn put_or_park<'a>(
    access: &'a StoreAccess,
    draft: &'a Draft<'a>,
) -> BoxFuture<'a, Result<WrittenObject, PutError>> {
    Box::pin(async move {
        let put = put_checked(access, draft);
        if !access.can_park() {
            return put.await;
        }
        let outage = &access.outage;
        let turn = async || outage.parking.acquire().await.expect("never closed");
        if outage.is_on() {
            let _turn = turn().await;
            if let Ok(written) = draft.park().await {
                return Ok(written);
            }
        }
        let parked = async {
            outage.noticed(access.store()).await;
            let _turn = turn().await;
            draft.park_until_done().await
        };
        let written = tokio::select! {
            biased;
            written = put => written,
            written = parked => return Ok(written),
        };
        match &written {
            Ok(_) => outage.end(),
            Err(PutError::Store(error)) if error.kind == ErrorKind::AlreadyExists => {}
            Err(error) => outage.begin(access.store(), &error.to_string()),
        }
        written
    })
}

fn to_excerpt(parts: Vec<(u64, Bytes)>) -> Excerpt {
    let mut excerpt = Excerpt::default();
    for (position, bytes) in parts {
        excerpt.push(position, bytes);
    }
    excerpt
}
