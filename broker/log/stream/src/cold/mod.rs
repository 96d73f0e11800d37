//! Reads from objects, for consumers that lag behind the log cache.
//!
//! ```text
//!   read(offset) ─> image or manifest ───> index cache ─> which block ─> block cache ─> batches
//!                                              │ miss                        │ miss
//!                                              └── last bytes of object      └── one ranged read of 1-4 MiB
//!                          readers of the same blocks share one fetch; read-ahead fetches before they ask
//! ```
//!
//! These caches have memory of their own, so that a consumer that reads the whole history does not evict recent batches.

mod attachments;
mod blocks;
mod gaps;
mod indexes;
mod read;
mod read_ahead;
mod readers;
mod scan;
mod search;
mod source;
mod whole;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_client::MetadataClient;
use aquifer_image::{CommittedRange, Image, Manifest, ObjectState};
use aquifer_objects::{ErrorKind, StoreError};
use aquifer_spool::Spool;
use aquifer_types::{ClusterId, ObjectId, StreamId};
use tokio::sync::Semaphore;

use self::blocks::BlockCache;
pub(crate) use self::blocks::{block, decode as decode_block, read_run};
use self::indexes::IndexCache;
pub(crate) use self::indexes::check_range;
pub(crate) use self::read_ahead::ReadAhead;
use self::readers::Readers;
pub use self::scan::Scan;
pub(crate) use self::source::read_excerpt;
pub(crate) use self::whole::read_whole;
use crate::StoreSet;
use crate::format::ObjectIndex;
use crate::manifest::PageCache;
use crate::shared::{object_key, object_of};
use crate::{DamagedObject, ReadError, StreamsConfig};

/// Maximum number of concurrent read-aheads. Beyond it none is started, and the reader fetches when it gets there.
const READ_AHEADS_IN_FLIGHT: usize = 8;

/// The caches and counters of cold reads.
#[derive(Debug)]
pub(crate) struct ColdReader {
    stores: StoreSet,
    spool: Option<Spool>,
    metadata: MetadataClient,
    cluster: ClusterId,
    indexes: IndexCache,
    blocks: BlockCache,
    pub(crate) pages: PageCache,
    read_aheads: Arc<Semaphore>,
    readers: Readers,
    pub(crate) counters: Counters,
}

/// See [`crate::StreamStats`].
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) block_hits: AtomicU64,
    pub(crate) block_misses: AtomicU64,
    pub(crate) fetches: AtomicU64,
    pub(crate) fetched_bytes: AtomicU64,
    pub(crate) damaged: AtomicU64,
}

/// A range of a stream in an object.
#[derive(Debug, Clone, Default)]
pub(crate) struct RangeLocation {
    pub(crate) stream: StreamId,
    pub(crate) object: ObjectId,
    pub(crate) object_bytes: u64,
    pub(crate) first: u64,
    pub(crate) end: u64,
    /// Whether excerpts have it.
    pub(crate) is_state: bool,
    /// The size of the object's index and footer; 0 if it is unknown.
    pub(crate) index_bytes: u64,
    /// The range's part of the object's index, if a manifest has provided it.
    pub(crate) index: Option<Arc<ObjectIndex>>,
}

impl RangeLocation {
    /// `None` if the image has no such committed object.
    pub(crate) fn of(image: &Image, range: CommittedRange) -> Option<RangeLocation> {
        let CommittedRange { stream, first, end, object, .. } = range;
        let is_state = crate::excerpts::is_state(image, &range);
        Some(Self { stream, first, end, is_state, ..Self::of_object(image, object)? })
    }

    /// As [`of`](Self::of), but reports an object that the image no longer has as missing.
    pub(crate) fn required(image: &Image, range: CommittedRange) -> Result<Self, ReadError> {
        let CommittedRange { stream, first, end, object, .. } = range;
        Self::of(image, range).ok_or_else(|| ReadError::Missing {
            key: object_key(object),
            stream,
            first,
            end,
        })
    }

