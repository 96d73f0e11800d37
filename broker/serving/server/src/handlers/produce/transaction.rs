//! Batches that are part of a transaction.

use std::collections::BTreeSet;

use aquifer_access::{Operation, Resource};
use aquifer_guard::produce::ProduceRequest;
use aquifer_partition::{Admitted, LookupError};
use aquifer_record::BatchHeader;
use aquifer_transactions::{Partitions, Producer};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;

use super::{Target, writable};
use crate::call::Call;
use crate::context::Context;
use crate::errors::ApiError;
use crate::handlers::verification::VerifyOptions;

/// From this version on, producers know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// From this version on, a partition is added to the transaction with its first batch (KIP-890).
const JOINS_FROM: i16 = 12;

/// Partitions where the producer has no open transaction, and which the coordinator must therefore verify.
pub(super) struct Unverified {
    transactional_id: String,
    producer: Producer,
    partitions: Partitions,
    keys: BTreeSet<(TopicId, i32)>,
}

/// The coordinator's result for the partitions that were [`Unverified`].
pub(super) struct Verified {
    keys: BTreeSet<(TopicId, i32)>,
    result: Result<Admitted, ApiError>,
}

impl Verified {
    /// The result for one partition. `None` if the coordinator was not queried about it: the batch may then continue a transaction that
    /// is open in the partition, but cannot begin one.
    pub(super) fn get(&self, topic: TopicId, index: i32) -> Option<Result<Admitted, ApiError>> {
        self.keys.contains(&(topic, index)).then(|| self.result.clone())
    }
}

/// Checks that the client may use the transactional id, and that all transactional batches are from one producer.
pub(super) fn check(call: &Call, request: &ProduceRequest) -> Result<(), ApiError> {
    let mut headers = headers(request).filter(BatchHeader::is_transactional);
    let Some(first) = headers.next() else { return Ok(()) };
    let Some(transactional_id) = &request.transactional_id else {
        let message = "The request contains transactional records but no transactional ID.";
        return Err(ApiError::new(Code::TransactionalIdAuthorizationFailed, message));
    };
    call.allow(Operation::Write, Resource::TransactionalId(transactional_id))?;
    // The coordinator is asked about one producer id and epoch, and its answer is applied to all batches.
    let producer = |header: BatchHeader| (header.producer_id, header.producer_epoch);
    if headers.any(|header| producer(header) != producer(first)) {
        let message = "Transactional records contained more than one producer ID or epoch.";
        return Err(ApiError::new(Code::InvalidProducerIdMapping, message));
    }
    Ok(())
}

/// The partitions that the coordinator must verify; `None` for most requests. Topics that failed are left out, because verification
/// can add partitions to the transaction.
pub(super) fn unverified(call: &Call, request: &ProduceRequest, targets: &[Target]) -> Option<Unverified> {
    let transactional_id = request.transactional_id.as_deref()?;
    let mut unverified: Option<Unverified> = None;
    for (data, topic) in writable(request, targets) {
        for (index, records) in &data.partitions {
            let header = BatchHeader::parse(records).ok().filter(BatchHeader::is_transactional);
            let Some(BatchHeader { producer_id, producer_epoch, .. }) = header else { continue };
            match call.context.services.partitions.get(topic.id, *index) {
                Ok(partition) if partition.has_transaction(producer_id, producer_epoch) => continue,
                // The append rejects an unknown partition. If it were added to the transaction, the transaction's end would wait for it.
                Err(LookupError::UnknownPartition { .. }) => continue,
                Ok(_) | Err(_) => {}
            }
            let unverified = unverified.get_or_insert_with(|| Unverified {
                transactional_id: transactional_id.to_owned(),
                producer: Producer { id: producer_id, epoch: producer_epoch },
                partitions: Partitions::new(),
                keys: BTreeSet::new(),
            });
            unverified.partitions.entry(topic.name.to_string()).or_default().insert(*index);
            unverified.keys.insert((topic.id, *index));
        }
    }
    unverified
}

impl Unverified {
    /// Queries the coordinator.
    pub(super) async fn verify(self, call: &Call) -> Verified {
        let Self { transactional_id, producer, partitions, keys } = self;
        let result = admit(&call.context, call.version, &transactional_id, producer, partitions).await;
        Verified { keys, result }
    }
}

/// Asks the coordinator whether a Produce request of `version` may begin the transaction in `partitions`.
pub(super) async fn admit(
    context: &Context,
    version: i16,
    transactional_id: &str,
    producer: Producer,
    partitions: Partitions,
) -> Result<Admitted, ApiError> {
    let options = VerifyOptions {
        join: version >= JOINS_FROM,
        knows_abortable: version >= ABORTABLE_FROM,
        // On this error every client resends the batch without looking for another leader.
        retry: Code::NotEnoughReplicas,
    };
    let at = context.verify_partitions(transactional_id, producer, partitions, options).await?;
    Ok(Admitted { at, own_epoch: options.join })
}

fn headers(request: &ProduceRequest) -> impl Iterator<Item = BatchHeader> {
    let batches = request.topics.iter().flat_map(|topic| &topic.partitions);
    batches.filter_map(|(_, records)| BatchHeader::parse(records).ok())
}
