//! Keys and values of `__transaction_state`, byte for byte as Kafka writes them: its own formatter reads them.
//!
//! Facts from `transaction-coordinator/src/main/resources/common/message` of Apache Kafka. Values are written in version 1, and read in
//! versions 0 and 1.

use aquifer_coordinator::{LogRecord, Reader, SchemaError, Writer};

use crate::transaction::{NO_EPOCH, NO_ID, Partitions, Phase, Producer, Protocol, Transaction};

const KEY_VERSION: i16 = 0;
const VALUE_VERSION: i16 = 1;

const PREVIOUS_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const PROTOCOL: u32 = 2;

/// The stored value for a producer that uses [`Protocol::Two`]. Other producers have 0.
const SECOND: i16 = 2;

/// The transactional id of a record; `None` if the record is of a kind that this release does not know.
pub(crate) fn decode_key(bytes: &[u8]) -> Result<Option<String>, SchemaError> {
    let mut reader = Reader::new("TransactionLogKey", bytes);
    match reader.int16()? {
        KEY_VERSION => reader.string().map(Some),
        _ => Ok(None),
    }
}

/// The record of a transactional id, or its tombstone.
pub(crate) fn record(id: &str, transaction: Option<&Transaction>) -> LogRecord {
    let mut key = Writer::default();
    key.int16(KEY_VERSION);
    key.string(id);
    LogRecord::new(key.finish(), transaction.map(|transaction| encode(transaction).finish()))
}

fn encode(transaction: &Transaction) -> Writer {
    let mut out = Writer::default();
    out.int16(VALUE_VERSION);
    out.int64(transaction.producer.id);
    out.int16(transaction.producer.epoch);
    out.int32(transaction.timeout_ms);
    out.int8(transaction.phase.code());
    let is_empty = transaction.phase == Phase::Empty;
    out.compact_count((!is_empty).then_some(transaction.partitions.len()));
    for (topic, indexes) in transaction.partitions.iter().filter(|_| !is_empty) {
        out.compact_string(topic);
        out.compact_count(Some(indexes.len()));
        indexes.iter().for_each(|index| out.int32(*index));
        out.tagged_fields([]);
    }
    out.int64(transaction.updated_ms);
    out.int64(transaction.started_ms);
    let mut tagged = Vec::new();
    for (tag, id) in [(PREVIOUS_ID, transaction.previous_id), (NEXT_ID, transaction.next_id)] {
        if id != NO_ID {
            let mut field = Writer::default();
            field.int64(id);
            tagged.push((tag, field));
        }
    }
    if transaction.protocol == Protocol::Two {
        let mut field = Writer::default();
        field.int16(SECOND);
        tagged.push((PROTOCOL, field));
    }
    out.tagged_fields(tagged);
    out
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Transaction, SchemaError> {
    let mut reader = Reader::new("TransactionLogValue", bytes);
    let version = reader.int16()?;
    if !(0..=VALUE_VERSION).contains(&version) {
        return Err(reader.unknown_version(version));
    }
    let flexible = version >= 1;
    let producer = Producer { id: reader.int64()?, epoch: reader.int16()? };
    let timeout_ms = reader.int32()?;
    let phase = Phase::from_code(reader.int8()?).ok_or_else(|| reader.invalid())?;
    let partitions = partitions(&mut reader, flexible)?;
    let (updated_ms, started_ms) = (reader.int64()?, reader.int64()?);
    let (mut previous_id, mut next_id, mut protocol) = (NO_ID, NO_ID, Protocol::One);
    if flexible {
        reader.tagged_fields(|tag, field| {
            match tag {
                PREVIOUS_ID => previous_id = field.int64()?,
                NEXT_ID => next_id = field.int64()?,
                PROTOCOL if field.int16()? >= SECOND => protocol = Protocol::Two,
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(Transaction {
        producer,
        previous_id,
        next_id,
        last_epoch: NO_EPOCH,
        timeout_ms,
        phase,
        partitions,
        started_ms,
        updated_ms,
        protocol,
    })
}

fn partitions(reader: &mut Reader<'_>, flexible: bool) -> Result<Partitions, SchemaError> {
    let count = if flexible { reader.compact_nullable_count()? } else { reader.nullable_count()? };
    let mut partitions = Partitions::new();
    for _ in 0..count.unwrap_or(0) {
        let topic = if flexible { reader.compact_string()? } else { reader.string()? };
        let count = if flexible { reader.compact_count()? } else { reader.count()? };
        let indexes = (0..count).map(|_| reader.int32()).collect::<Result<_, _>>()?;
        partitions.insert(topic, indexes);
        if flexible {
            reader.skip_tagged_fields()?;
        }
    }
    Ok(partitions)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn transaction() -> Transaction {
        Transaction {
            producer: Producer { id: 7, epoch: 3 },
            previous_id: 7,
            next_id: NO_ID,
            last_epoch: NO_EPOCH,
            timeout_ms: 60_000,
            phase: Phase::Ongoing,
            partitions: Partitions::from([("t".to_owned(), BTreeSet::from([0, 2]))]),
            started_ms: 5,
            updated_ms: 6,
            protocol: Protocol::Two,
        }
    }

    #[test]
    fn records_are_read_as_they_were_written() {
        for phase in ["Empty", "Ongoing", "PrepareAbort", "CompleteCommit"] {
            let phase = Phase::from_name(phase).expect("Kafka's name");
            let partitions =
                if phase == Phase::Ongoing { transaction().partitions } else { Partitions::new() };
            let written = Transaction { phase, partitions, next_id: 9, ..transaction() };
            let record = record("tx", Some(&written));
            assert_eq!(decode_key(&record.key), Ok(Some("tx".to_owned())));
            let value = record.value.expect("no tombstone");
            assert_eq!(decode(&value), Ok(written));
            for end in 0..value.len() {
                assert!(decode(&value[..end]).is_err(), "cut at {end}");
            }
        }
    }

    #[test]
    fn the_bytes_are_kafkas() {
        // Written by Kafka's TransactionLogValue, version 1.
        let kafka = b"\0\x01\0\0\0\0\0\0\0\x07\0\x03\0\0\xea\x60\x01\x02\x02t\x03\0\0\0\0\0\0\0\x02\0\
            \0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x05\x02\0\x08\0\0\0\0\0\0\0\x07\x02\x02\0\x02";
        let record = record("tx", Some(&transaction()));
        assert_eq!(record.value.as_deref(), Some(&kafka[..]));
        assert_eq!(record.key, &b"\0\0\0\x02tx"[..]);
    }

    #[test]
    fn the_first_version_is_read() {
        let kafka =
            b"\0\0\0\0\0\0\0\0\0\x07\0\x03\0\0\xea\x60\x01\0\0\0\x01\0\x01t\0\0\0\x02\0\0\0\0\0\0\0\x02\
            \0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x05";
        let read = Transaction { previous_id: NO_ID, protocol: Protocol::One, ..transaction() };
        assert_eq!(decode(kafka), Ok(read));
        let empty = b"\0\0\0\0\0\0\0\0\0\x07\0\x03\0\0\xea\x60\0\xff\xff\xff\xff\0\0\0\0\0\0\0\x06\xff\xff\xff\xff\xff\xff\xff\xff";
        assert!(decode(empty).is_ok_and(|read| read.partitions.is_empty()));
    }
}
