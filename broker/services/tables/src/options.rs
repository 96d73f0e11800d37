//! The options of a broker for all its tables.

use aquifer_options::{Kind, options, ours};

/// The memory of one turn, if the budget allows several.
const TURN_BYTES: usize = 128 << 20;

options! {
    /// Where tables are stored, and what they may use.
    #[derive(Clone, Debug)]
    pub struct TableOptions {
        /// URL of the warehouse, in which topics with `table.enable=true` get their Iceberg tables: `hdfs://nameservice/path`,
        /// `s3://bucket/prefix` or `file:///path`. It must be the same on all brokers, and outside `store.url`. If it has the scheme of
        /// `store.url`, the brokers access it with the same options. Otherwise, and as soon as one such option is set, they use
        /// `table.store.X` in the place of each option `store.X` of the section "Object store client".
        pub store_url: Option<String> = ours("table.store.url", Kind::Text),
        /// The memory in which a broker converts records and joins files, for all its tables together. It works on one table at a time
        /// for each 128 MiB, and on at least two. A broker without tables does not use this memory.
        pub memory_bytes: usize = ours("table.memory.bytes", Kind::Bytes { min: 32 << 20, max: 64 << 30 }).default("256MiB"),
    }
}

impl TableOptions {
    /// The URL of the warehouse, as the locations of tables begin.
    pub fn url(&self) -> Option<&str> {
        self.store_url.as_deref().map(|url| url.trim_end_matches('/')).filter(|url| !url.is_empty())
    }

    /// The turns that run at a time. With at least two, a table that waits for a slow dependency cannot stop all others.
    pub(crate) fn turns(&self) -> usize {
        (self.memory_bytes / TURN_BYTES).max(2)
    }

    /// The size of a turn's buffered rows, or of the files that it joins into one row group. The rest of its memory is for the growth
    /// of the buffers, the fetched records and the encoded row group.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.memory_bytes / self.turns() / 4
    }
}
