use std::time::Duration;

use aquifer_options::{Kind, NATURAL, Update, kafka, long, options};

options! {
    /// Log compaction. All of it can change while the broker runs, so it is read when it is used.
    #[derive(Clone, Debug)]
    pub struct CompactionConfig {
        /// Whether topics with `cleanup.policy=compact` are compacted. If disabled, these topics retain every record.
        pub enable: bool = kafka("log.cleaner.enable", Kind::Bool).default("true"),
        /// The number of compactions that a broker runs concurrently. Each handles one large partition or a group of small ones.
        pub threads: usize =
            kafka("log.cleaner.threads", NATURAL).default("1").update(Update::ClusterWide),
        /// The maximum memory for the keys of the partitions that are being compacted. It is allocated on demand, 18 to 32 bytes
        /// per key. If a partition has more new keys than fit, compaction reads it in several passes.
        pub keys_bytes: u64 = kafka("log.cleaner.dedupe.buffer.size", Kind::Bytes { min: 0, max: i64::MAX })
            .default("134217728")
            .update(Update::ClusterWide),
        /// The maximum number of bytes per second that compaction reads and writes. Regardless of this limit, compaction is
        /// active at most half of the time, and pauses while uploads to the object store are lagging.
        pub bytes_per_second: f64 =
            kafka("log.cleaner.io.max.bytes.per.second", Kind::Double { min: f64::MIN, max: f64::MAX })
                .default("1.7976931348623157E308")
                .update(Update::ClusterWide),
        /// How often a broker checks for partitions to compact.
        pub interval: Duration =
            kafka("log.cleaner.backoff.ms", long(0)).default("15000").update(Update::ClusterWide),
    }
}

impl CompactionConfig {
    pub(super) fn is_enabled(&self) -> bool {
        self.enable && self.threads > 0
    }
}
