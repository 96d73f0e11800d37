//! Reads from objects, for consumers that lag behind the log cache.
//!
//! ```text
//!   read(offset) ─> image or manifest ───> index cache ─> which block ─> block cache ─> batches
//!                                              │ miss                        │ miss
//!                                              └── last bytes of object      └── ranged reads of up to 4 MiB
//!                          readers of the same blocks share one fetch; read-ahead fetches before they ask
//! ```
//!
//! These caches have memory of their own, so that a consumer that reads the whole history does not evict recent batches.
//! A miss reads the disk cache if that has the object, and otherwise the store or the spool.

mod blocks;
mod cached;
mod indexes;
mod opening;
mod pages;
mod runs;
mod source;
mod whole;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aquifer_image::ObjectState;
use aquifer_spool::Spool;
use aquifer_types::ObjectId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::blocks::BlockCache;
pub use self::blocks::{RequestedBlock, block, request_blocks};
use self::cached::HeadStart;
use self::indexes::IndexCache;
pub use self::indexes::{check_range, holds, index};
use self::opening::OpeningCache;
pub use self::opening::{read_headers, state_index};
pub(crate) use self::pages::Page;
use self::pages::PageCache;
pub(crate) use self::runs::LARGEST_GAP;
pub use self::runs::{BlockLocation, BlockRun, decode as decode_block, read_run};
pub use self::source::read_excerpt;
pub use self::whole::{read_whole, reads};
use crate::{Context, RangeLocation, ReadError, StoreSet, object_of};

/// Size of a ranged read for a new reader.
pub const NARROWEST_WINDOW: u64 = 1 << 20;
/// Size of a ranged read for a reader that has read sequentially for a while.
pub const WIDEST_WINDOW: u64 = 4 << 20;
/// The requests to the store that fill the caches concurrently. The store limits their bytes.
const STORE_REQUESTS: usize = 256;
/// The same for the spool, whose channel on the internal port also serves the opening of partitions.
const SPOOL_REQUESTS: usize = 8;
/// The damaged objects that a broker remembers.
const MAX_DAMAGED: usize = 1_000;

/// The caches and counters of cold reads.
#[derive(Debug)]
pub struct ColdReader {
    /// The broker's identity and services.
    pub context: Arc<Context>,
    /// The configured object stores.
    pub stores: StoreSet,
    spool: Option<Spool>,
    indexes: IndexCache,
    blocks: BlockCache,
    pub(crate) pages: PageCache,
    store_slots: Semaphore,
    spool_slots: Semaphore,
    state_slots: Semaphore,
    opening: OpeningCache,
    own_cache_lead: HeadStart,
    store_lead: HeadStart,
    damaged: Mutex<BTreeSet<ObjectId>>,
    /// Receives the objects that a read finds missing.
    pub(crate) maintenance: Arc<crate::MaintenanceCounters>,
    /// The counters since the start.
    pub counters: Counters,
}

/// The counters of cold reads, for the metrics.
#[derive(Debug, Default)]
pub struct Counters {
    /// Blocks that were found in the cache.
    pub block_hits: AtomicU64,
    /// Blocks that had to be fetched.
    pub block_misses: AtomicU64,
    /// Ranged reads.
    pub fetches: AtomicU64,
    /// The bytes of those reads.
    pub fetched_bytes: AtomicU64,
    /// Damaged blocks, indexes and footers that were read.
    pub damaged: AtomicU64,
}

impl ColdReader {
    pub(crate) fn new(context: &Arc<Context>, stores: StoreSet, spool: Option<Spool>) -> Self {
        let config = &context.config;
        let scale = (config.block_cache_bytes / (64 << 20)).max(1);
        ColdReader {
            context: Arc::clone(context),
            stores,
            spool,
            indexes: IndexCache::new(scale * config.index_cache_bytes),
            blocks: BlockCache::new(config.block_cache_bytes),
            pages: PageCache::new(scale * config.manifest_cache_bytes),
            store_slots: Semaphore::new(STORE_REQUESTS),
            spool_slots: Semaphore::new(SPOOL_REQUESTS),
            state_slots: Semaphore::new(Semaphore::MAX_PERMITS),
            opening: OpeningCache::default(),
            own_cache_lead: HeadStart::default(),
            store_lead: HeadStart::default(),
            damaged: Mutex::default(),
            maintenance: Arc::default(),
            counters: Counters::default(),
        }
    }

    /// Whether a block is cached or being fetched.
    pub fn expects_block(&self, block: &BlockLocation) -> bool {
        self.blocks.is_expected(block.key())
    }

    /// The limit on concurrent requests for `place`. The spool never waits for the store, and opening a partition never waits for
    /// consumers.
    fn request_slots(&self, place: &RangeLocation) -> &Semaphore {
        if place.is_state {
            &self.state_slots
        } else if self.context.metadata.image().parked(place.object).is_some() {
            &self.spool_slots
        } else {
            &self.store_slots
        }
    }

    /// Drops the cached index of a deleted object.
    pub fn forget(&self, object: ObjectId) {
        self.indexes.forget(object);
    }

    /// Memory of the block cache and the index cache.
    pub fn cached_bytes(&self) -> (u64, u64) {
        (self.blocks.bytes(), self.indexes.bytes() + self.pages.bytes())
    }

    /// Empties the caches in memory.
    pub fn clear(&self) {
        self.blocks.clear();
        self.indexes.clear();
        self.pages.clear();
        self.opening.clear();
    }

    /// Empties the block cache. Readers keep the blocks that they hold.
    pub fn clear_blocks(&self) {
        self.blocks.clear();
    }

    /// The objects in the store that this process has found damaged, and that the cluster still needs.
    pub fn damaged_objects(&self) -> BTreeSet<ObjectId> {
        let (mut damaged, image) = (self.damaged.lock(), self.context.metadata.image());
        damaged.retain(|object| image.is_stored(*object));
        damaged.clone()
    }

    /// Records that an object is damaged, or that all of it has been verified.
    pub fn set_damaged(&self, object: ObjectId, is_damaged: bool) {
        let mut damaged = self.damaged.lock();
        if !is_damaged {
            damaged.remove(&object);
        } else if damaged.len() < MAX_DAMAGED {
            damaged.insert(object);
        }
    }

    fn fetched(&self, bytes: u64) {
        self.counters.fetches.fetch_add(1, Ordering::Relaxed);
        self.counters.fetched_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Counts and logs damage once per fetch, however many readers share it.
    pub(crate) fn count_damage(&self, error: ReadError) -> ReadError {
        // A spooled object is deleted as soon as it is unreferenced.
        let is_needed = |object| {
            matches!(self.context.metadata.image().object(object), Some(ObjectState::Committed { .. }))
        };
        let is_damage = match &error {
            ReadError::Damaged(_) => true,
            ReadError::Missing { key, .. } => object_of(key).is_none_or(is_needed),
            _ => false,
        };
        if let ReadError::Damaged(damage) = &error
            && let Some(object) = object_of(&damage.key)
        {
            self.set_damaged(object, true);
        }
        if let ReadError::Missing { key, .. } = &error
            && let Some(object) = object_of(key).filter(|it| self.context.metadata.image().is_stored(*it))
        {
            self.maintenance.set_missing(object, true);
        }
        if is_damage {
            self.counters.damaged.fetch_add(1, Ordering::Relaxed);
            tracing::error!(%error, "could not read an object");
        }
        error
    }
}
