use std::time::Duration;

use aquifer_options::{Kind, Secret, options, ours};

const MAX_KEEP_MS: i64 = 366 * 24 * 3_600_000;

options! {
    /// The journal of restore points in the object store.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct JournalConfig {
        /// Whether the cluster writes restore points to the object store, from which `aquifer restore` can rebuild it after the
        /// loss of all nodes. Use the same value on all brokers. Requires `aquifer.version` 10.
        pub enable: bool = ours("store.journal.enable", Kind::Bool).default("true"),
        /// The interval between two restore points. A restore loses the writes of at most this interval, plus the time of one
        /// upload. Each restore point makes all brokers upload their WALs. Default: 30000, or `store.offload.interval.ms` if
        /// that is larger.
        pub interval: Option<Duration> =
            ours("store.journal.interval.ms", Kind::Int { min: 1_000, max: 86_400_000 }),
        /// For how long older restore points of the whole cluster are kept, for `aquifer topic restore` and `aquifer restore --at`.
        /// They are thinned with their age, and the store keeps the records that they need. With 0, only the points before a
        /// change that removes records are kept, for `delete.topic.grace.ms`. The highest value of any broker applies. Requires
        /// `aquifer.version` 13.
        pub keep_ms: i64 =
            ours("store.journal.keep.ms", Kind::Int { min: 0, max: MAX_KEEP_MS }).default("0"),
        /// The passphrase that encrypts the restore points, which contain the SCRAM keys of all users. Use the same value on all
        /// brokers, and keep a copy outside the cluster: a restore is impossible without it. By default, restore points are not
        /// encrypted, like the records beside them.
        pub secret: Option<Secret> = ours("store.journal.secret", Kind::Secret),
    } and {
        /// For how long a change of the broker's default retention or cleanup policy can be undone.
        pub undo_ms: i64 = 0,
    }
}

impl JournalConfig {
    /// The interval between two restore points on a broker that uploads at least once in `upload_age`.
    pub fn interval_with(&self, upload_age: Duration) -> Duration {
        self.interval.unwrap_or(upload_age.max(Duration::from_secs(30)))
    }
}
