//! Records the reads and writes of the topics in `audit.access.topics`.

use std::ops::RangeInclusive;
use std::sync::Arc;

use aquifer_audit::{Access, Audit, ConnectionCounters, Direction};
use aquifer_record::BatchHeader;
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;

use crate::call::Call;
use crate::errors::ApiError;
use crate::peer::Peer;

/// The offset and the size that precede each message of the formats 0 and 1.
const MESSAGE_PREFIX_BYTES: usize = 12;

impl Call {
    /// Fails while the audit log cannot record an access of a topic, if the operator has chosen that.
    pub fn require_audit(&self, topic: &str) -> Result<(), ApiError> {
        if self.context.services.audit.rejects(topic) {
            let message =
                "The broker cannot write its audit log, which this topic requires (audit.on.failure=reject).";
            return Err(ApiError::new(Code::KafkaStorageError, message));
        }
        Ok(())
    }

    /// Records that a response delivers these batches. They may begin before the offset that the client has requested.
    pub fn audit_batches(&self, topic: &Arc<str>, partition: i32, batches: &[Bytes]) {
        if !batches.is_empty() && self.context.services.audit.covers(topic) {
            let (offsets, bytes) = (batch_offsets(batches), batches.iter().map(Bytes::len).sum());
            self.auditor().record(Direction::Read, topic, Access { partition, offsets, bytes });
        }
    }

    /// Records that a response delivers a message set of format 0 or 1.
    pub(crate) fn audit_messages(&self, topic: &Arc<str>, partition: i32, messages: &[u8]) {
        if !messages.is_empty() && self.context.services.audit.covers(topic) {
            let access = Access { partition, offsets: message_offsets(messages), bytes: messages.len() };
            self.auditor().record(Direction::Read, topic, access);
        }
    }

    pub(crate) fn auditor(&self) -> Auditor {
        let audit = self.context.services.audit.clone();
        Auditor { audit, peer: Arc::clone(&self.peer), client_id: self.client_id.clone().unwrap_or_default() }
    }
}

/// Records the accesses of one request, and may outlive it.
pub(crate) struct Auditor {
    audit: Audit,
    peer: Arc<Peer>,
    client_id: StrBytes,
}

impl Auditor {
    pub(crate) fn record(&self, direction: Direction, topic: &Arc<str>, access: Access) {
        let (client_id, counters) = &mut *self.peer.audit_counters().lock();
        if *client_id != self.client_id {
            (*client_id, *counters) = (self.client_id.clone(), ConnectionCounters::default());
        }
        self.audit.record_access(counters, || self.peer.actor(client_id), (direction, topic), access);
    }
}

fn batch_offsets(batches: &[Bytes]) -> Option<RangeInclusive<i64>> {
    let (first, last) =
        (BatchHeader::parse(batches.first()?).ok()?, BatchHeader::parse(batches.last()?).ok()?);
    Some(first.base_offset..=last.base_offset + i64::from(last.last_offset_delta))
}

/// The offsets of the uncompressed messages in a set. A truncated last message counts too.
fn message_offsets(mut messages: &[u8]) -> Option<RangeInclusive<i64>> {
    let mut offsets: Option<RangeInclusive<i64>> = None;
    while let Some((prefix, rest)) = messages.split_first_chunk::<MESSAGE_PREFIX_BYTES>() {
        let (offset, size) = prefix.split_at(8);
        let offset = i64::from_be_bytes(offset.try_into().ok()?);
        offsets = Some(offsets.map_or(offset, |known| *known.start())..=offset);
        messages = rest.get(u32::from_be_bytes(size.try_into().ok()?) as usize..).unwrap_or_default();
    }
    offsets
}
