use aquifer_options::{Kind, options, ours};
use aquifer_runtime::DamageReport;
use serde::{Deserialize, Serialize};

use crate::DiskCache;

/// The upper limit of a spool's default size.
const LARGEST_DEFAULT_BYTES: u64 = 256 << 30;
/// Number of full WALs that the reserve holds: a rolling restart of three brokers, which all use the same spools, and one more failure.
const RESERVED_TAKEOVERS: u64 = 4;
/// The lowest default of `wal.spool.max.ranges`.
const MIN_DEFAULT_RANGES: u64 = 1_000_000;
/// Twice the ranges that are waiting to be merged on a broker with 2 000 written partitions.
const RANGES_PER_BROKER: u64 = 500_000;
/// Merging makes the ranges of spooled objects at least this large.
const MERGED_RANGE_BYTES: u64 = 4_000_000;

options! {
    /// The settings of a broker's spool.
    #[derive(Clone, Debug)]
    pub struct SpoolConfig {
        /// The maximum size of the spool, in which a broker stores objects under `wal.dir` while the object store is unavailable.
        /// It includes replicas of other brokers' objects. The space is not preallocated, and the spool leaves the last GiB of
        /// the file system free. With 0, this broker spools no objects, and its producers are blocked once its WAL is full. The
        /// checkpoints that are needed to open partitions, usually a few MB, are kept in the spool regardless of this limit.
        /// Takeovers may exceed the limit by four times `wal.unoffloaded.max.bytes`, and may use three quarters of the last GiB.
        /// Default: half of the file system's free space at startup, at most 256 GiB.
        pub size_bytes: Option<u64> = ours("wal.spool.size", Kind::Bytes { min: 0, max: i64::MAX }),
        /// The maximum number of ranges in all spooled objects of the cluster. An object has one range for each partition that it
        /// contains, and each range uses about 100 bytes of memory on every node. At this limit, the spool is treated as full.
        /// Default: for each broker in the cluster, 500 000 plus 250 000 per TB of `wal.spool.size`, and at least 1 000 000 in total.
        pub max_ranges: Option<u64> = ours("wal.spool.max.ranges", Kind::Int { min: 1_000, max: i64::MAX }),
        /// The maximum size of the disk cache in `wal.dir`, which keeps the objects that this broker has written, so that replays and
        /// merges need not read the object store. The cache shrinks when the spool needs its space. It also leaves at least 2 GiB, and a
        /// fifth of the space that it could use, free. 0 disables it and deletes its files. Requires `aquifer.version` 12.
        /// Default: `wal.spool.size`, or no limit on a file system of its own, but 0 with `wal.mode=object`, or with a `file://` store on
        /// the cache's file system.
        pub cache_bytes: Option<u64> = ours("cache.disk.bytes", Kind::Bytes { min: 0, max: i64::MAX }),
    } and {
        /// The disk cache.
        pub cache: Option<DiskCache> = None,
        /// Whether the disk cache is on the spool's file system. Its space then counts as free.
        pub shares_space_with_cache: bool = true,
        /// The space that objects must leave free, because the metadata may be on the same file system.
        pub free_bytes: u64 = 1 << 30,
        /// Objects with [`Quota::Reserve`] may exceed the size by this much.
        pub reserve_bytes: u64 = 1 << 30,
        /// Marks the disk as suspect when damage is found.
        pub damage_report: Option<DamageReport> = None,
    }
}

/// The part of a spool's capacity that an object may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quota {
    /// Up to `wal.spool.size`. For new records, whose producers can wait.
    #[default]
    Ordinary,
    /// The reserve beyond that size too. For objects that a cluster with full spools needs in order to recover.
    Reserve,
}

impl SpoolConfig {
    /// Sizes the reserve for the takeovers of several brokers whose WALs each hold up to `unoffloaded_max_bytes`.
    #[must_use]
    pub fn with_reserve_for(self, unoffloaded_max_bytes: u64) -> Self {
        Self { reserve_bytes: unoffloaded_max_bytes.saturating_mul(RESERVED_TAKEOVERS), ..self }
    }

    pub(crate) fn cached_bytes(&self) -> u64 {
        let cache = self.cache.as_ref().filter(|_| self.shares_space_with_cache);
        cache.map(DiskCache::status).map_or(0, |status| status.bytes - status.kept_bytes)
    }

    /// The size of a spool for which the file system has `room_bytes`, its present files included.
    pub(crate) fn limit_bytes(&self, room_bytes: u64) -> u64 {
        self.size_bytes.unwrap_or((room_bytes / 2).min(LARGEST_DEFAULT_BYTES))
    }

    /// The maximum number of spooled ranges in a cluster of `brokers`, whose spools are assumed to have `limit_bytes` each.
    pub(crate) fn range_limit(&self, brokers: u64, limit_bytes: u64) -> u64 {
        let per_broker = RANGES_PER_BROKER + limit_bytes / MERGED_RANGE_BYTES;
        self.max_ranges.unwrap_or(brokers.saturating_mul(per_broker).max(MIN_DEFAULT_RANGES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_follows_the_disk_unless_it_is_given() {
        let sizes = [40 << 30, 4 << 40].map(|room| SpoolConfig::default().limit_bytes(room));
        assert_eq!(sizes, [20 << 30, 256 << 30]);
        let given = SpoolConfig { size_bytes: Some(1 << 40), ..SpoolConfig::default() };
        assert_eq!(given.limit_bytes(4 << 40), 1 << 40);
    }

    #[test]
    fn the_range_limit_grows_with_the_cluster_unless_it_is_given() {
        let limits = [1, 3, 30].map(|brokers| SpoolConfig::default().range_limit(brokers, 1_000_000_000_000));
        assert_eq!(limits, [1_000_000, 2_250_000, 22_500_000]);
        let given = SpoolConfig { max_ranges: Some(5_000), ..SpoolConfig::default() };
        assert_eq!(given.range_limit(30, 1 << 40), 5_000);
    }
}
