use aquifer_options::{Kind, options, ours};

/// The most that a spool takes of a disk if the operator has not given it a size.
const LARGEST_DEFAULT_BYTES: u64 = 256 << 30;

options! {
    /// The settings of a broker's spool.
    #[derive(Clone, Debug)]
    pub struct SpoolConfig {
        /// Room below `wal.dir` for objects that wait while the object store is away, this broker's and copies of others'.
        /// It is not reserved, and the last GiB of the file system stays free. With 0 this broker takes none, and its
        /// producers wait once its WAL is full. What it takes to open partitions is kept there in any case, usually some MB.
        /// Default: half of what the file system has free at the start, at most 256 GiB.
        pub size_bytes: Option<u64> = ours("wal.spool.size", Kind::Bytes { min: 0, max: i64::MAX }),
        /// The most ranges that parked objects may have in the cluster: one for each partition in each object. Every node keeps
        /// about 100 bytes of memory for each. Beyond, the spool counts as full.
        pub max_ranges: u64 = ours("wal.spool.max.ranges", Kind::Int { min: 1_000, max: i64::MAX }).default("1000000"),
    } and {
        /// Objects leave this much of the file system free: the metadata may lie on it too.
        pub free_bytes: u64 = 1 << 30,
    }
}

impl SpoolConfig {
    /// The size of a spool for which the file system has `room_bytes`, its present files included.
    pub(crate) fn limit_bytes(&self, room_bytes: u64) -> u64 {
        self.size_bytes.unwrap_or((room_bytes / 2).min(LARGEST_DEFAULT_BYTES))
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
}