    /// A location that serves only to read the index of an object.
    pub(crate) fn of_object(image: &Image, object: ObjectId) -> Option<Self> {
        let (ObjectState::Committed { commit, .. } | ObjectState::Marked { commit: Some(commit), .. }) =
            image.object(object)?
        else {
            return None;
        };
        Some(Self {
            object,
            object_bytes: commit.size_bytes,
            index_bytes: commit.index_bytes.into(),
            ..Self::default()
        })
    }

    /// The location of a manifest. Its position is known, so the object's size and index are not needed.
    pub(crate) fn of_manifest(manifest: &Manifest) -> Self {
        let (first, end) = (manifest.summary.first, manifest.summary.end);
        Self { stream: manifest.stream, object: manifest.block.object, first, end, ..Self::default() }
    }

    /// The error for damage of this whole range, or of one block: its number, first offset and end.
    pub(crate) fn damaged(&self, block: Option<(usize, u64, u64)>, reason: String) -> ReadError {
        let (first, end) = block.map_or((self.first, self.end), |(_, first, end)| (first, end));
        ReadError::Damaged(Arc::new(DamagedObject {
            key: object_key(self.object),
            block: block.map(|(number, ..)| number),
            stream: self.stream,
            first,
            end,
            reason,
        }))
    }

    fn store_error(&self, error: StoreError) -> ReadError {
        match error.kind {
            ErrorKind::NotFound => ReadError::Missing {
                key: object_key(self.object),
                stream: self.stream,
                first: self.first,
                end: self.end,
            },
            ErrorKind::Truncated => self.damaged(None, format!("the object is truncated: {}", error.detail)),
            _ => ReadError::Store { stream: self.stream, reason: error.to_string() },
        }
    }
}

impl ColdReader {
    pub(crate) fn new(
        stores: StoreSet,
        spool: Option<Spool>,
        metadata: MetadataClient,
        cluster: ClusterId,
        config: &StreamsConfig,
    ) -> Self {
        ColdReader {
            stores,
            spool,
            metadata,
            cluster,
            indexes: IndexCache::new(config.index_cache_bytes),
            blocks: BlockCache::new(config.block_cache_bytes),
            pages: PageCache::new(config.manifest_cache_bytes),
            read_aheads: Arc::new(Semaphore::new(READ_AHEADS_IN_FLIGHT)),
            readers: Readers::new(config.block_cache_bytes),
            counters: Counters::default(),
        }
    }

    /// Drops the cached index of a deleted object.
    pub(crate) fn forget(&self, object: ObjectId) {
        self.indexes.forget(object);
    }

    /// Memory of the block cache and the index cache.
    pub(crate) fn cached_bytes(&self) -> (u64, u64) {
        (self.blocks.bytes(), self.indexes.bytes() + self.pages.bytes())
    }

    /// Empties the caches, so that the next reads go to the store.
    #[cfg(test)]
    pub(crate) fn clear(&self) {
        self.blocks.clear();
        self.indexes.clear();
        self.pages.clear();
    }

    fn fetched(&self, bytes: u64) {
        self.counters.fetches.fetch_add(1, Ordering::Relaxed);
        self.counters.fetched_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts and logs damage once per fetch, however many readers share it.
    pub(crate) fn count_damage(&self, error: ReadError) -> ReadError {
        // A parked object is deleted as soon as nobody needs it.
        let is_needed =
            |object| matches!(self.metadata.image().object(object), Some(ObjectState::Committed { .. }));
        let is_damage = match &error {
            ReadError::Damaged(_) => true,
            ReadError::Missing { key, .. } => object_of(key).is_none_or(is_needed),
            _ => false,
        };
        if is_damage {
            self.counters.damaged.fetch_add(1, Ordering::Relaxed);
            tracing::error!(%error, "could not read an object");
        }
        error
    }
}
