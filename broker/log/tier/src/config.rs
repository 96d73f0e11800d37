//! The options of streams, their objects and the maintenance of these objects.

use std::time::Duration;

use aquifer_image::MAX_RANGES_PER_MANIFEST;
use aquifer_options::{Kind, options, ours};
use aquifer_sizing::FinalSizes;

/// When a record counts as durable. Only then is it acknowledged and below the high watermark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once enough copies of the WAL's segment have it.
    Wal,
    /// Once it is in a committed object (`wal.mode=object`). The WAL is a buffer then, and not listed in the metadata. Whatever a
    /// process leaves in it was not acknowledged, and is dropped.
    Store,
}

const MIB: i64 = 1 << 20;

options! {
    /// The limits of a broker's streams.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct StreamsConfig {
        /// The broker uploads records to the object store when this many bytes are waiting in the WAL. Unless this option is set,
        /// uploads grow to up to four times the default in a cluster with many written partitions, a high rate, or more than a
        /// million objects.
        pub upload_bytes: u64 =
            ours("store.offload.bytes", Kind::Bytes { min: MIB, max: 1 << 30 }).default("32MiB"),
        /// The maximum number of concurrent uploads of `store.offload.bytes` each. A broker accepts at most this many uploads per
        /// round trip of a PUT request. Raise `store.upload.bytes.in.flight` and `wal.unoffloaded.max.bytes` in proportion.
        /// The default grows with the host, but the broker then exceeds 4 uploads only while the store keeps up.
        pub uploads_in_flight: usize =
            ours("store.offload.max.in.flight", Kind::Int { min: 1, max: 256 }).default("4"),
        /// The broker uploads records to the object store when the oldest one has waited this long.
        pub upload_age: Duration =
            ours("store.offload.interval.ms", Kind::Int { min: 100, max: 3_600_000 }).default("30000"),
        /// How long a starting broker waits for an unresponsive object store before it exits with an error. Applies if `wal.dir`
        /// is new or `wal.mode=object`. A broker with a spool stops waiting and starts as soon as other brokers have spooled
        /// records. Invalid credentials or a missing bucket fail such a start immediately, and a store that belongs to another
        /// cluster fails every start.
        pub store_wait: Duration =
            ours("store.start.wait.ms", Kind::Int { min: 1_000, max: 86_400_000 }).default("60000"),
        /// The delay before an unreferenced object is deleted, so that reads in progress can complete.
        pub removal_delay_ms: i64 =
            ours("store.delete.delay.ms", Kind::Int { min: 0, max: i64::MAX }).default("300000"),
        /// How long the broker delays trimming the WAL after records were uploaded and committed. The only effect is that their
        /// space in the WAL files is not reused during this time: the broker never reads these records back, and Aquifer has no
        /// tool that restores a lost object from them. Records are trimmed earlier, oldest first, while the WAL is more than half
        /// full or more than a quarter of the space that its mirrors grant is used, and while a mirrored WAL holds more than 64 MiB.
        pub retain_after_offload: Duration =
            ours("wal.retain.after.offload.ms", Kind::Int { min: 0, max: i64::MAX }).default("60000"),
        /// The maximum number of bytes that may wait for upload, in the WAL and in memory. Above 70 % of this limit, producers
        /// are throttled (`throttle_time_ms`, KIP-219). Above 90 %, produce requests are blocked, and fail with a retriable error
        /// if the wait is long. In normal operation, about four times `store.offload.bytes` are waiting. While the object store
        /// is unavailable, uploads go to the spool (`wal.spool.size`), so this limit is reached only after the spool is full.
        /// After the outage, uploads from the spool take up to a quarter of it. The default grows with the host.
        pub unoffloaded_max_bytes: u64 =
            ours("wal.unoffloaded.max.bytes", Kind::Bytes { min: 16 * MIB, max: i64::MAX }).default("256MiB"),
        /// Set for one start only. Allows the broker to start with an empty WAL directory although the lost directory held the
        /// only copy of some records, in the WAL or in the spool. These records are lost permanently.
        pub accept_blank_wal: bool = ours("wal.accept.blank", Kind::Bool).default("false"),
        /// Set for one start only. Allows the broker to use an object store that is empty, or older or newer than the metadata, for example
        /// after either was restored from a backup. Use the value from the error message that rejected the store. Records in
        /// objects that neither the store nor a disk cache has are lost. The option has no effect while another cluster writes to the store.
        pub accept_store_state: Option<String> = ours("store.accept.state", Kind::Text),
        /// The size in bytes of the in-memory cache of recent records, which serves consumers near the end of the log. Records
        /// that are waiting for upload count toward this size, and remain in memory even if they exceed it. The default
        /// grows with the host, but the additional memory then holds only the records of the last 90 seconds.
        pub log_cache_bytes: u64 =
            ours("cache.log.bytes", Kind::Bytes { min: MIB, max: i64::MAX }).default("32MiB"),
        /// The size in bytes of the in-memory cache of blocks read from the object store.
        pub block_cache_bytes: u64 =
            ours("cache.block.bytes", Kind::Bytes { min: 8 * MIB, max: i64::MAX }).default("64MiB"),
        /// The target size of merged objects. Uploads of small partitions are merged into large objects in the background, and a
        /// result that is at least an eighth of this size is not merged again. Merging streams its objects, so this size does not affect memory use.
        pub merged_object_bytes: u64 =
            ours("store.merge.object.bytes", Kind::Bytes { min: 2 * MIB, max: 8 << 30 }).default("1GiB"),
        /// Uploads that contain many small ranges are merged when this many of them have accumulated. One merge reads up to twice
        /// as many uploads at the same time, each through its own connection. A lower value reduces the size of the metadata, but
        /// produces smaller ranges and objects.
        pub merge_from: usize = ours("store.merge.min.uploads", Kind::Int { min: 2, max: 128 }).default("32"),
        /// Small objects that do not contain many small ranges are merged when they reach this age. Their records are therefore
        /// written only once if they are deleted earlier.
        pub merge_age: Duration =
            ours("store.merge.age.ms", Kind::Int { min: 1_000, max: 86_400_000 }).default("1800000"),
        /// How often the broker checks for objects to merge and ranges to seal. Merging cannot be disabled, because the metadata
        /// would grow with every upload.
        pub merge_interval: Duration =
            ours("store.merge.interval.ms", Kind::Int { min: 100, max: 3_600_000 }).default("10000"),
        /// The minimum rate of a merge in bytes per second. Above this rate, a merge runs twice as fast as its records were written,
        /// or four times as fast while merging is behind. Raise it to merge old data faster, for example after an upgrade.
        pub min_merge_rate: u64 =
            ours("store.merge.min.bytes.per.second", Kind::Bytes { min: MIB, max: i64::MAX }).default("32MiB"),
        /// The number of ranges by which merging may fall behind a broker's uploads. Above it, the broker throttles its producers, and
        /// at twice this number it blocks them, because every node keeps these ranges in memory. It does not apply while the object
        /// store is unavailable. Default: 25 000 000 divided by the number of brokers, within 250 000 to 1 000 000, but at least twice
        /// the ranges of one merge.
        pub max_merge_backlog: Option<u64> =
            ours("store.merge.max.backlog.ranges", Kind::Int { min: 1_000, max: i64::MAX }),
        /// When a partition has this many merged ranges, they are moved from the metadata to a manifest in the object store.
        /// Ranges in objects below an eighth of `store.merge.object.bytes` wait for further merges instead, for up to a day. Requires
        /// `aquifer.version` 7.
        pub seal_from: usize = ours("store.seal.min.ranges", Kind::Int { min: 2, max: 4_096 }).default("16"),
    } and {
        /// When a record counts as durable. With [`Durability::Store`] producers wait for the upload, so `upload_age` should be
        /// short.
        pub durability: Durability = Durability::Wal,
        /// Uploads grow beyond `upload_bytes` to keep the ranges of all brokers below this rate. `None` fixes their size.
        pub cluster_ranges_per_second: Option<u64> = None,
        /// The smallest ranges and objects that are never merged.
        pub final_sizes: FinalSizes = FinalSizes::SMALLEST,
        /// The number of concurrent uploads falls to this value while the store is slow. `None` fixes the number.
        pub min_uploads_in_flight: Option<usize> = None,
        /// Records leave a large log cache this long after their upload. With `None`, they stay until the cache is full.
        pub log_cache_age: Option<Duration> = None,
        /// Maximum number of streams that one metadata entry of a takeover commits, and of partitions that it assigns.
        pub takeover_partitions: usize = 10_000,
        /// How long an upload may take until it is committed. After that its object is deleted.
        pub prepared_limit: Duration = Duration::from_secs(3600),
        /// Memory for the indexes of objects, for each 64 MiB of the block cache.
        pub index_cache_bytes: u64 = 8 << 20,
        /// Memory for decoded manifests, for each 64 MiB of the block cache.
        pub manifest_cache_bytes: u64 = 16 << 20,
        /// The maximum number of ranges in a manifest.
        pub manifest_ranges: usize = MAX_RANGES_PER_MANIFEST,
        /// The interval between two searches for unreferenced objects and sealed ranges, and between two store generations.
        pub sweep_interval: Duration = Duration::from_secs(10),
        /// The interval between two searches of the store for objects and incomplete uploads that the metadata does not know. A sparse
        /// object is rewritten after half of this time.
        pub leftover_interval: Duration = Duration::from_secs(3600),
    }
}

impl StreamsConfig {
    /// The maximum number of objects that one merge reads.
    pub fn max_merge_sources(&self) -> usize {
        2 * self.merge_from
    }

    /// The effective value of `store.merge.max.backlog.ranges`. A merger that just keeps up falls behind by the ranges of one pass.
    pub fn merge_backlog_limit(&self, brokers: u64, pass_ranges: u64) -> u64 {
        let share = (25_000_000 / brokers.max(1)).clamp(250_000, 1_000_000);
        self.max_merge_backlog.unwrap_or(share.max(2 * pass_ranges))
    }
}
