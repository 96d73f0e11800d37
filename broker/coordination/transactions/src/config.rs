//! Options of the transaction coordinator.

use std::time::Duration;

use aquifer_options::{Kind, MILLIS, NATURAL, POSITIVE, kafka, options};

/// Name of the topic that holds the state of transactional ids.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

options! {
    /// Limits of transactions.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct TransactionConfig {
        /// Maximum `transaction.timeout.ms` that a producer can request. The coordinator aborts a transaction that stays open longer than
        /// its producer's timeout.
        pub max_timeout_ms: i32 = kafka("transaction.max.timeout.ms", POSITIVE).default("900000"),
        /// Interval between checks for transactions that have exceeded their timeout.
        pub abort_interval_ms: i64 =
            kafka("transaction.abort.timed.out.transaction.cleanup.interval.ms", MILLIS).default("10000"),
        /// Time without activity after which a transactional id expires and its state is removed.
        pub id_expiration_ms: i64 = kafka("transactional.id.expiration.ms", POSITIVE).default("604800000"),
        /// Interval between checks for expired transactional ids.
        pub expiry_interval_ms: i64 =
            kafka("transaction.remove.expired.transaction.cleanup.interval.ms", MILLIS).default("3600000"),
        /// Whether a partition leader verifies with the coordinator that the partition is part of a transaction before it appends the
        /// transaction's first batch. Without verification, a delayed batch can leave a hanging transaction that blocks `read_committed`
        /// consumers.
        pub verify_partitions: bool =
            kafka("transaction.partition.verification.enable", Kind::Bool).default("true"),
        /// Delay before a partition leader retries adding a partition to a transaction while the coordinator is still completing the
        /// producer's previous transaction.
        pub join_backoff: Duration = kafka("add.partitions.to.txn.retry.backoff.ms", POSITIVE).default("20"),
        /// Maximum total time that a partition leader retries adding a partition to a transaction before it returns a retriable error to
        /// the producer.
        pub join_backoff_max: Duration =
            kafka("add.partitions.to.txn.retry.backoff.max.ms", NATURAL).default("100"),
    } and {
        /// Epoch of the first producer of a transactional id. The simulation raises it to reach the end of the epochs within a run.
        pub first_epoch: i16 = 0,
    }
}
