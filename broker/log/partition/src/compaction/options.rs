use std::time::Duration;

use aquifer_options::{Kind, NATURAL, Update, kafka, long, options};

options! {
    /// Log compaction. All of it can change while the broker runs, so it is read when it is used.
    #[derive(Clone, Debug)]
    pub struct CompactionConfig {
        /// Whether topics with `cleanup.policy=compact` are compacted. Without it they keep every record.
        pub enable: bool = kafka("log.cleaner.enable", Kind::Bool).default("true"),
        /// How many partitions of a broker are compacted at a time.
        pub threads: usize =
            kafka("log.cleaner.threads", NATURAL).default("1").update(Update::ClusterWide),
        /// Memory for the keys of the partitions that are being compacted, taken as it is needed: 25 to 50 bytes for each key. With more
        /// new keys than fit, a partition is read several times.
        pub keys_bytes: u64 = kafka("log.cleaner.dedupe.buffer.size", Kind::Bytes { min: 0, max: i64::MAX })
            .default("134217728")
            .update(Update::ClusterWide),
        /// How many bytes compaction reads and writes in a second at most. Whatever is set, it rests as long as it works, and waits while
        /// uploads are behind.
        pub bytes_per_second: f64 =
            kafka("log.cleaner.io.max.bytes.per.second", Kind::Double { min: f64::MIN, max: f64::MAX })
                .default("1.7976931348623157E308")
                .update(Update::ClusterWide),
        /// How often a broker looks for partitions to compact.
        pub interval: Duration =
            kafka("log.cleaner.backoff.ms", long(0)).default("15000").update(Update::ClusterWide),
    }
}
