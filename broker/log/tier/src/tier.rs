//! All handles of the object tier, and its view of the streams above it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use aquifer_spool::{CachedCopies, Spool, Suspicion};
use aquifer_types::{ObjectId, StreamId};
use parking_lot::Mutex;

use crate::cold::ColdReader;
use crate::outage::Outage;
use crate::{Context, Fence, MergeQueue, StoreAccess, StoreSet};

/// All handles of a broker's objects. Cheap to clone. A task keeps only the handles that it uses.
#[derive(Debug, Clone)]
pub struct Tier {
    /// The broker's identity and services.
    pub context: Arc<Context>,
    /// Writes and deletes objects.
    pub access: Arc<StoreAccess>,
    /// Reads objects.
    pub cold: Arc<ColdReader>,
    /// Requests merges.
    pub merging: Arc<MergeQueue>,
    /// Counts the work of the maintenance tasks.
    pub counters: Arc<MaintenanceCounters>,
}

impl Tier {
    /// A tier with empty caches, whose store has not been verified yet. It starts no task.
    pub fn new(context: Arc<Context>, stores: StoreSet, spool: Option<Spool>) -> Self {
        let cold = Arc::new(ColdReader::new(&context, stores.clone(), spool.clone()));
        let (outage, fence) = (Outage::new(), Fence::new());
        let access = Arc::new(StoreAccess { context: Arc::clone(&context), stores, spool, outage, fence });
        let counters = Arc::clone(&cold.maintenance);
        Self { context, access, cold, merging: Arc::default(), counters }
    }

    /// The objects that were found missing from the store, and that the cluster still needs.
    pub fn missing_objects(&self) -> Vec<ObjectId> {
        let image = self.context.metadata.image();
        self.counters
            .missing_objects
            .lock()
            .iter()
            .copied()
            .filter(|object| image.is_stored(*object))
            .collect()
    }

    /// Makes all brokers keep their cached copies of these objects, and upload those that the store has lost or damaged.
    pub async fn request_healing(&self, objects: Vec<(ObjectId, Suspicion)>) -> CachedCopies {
        match &self.access.spool {
            Some(spool) => spool.keep_copies(objects).await,
            None => CachedCopies::default(),
        }
    }

    /// Records that an upload has added a range to a data stream, with this many bytes to merge.
    pub fn note_uploaded(&self, stream: StreamId, bytes: u64) {
        self.merging.note([stream]);
        if bytes > 0 && !self.access.outage.is_on() {
            self.merging.update(|backlog| backlog.uploaded(bytes));
        }
    }

    /// How much the merge backlog slows producers down, from 0 at its limit to 1, which blocks them. Cheap.
    pub fn merge_pressure(&self) -> f64 {
        let excess = self.merging.backlog_percent().saturating_sub(100).min(100);
        // In an outage, the spool is the bound. Blocked producers cause no upload that would detect an outage, but the fence's check does.
        let applies = excess > 0 && !self.access.outage.is_on() && self.access.fence.is_verified();
        if applies { excess as f64 / 100.0 } else { 0.0 }
    }
}

/// The work of the maintenance tasks since the start, for the metrics.
#[derive(Debug, Default)]
pub struct MaintenanceCounters {
    /// Objects that were deleted from the store.
    pub objects_deleted: AtomicU64,
    /// Small ranges that became part of larger ones.
    pub ranges_merged: AtomicU64,
    /// The bytes of the objects that merges have written.
    pub merged_bytes: AtomicU64,
    /// Rounds of merging or sealing that failed.
    pub merge_failures: AtomicU64,
    /// Ranges that were moved from the metadata to manifests.
    pub ranges_sealed: AtomicU64,
    /// The objects that the metadata needs, and that the store currently lacks or has with a wrong size.
    pub missing_objects: Mutex<BTreeSet<ObjectId>>,
    /// Missing or damaged objects that were uploaded again from the disk cache.
    pub objects_healed: AtomicU64,
    /// Why the objects that the disk cache keeps for the store could not be uploaded.
    pub healing_error: Mutex<Option<String>>,
}

impl MaintenanceCounters {
    /// A broker tracks no more missing objects. `aquifer store verify` finds all of them.
    pub const MAX_MISSING: usize = 1_000;

    /// Records that an object is missing, or that it is back.
    pub fn set_missing(&self, object: ObjectId, is_missing: bool) {
        let mut missing = self.missing_objects.lock();
        if !is_missing {
            missing.remove(&object);
        } else if missing.len() < Self::MAX_MISSING {
            missing.insert(object);
        }
    }
}

/// The only access of the maintenance tasks to a broker's open streams. No method waits.
pub trait OpenStreams: Send + Sync {
    /// The open data streams, in no particular order.
    fn ids(&self) -> Vec<StreamId>;

    /// Whether uploads from the WAL or from the spool are behind, so that background work should wait.
    fn are_uploads_behind(&self) -> bool;

    /// Whether producers are blocked because the WAL is full.
    fn is_wal_full(&self) -> bool;

    /// Whether a stream has batches that wait for their upload.
    fn is_dirty(&self, stream: StreamId) -> bool;

    /// Closes all streams that the metadata no longer has, and discards their batches.
    fn remove_purged(&self);
}
