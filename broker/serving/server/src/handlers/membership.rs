//! Whether a partition belongs to a producer's transaction: its leader asks the coordinator before the first batch. So no batch is left
//! behind that nobody would ever commit or abort.

use aquifer_groups::OFFSETS_TOPIC;
use aquifer_partition::Moment;
use aquifer_transactions::{Partitions, Producer, TransactionError};
use kafka_protocol::ResponseError as Code;

use super::transactional;
use crate::dispatch::Call;
use crate::errors::{self, Failure};

/// What a version of a request expects.
#[derive(Clone, Copy)]
pub(super) struct Batches {
    /// Partitions join the transaction with their first batch (KIP-890).
    pub(super) join: bool,
    /// The client knows TRANSACTION_ABORTABLE.
    pub(super) knows_abortable: bool,
    /// What has it try again.
    pub(super) retry: Code,
}

/// Asks about partitions that have no open transaction of the producer yet; when that was.
pub(super) async fn ask(
    call: &Call,
    transactional_id: &str,
    producer: Producer,
    partitions: Partitions,
    batches: Batches,
) -> Result<Moment, Failure> {
    let transactions = transactional::transactions(call)?;
    if partitions.is_empty() || !(batches.join || transactions.verifies_partitions()) {
        return Ok(call.context.services.partitions.moment());
    }
    let admitted = transactions.admit(transactional_id, producer, partitions, batches.join).await;
    admitted.map_err(|error| {
        let code = match error {
            TransactionError::ProducerFenced => Code::InvalidProducerEpoch.code(),
            TransactionError::Abortable if !batches.knows_abortable => Code::InvalidTxnState.code(),
            TransactionError::ConcurrentTransactions
            | TransactionError::NotCoordinator
            | TransactionError::LoadInProgress
            | TransactionError::NotAvailable => batches.retry.code(),
            error => errors::transaction_code(error),
        };
        Failure { code, message: error.to_string() }
    })
}

/// The same for the partition of `__consumer_offsets` that keeps a group, also if the transaction is open there.
pub(super) async fn of_group(
    call: &Call,
    transactional_id: &str,
    producer: Producer,
    group_id: &str,
    batches: Batches,
) -> Result<Moment, Failure> {
    let services = &call.context.services;
    let noted = services.partitions.moment();
    let Some(index) = services.groups.partition_of(group_id) else {
        return Err(Failure::new(batches.retry, "The coordinator of the group is not available."));
    };
    let partition = services.partitions.get_by_name(OFFSETS_TOPIC, index);
    if partition.is_ok_and(|partition| partition.has_transaction(producer.id, producer.epoch)) {
        return Ok(noted);
    }
    let partitions = Partitions::from([(OFFSETS_TOPIC.to_owned(), [index].into())]);
    ask(call, transactional_id, producer, partitions, batches).await
}
