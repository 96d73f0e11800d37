//! Matches the batches for audited topics with their results, which lack the number of records.

use std::collections::VecDeque;
use std::sync::Arc;

use aquifer_audit::{Access, Direction};
use aquifer_guard::produce::{ProduceRequest, TopicKey};
use aquifer_record::BatchHeader;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;

use super::{PartitionOutcome, Target};
use crate::audit_access::Auditor;
use crate::call::Call;
use crate::errors::ApiError;

/// If a batch was refused for the audit log, keeps the producer's later batches from overtaking its retry.
pub(super) fn note_refusal(call: &Call, failure: &ApiError, (key, index): (&TopicKey, i32), records: &[u8]) {
    if failure.code != Code::KafkaStorageError.code() {
        return;
    }
    let topic = match key {
        TopicKey::Name(name) => call.context.image().topic_by_name(name).map(|topic| topic.id),
        TopicKey::Id(id) => Some(TopicId(*id)),
    };
    if let Some(Ok(partition)) = topic.map(|topic| call.context.services.partitions.get(topic, index)) {
        partition.note_refusal(records);
    }
}

/// The batches of one request whose writes have not been recorded yet. If the connection ends before a forwarded batch has its result,
/// that batch is recorded without offsets.
pub(super) struct Audited {
    auditor: Auditor,
    batches: VecDeque<Batch>,
    /// The number of each topic's results that have been seen.
    seen: Vec<usize>,
}

struct Batch {
    /// The position of its topic in the request.
    position: usize,
    topic: Arc<str>,
    partition: i32,
    last_offset_delta: i32,
    bytes: usize,
}

impl Audited {
    /// `None` if the request has no batch for an audited topic.
    pub(super) fn of(call: &Call, request: &ProduceRequest, targets: &[Target]) -> Option<Box<Self>> {
        let (audit, mut batches) = (&call.context.services.audit, VecDeque::new());
        for (position, (data, target)) in request.topics.iter().zip(targets).enumerate() {
            let Some(topic) = target.as_ref().ok().filter(|topic| audit.covers(&topic.name)) else {
                continue;
            };
            for (partition, records) in &data.partitions {
                let last_offset_delta =
                    BatchHeader::parse(records).map_or(0, |header| header.last_offset_delta);
                let (topic, partition) = (Arc::clone(&topic.name), *partition);
                batches.push_back(Batch {
                    position,
                    topic,
                    partition,
                    last_offset_delta,
                    bytes: records.len(),
                });
            }
        }
        (!batches.is_empty())
            .then(|| Box::new(Self { auditor: call.auditor(), batches, seen: vec![0; targets.len()] }))
    }

    /// Records the batches whose results have been added since the last call. The results are mostly in the order of the batches.
    pub(super) fn record(&mut self, topics: &[(TopicKey, Vec<PartitionOutcome>)]) {
        for (position, (_, outcomes)) in topics.iter().enumerate() {
            for outcome in &outcomes[std::mem::replace(&mut self.seen[position], outcomes.len())..] {
                let mut of_topic = self.batches.iter().take_while(|batch| batch.position <= position);
                let at =
                    of_topic.position(|batch| (batch.position, batch.partition) == (position, outcome.index));
                if let (Some(batch), Ok((appended, _))) =
                    (at.and_then(|at| self.batches.remove(at)), &outcome.result)
                {
                    self.write(&batch, Some(appended.base_offset).filter(|offset| *offset >= 0));
                }
            }
        }
    }

    fn write(&self, batch: &Batch, base_offset: Option<i64>) {
        let offsets = base_offset.map(|first| first..=first + i64::from(batch.last_offset_delta.max(0)));
        let access = Access { partition: batch.partition, offsets, bytes: batch.bytes };
        self.auditor.record(Direction::Write, &batch.topic, access);
    }
}

impl Drop for Audited {
    fn drop(&mut self) {
        self.batches.iter().for_each(|batch| self.write(batch, None));
    }
}
