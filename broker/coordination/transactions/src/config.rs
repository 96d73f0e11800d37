//! What an operator may set about transactions.

use std::time::Duration;

use aquifer_options::{Kind, MILLIS, NATURAL, POSITIVE, kafka, options};

/// Name of the topic that holds the state of transactional ids.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

options! {
    /// Limits of transactions.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct TransactionConfig {
        /// The longest time-out that a transactional producer may ask for. A transaction that is open for longer than its producer's
        /// time-out is aborted.
        pub max_timeout_ms: i32 = kafka("transaction.max.timeout.ms", POSITIVE).default("900000"),
        /// How often transactions are looked for that are open for longer than their time-out.
        pub abort_interval_ms: i64 =
            kafka("transaction.abort.timed.out.transaction.cleanup.interval.ms", MILLIS).default("10000"),
        /// A transactional id that was not used for this long is forgotten.
        pub id_expiration_ms: i64 = kafka("transactional.id.expiration.ms", POSITIVE).default("604800000"),
        /// How often expired transactional ids are looked for.
        pub expiry_interval_ms: i64 =
            kafka("transaction.remove.expired.transaction.cleanup.interval.ms", MILLIS).default("3600000"),
        /// Whether a batch of a transaction is appended only after the coordinator has said that its partition belongs to the
        /// transaction. Without it a late batch of a producer that is gone can hold up `read_committed` consumers.
        pub verify_partitions: bool =
            kafka("transaction.partition.verification.enable", Kind::Bool).default("true"),
        /// Pause before a coordinator is asked again that is still ending the producer's transaction before.
        pub join_backoff: Duration = kafka("add.partitions.to.txn.retry.backoff.ms", POSITIVE).default("20"),
        /// How long it is asked again before the producer is told to come again.
        pub join_backoff_max: Duration =
            kafka("add.partitions.to.txn.retry.backoff.max.ms", NATURAL).default("100"),
    } and {
        /// Epoch of the first producer of a transactional id. The simulation raises it to reach the end of the epochs within a run.
        pub first_epoch: i16 = 0,
    }
}
