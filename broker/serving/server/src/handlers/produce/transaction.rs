//! Batches that are part of a transaction.

use std::collections::BTreeSet;

use aquifer_access::{Operation, Resource};
use aquifer_guard::produce::ProduceRequest;
use aquifer_partition::{Admitted, LookupError};
use aquifer_record::BatchHeader;
use aquifer_transactions::{Partitions, Producer};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;

use crate::dispatch::Call;
use crate::errors::Failure;
use crate::handlers::membership::{self, Batches};

/// From here on producers know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// From here on partitions join the transaction with their first batch (KIP-890).
const JOINS_FROM: i16 = 12;

/// Partitions where the producer has no transaction open, and the coordinator is to be asked about.
pub(super) struct Unasked {
    transactional_id: String,
    producer: Producer,
    partitions: Partitions,
    keys: BTreeSet<(TopicId, i32)>,
}

/// Whether the batches of a request belong to an open transaction.
pub(super) struct Admission(Option<Asked>);

/// What the coordinator said.
pub(super) struct Asked {
    keys: BTreeSet<(TopicId, i32)>,
    answer: Result<Admitted, Failure>,
}

impl Admission {
    pub(super) fn new(asked: Option<Asked>) -> Self {
        Self(asked)
    }

    /// When the coordinator let the batch of this partition in, or why it is refused. `None` if it was not asked: the batch may go on with
    /// a transaction that is open there, and begins none, whatever rights were given meanwhile.
    pub(super) fn of(&self, topic: TopicId, index: i32) -> Result<Option<Admitted>, Failure> {
        let asked = self.0.as_ref().filter(|asked| asked.keys.contains(&(topic, index)));
        asked.map(|asked| asked.answer.clone()).transpose()
    }
}

/// Refuses a request with transactional batches whose sender may not use the transactional id.
pub(super) fn check(call: &Call, request: &ProduceRequest) -> Result<(), Failure> {
    let mut headers = headers(request).filter(BatchHeader::is_transactional);
    let Some(first) = headers.next() else { return Ok(()) };
    let Some(transactional_id) = &request.transactional_id else {
        let message = "Transactional records without a transactional id.";
        return Err(Failure::new(Code::TransactionalIdAuthorizationFailed, message));
    };
    call.allow(Operation::Write, Resource::TransactionalId(transactional_id))?;
    // The coordinator is asked about one producer id and epoch, and its answer is applied to all batches.
    let producer = |header: BatchHeader| (header.producer_id, header.producer_epoch);
    if headers.any(|header| producer(header) != producer(first)) {
        let message = "Transactional records contained more than one producer ID or epoch.";
        return Err(Failure::new(Code::InvalidProducerIdMapping, message));
    }
    Ok(())
}

/// What the coordinator is to be asked about; `None` for most requests, and for those that are refused: to ask may have partitions join
/// the transaction.
pub(super) fn unasked(call: &Call, request: &ProduceRequest) -> Option<Unasked> {
    let transactional_id = request.transactional_id.as_deref()?;
    check(call, request).ok()?;
    let mut unasked: Option<Unasked> = None;
    for topic in &request.topics {
        let Ok((id, name)) = super::find_topic(call, &topic.key) else { continue };
        for (index, records) in &topic.partitions {
            let header = BatchHeader::parse(records).ok().filter(BatchHeader::is_transactional);
            let Some(BatchHeader { producer_id, producer_epoch, .. }) = header else { continue };
            match call.context.services.partitions.get(id, *index) {
                Ok(partition) if partition.has_transaction(producer_id, producer_epoch) => continue,
                // The append refuses it. In a transaction it would be waited for when that ends.
                Err(LookupError::UnknownPartition { .. }) => continue,
                Ok(_) | Err(_) => {}
            }
            let unasked = unasked.get_or_insert_with(|| Unasked {
                transactional_id: transactional_id.to_owned(),
                producer: Producer { id: producer_id, epoch: producer_epoch },
                partitions: Partitions::new(),
                keys: BTreeSet::new(),
            });
            unasked.partitions.entry(name.to_string()).or_default().insert(*index);
            unasked.keys.insert((id, *index));
        }
    }
    unasked
}

impl Unasked {
    /// Asks the coordinator.
    pub(super) async fn ask(self, call: &Call) -> Asked {
        let Self { transactional_id, producer, partitions, keys } = self;
        let batches = Batches {
            join: call.version >= JOINS_FROM,
            knows_abortable: call.version >= ABORTABLE_FROM,
            // Every client sends the batch again, and looks for no other leader.
            retry: Code::NotEnoughReplicas,
        };
        let answer = membership::ask(call, &transactional_id, producer, partitions, batches).await;
        Asked { keys, answer: answer.map(|at| Admitted { at, own_epoch: batches.join }) }
    }
}

fn headers(request: &ProduceRequest) -> impl Iterator<Item = BatchHeader> {
    let batches = request.topics.iter().flat_map(|topic| &topic.partitions);
    batches.filter_map(|(_, records)| BatchHeader::parse(records).ok())
}
