use std::time::Duration;

use aquifer_options::{Kind, options, ours};

/// When a record counts as durable: only then it is acknowledged, and below the high watermark.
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
        /// Records are uploaded when this many bytes wait in the WAL.
        pub upload_bytes: u64 =
            ours("store.offload.bytes", Kind::Bytes { min: MIB, max: 1 << 30 }).default("32MiB"),
        /// Records are uploaded when the oldest has waited this long.
        pub upload_age: Duration =
            ours("store.offload.interval.ms", Kind::Int { min: 100, max: 3_600_000 }).default("30000"),
        /// How long a start waits for a store that does not answer if `wal.dir` is new or `wal.mode=object`; then it ends
        /// with an error. A broker with a spool starts as soon as others' records wait in theirs. Wrong credentials or a missing bucket end such a start immediately, and another cluster's store ends any start.
        pub store_wait: Duration =
            ours("store.start.wait.ms", Kind::Int { min: 1_000, max: 86_400_000 }).default("60000"),
        /// An object that nobody needs any more is deleted after this delay, so that reads that began before can end.
        pub removal_delay_ms: i64 =
            ours("store.delete.delay.ms", Kind::Int { min: 0, max: i64::MAX }).default("300000"),
        /// How long records stay in the WAL's files after they were uploaded, for a rescue by hand: some stores can lose a
        /// PUT they just acknowledged in a power cut. Nothing reads them back by itself yet. Gives way, oldest first, while
        /// the WAL is more than half full or what its mirrors take more than a quarter: what is not uploaded yet has
        /// nowhere else to be.
        pub retain_after_offload: Duration =
            ours("wal.retain.after.offload.ms", Kind::Int { min: 0, max: i64::MAX }).default("60000"),
        /// The most that may wait for upload, in the WAL and in memory. While the store is away the spool takes
        /// what is uploaded (`wal.spool.size`), and this fills only once that is full.
        /// From 70 % on producers are slowed down (`throttle_time_ms`, KIP-219), from 90 % on they wait, and are refused
        /// with a retriable error if that takes long. While the store works, about four times `store.offload.bytes` wait.
        pub unoffloaded_max_bytes: u64 =
            ours("wal.unoffloaded.max.bytes", Kind::Bytes { min: 16 * MIB, max: i64::MAX }).default("256MiB"),
        /// For one start: go on although the WAL directory is empty and the lost one had records that are nowhere else, in
        /// the log or in the spool. They are given up.
        pub accept_blank_wal: bool = ours("wal.accept.blank", Kind::Bool).default("false"),
        /// For one start: use the store although it is older or newer than the metadata, as after a restore of either
        /// from a backup. The error that refuses the store names the value. Records in objects that the store lacks are lost, and
        /// any other cluster that uses the store exits.
        pub accept_store_state: Option<String> = ours("store.accept.state", Kind::Text),
        /// Memory that keeps the newest records for consumers near the tail, in bytes; what waits for upload is kept in any
        /// case, and counts.
        pub tail_cache_bytes: u64 =
            ours("cache.log.bytes", Kind::Bytes { min: MIB, max: i64::MAX }).default("32MiB"),
        /// Memory for blocks read from the object store, in bytes.
        pub block_cache_bytes: u64 =
            ours("cache.block.bytes", Kind::Bytes { min: 8 * MIB, max: i64::MAX }).default("64MiB"),
    } and {
        /// When a record counts as durable. With [`Durability::Store`] producers wait for the upload, so `upload_age` should be
        /// short.
        pub durability: Durability = Durability::Wal,
        /// Maximum number of concurrent uploads. They are committed in order.
        pub uploads_in_flight: usize = 4,
        /// How long an upload may take until it is committed. After that its object is deleted.
        pub prepared_limit: Duration = Duration::from_secs(3600),
        /// Memory for the indexes of objects.
        pub index_cache_bytes: u64 = 8 << 20,
        /// Minimum number of adjacent small ranges of a stream that are merged into one.
        pub merge_from: usize = 16,
        /// Interval between two searches for unreferenced objects and for ranges to merge, and between two store generations.
        pub sweep_interval: Duration = Duration::from_secs(10),
        /// Interval between two searches of the store for objects and unfinished uploads that the metadata does not know, and
        /// of the metadata for mostly unused objects.
        pub leftover_interval: Duration = Duration::from_secs(3600),
    }
}
