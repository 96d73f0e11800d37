//! The memory of one broker.

use aquifer_sizing::{Budgets, CACHE_HOLD_TIME, LOG_CACHE_AGE, cache_hold_bytes, cache_queue_bytes};
use serde::Serialize;

use crate::broker::Broker;
use crate::flow::Flow;
use crate::site::Site;
use crate::units::GIB;

/// The memory of a node with the defaults of a small host and little metadata.
const BASE_BYTES: f64 = 2.0 * GIB;
/// The buffers are rarely all full. This many budgets for transfers cover the backlog, the merges and the reads.
const TRANSFER_BUDGETS: f64 = 5.0;
/// The caches of indexes and manifests grow with the block cache.
const WITH_INDEXES: f64 = 1.375;
/// The stripes of erasure-coded HDFS files in the sources of a merge, in concurrent reads and in their cache.
const STRIPES: f64 = 160.0;
/// The memory that every node needs for an object.
const BYTES_PER_OBJECT: f64 = 400.0;
/// The same for a written partition, with its ranges that are not sealed yet.
const BYTES_PER_PARTITION: f64 = 7500.0;

/// The memory of a broker at the peak, by its use.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Memory {
    /// The process itself, its buffers and its block cache.
    pub buffer_bytes: f64,
    /// The newest records.
    pub log_cache_bytes: f64,
    /// The time that these records span.
    pub log_cache_seconds: f64,
    /// The most that objects take while they wait for the disk cache or for their merge.
    pub disk_cache_bytes: f64,
    /// The metadata of the whole cluster.
    pub metadata_bytes: f64,
}

impl Memory {
    pub(crate) fn of(site: &Site, broker: &Broker, flow: &Flow) -> Self {
        let (budgets, small, rate) = (broker.budgets(), Budgets::SMALL, broker.peak_bytes_per_second);
        let transfers = TRANSFER_BUDGETS * (budgets.transfer_bytes() - small.transfer_bytes()) as f64;
        let blocks = WITH_INDEXES * (budgets.block_cache_bytes - small.block_cache_bytes) as f64;
        let log_cache_bytes = (rate * LOG_CACHE_AGE.as_secs_f64()).min(budgets.log_cache_bytes as f64);
        let held =
            (rate * CACHE_HOLD_TIME.as_secs_f64()).min(cache_hold_bytes(budgets.log_cache_bytes) as f64);
        let queued = cache_queue_bytes(budgets.backlog_bytes()) as f64;
        Self {
            buffer_bytes: BASE_BYTES + transfers + blocks + STRIPES * site.store.stripe_bytes,
            log_cache_bytes,
            log_cache_seconds: log_cache_bytes / rate,
            disk_cache_bytes: if broker.cache_bytes(site) > 0.0 { held + queued } else { 0.0 },
            metadata_bytes: flow.objects * BYTES_PER_OBJECT
                + f64::from(site.load.partitions) * BYTES_PER_PARTITION,
        }
    }

    pub(crate) fn total_bytes(&self) -> f64 {
        self.buffer_bytes + self.log_cache_bytes + self.disk_cache_bytes + self.metadata_bytes
    }

    /// The factor by which the load can grow within the host's memory. The log cache stops growing at its budget.
    pub(crate) fn growth(&self, site: &Site, broker: &Broker) -> f64 {
        let free = (site.host.memory_bytes - self.buffer_bytes - self.disk_cache_bytes).max(0.0);
        let with_full_cache = (free - broker.defaults.log_cache_bytes as f64) / self.metadata_bytes;
        with_full_cache.max(free / (self.log_cache_bytes + self.metadata_bytes))
    }
}
