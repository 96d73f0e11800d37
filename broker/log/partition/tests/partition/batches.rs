//! Helpers that build, produce and consume batches.

use std::collections::BTreeSet;

use aquifer_partition::{Acks, AppendError, AppendRequest, Appended, Partition, Partitions, ReadRequest};
use aquifer_record::{BatchBuilder, BatchHeader, Batches, Compression, EndMarker, NewRecord, Records};
use bytes::BytesMut;

use crate::machine::{Node, START_MS};

/// A producer's request with acks=all.
pub(crate) fn request() -> AppendRequest {
    AppendRequest::client()
}

/// A producer's request with acks=1.
pub(crate) fn leader_request() -> AppendRequest {
    AppendRequest { acks: Acks::Leader, ..request() }
}

/// A batch with these values, one millisecond apart.
pub(crate) fn batch(values: &[&str]) -> BytesMut {
    builder(values).build()
}

/// A batch with these values from an idempotent producer.
pub(crate) fn numbered(id: i64, epoch: i16, sequence: i32, values: &[&str]) -> BytesMut {
    builder(values).producer(id, epoch, sequence).build()
}

/// A batch with these values that is part of a transaction.
pub(crate) fn transactional(id: i64, epoch: i16, sequence: i32, values: &[&str]) -> BytesMut {
    builder(values).producer(id, epoch, sequence).transactional().build()
}

fn builder(values: &[&str]) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Compression::None);
    for (timestamp_ms, value) in (START_MS..).zip(values) {
        builder.push(NewRecord { timestamp_ms, key: None, value: Some(value.as_bytes()), headers: &[] });
    }
    builder
}

/// A compressed batch with a record at each of these times.
pub(crate) fn timed(compression: Compression, timestamps: &[i64]) -> BytesMut {
    let mut builder = BatchBuilder::new(compression);
    for timestamp_ms in timestamps {
        let value = timestamp_ms.to_string();
        builder.push(NewRecord {
            timestamp_ms: *timestamp_ms,
            value: Some(value.as_bytes()),
            ..NewRecord::default()
        });
    }
    builder.build()
}

/// The request for a batch that the transaction coordinator has just verified.
pub(crate) fn admitted(partitions: &Partitions) -> AppendRequest {
    AppendRequest { admitted: Some(partitions.verification_guard().into()), ..request() }
}

/// Appends a verified batch, and waits until it is durable.
pub(crate) async fn append_admitted(node: &Node, partition: &Partition, batch: BytesMut) {
    let appended = partition.append(batch, &admitted(&node.partitions)).unwrap();
    appended.ticket.wait().await.unwrap();
}

/// Appends and waits until it is durable.
pub(crate) async fn produce(partition: &Partition, batch: BytesMut) -> Result<Appended, AppendError> {
    let appended = partition.append(batch, &request())?;
    appended.ticket.clone().wait().await.expect("the disk works");
    Ok(appended)
}

/// Returns the offset and value of each record from `from` to the high watermark, using reads of `max_bytes`.
pub(crate) async fn consume(partition: &Partition, from: i64, max_bytes: usize) -> Vec<(i64, String)> {
    let mut found = Vec::new();
    let mut next = from;
    while next < partition.high_watermark() {
        let read = partition.read(&ReadRequest::new(next, max_bytes)).await.unwrap();
        assert!(!read.records.is_empty(), "there is more up to the high watermark");
        for batch in read.records.into_iter().flat_map(Batches::new) {
            let (header, batch) = batch.unwrap();
            assert!(
                header.base_offset <= next && next < header.end_offset(),
                "batches are whole and in order"
            );
            for record in Records::new(&batch).unwrap() {
                let record = record.unwrap();
                if record.offset >= next {
                    found.push((record.offset, String::from_utf8(record.value.unwrap().to_vec()).unwrap()));
                }
            }
            next = header.end_offset();
        }
    }
    found
}

/// Returns the records that a read_committed consumer sees from `from` with reads of `max_bytes`, and its
/// final position. Like Kafka's clients, it skips the aborted transactions that each response lists.
pub(crate) async fn consume_committed(
    partition: &Partition,
    from: i64,
    max_bytes: usize,
) -> (Vec<String>, i64) {
    let (mut found, mut next) = (Vec::new(), from);
    loop {
        let request = ReadRequest { read_committed: true, ..ReadRequest::new(next, max_bytes) };
        let read = partition.read(&request).await.unwrap();
        if read.records.is_empty() {
            assert_eq!(next, read.last_stable_offset, "it gets all that is stable");
            return (found, next);
        }
        let mut aborted = read.aborted.unwrap();
        aborted.sort_by_key(|transaction| std::cmp::Reverse(transaction.first_offset));
        let mut skipped = BTreeSet::new();
        for batch in read.records.into_iter().flat_map(Batches::new) {
            let (header, batch) = batch.unwrap();
            while let Some(began) = aborted.pop_if(|aborted| aborted.first_offset <= header.last_offset()) {
                skipped.insert(began.producer_id);
            }
            if let Some(marker) = EndMarker::parse(&header, &batch).unwrap() {
                if !marker.commit {
                    skipped.remove(&marker.producer_id);
                }
            } else if !(header.is_transactional() && skipped.contains(&header.producer_id)) {
                let records = Records::new(&batch).unwrap().map(Result::unwrap);
                let values = records.filter(|record| record.offset >= next).filter_map(|record| record.value);
                found.extend(values.map(|value| String::from_utf8(value.to_vec()).unwrap()));
            }
            next = header.end_offset();
        }
    }
}

/// The headers of all batches.
pub(crate) async fn headers(partition: &Partition) -> Vec<BatchHeader> {
    let read = partition.read(&ReadRequest::new(partition.log_start_offset(), usize::MAX)).await.unwrap();
    read.records.into_iter().flat_map(Batches::new).map(|batch| batch.unwrap().0).collect()
}
