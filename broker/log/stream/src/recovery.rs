//! Splits records that were recovered from the WAL by stream. Pure.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::Image;
use aquifer_types::StreamId;
use aquifer_wal::{Lsn, Needed, Record};

use crate::{Batch, Describe, OpenError};

/// Recovered batches that no committed object has. Each stream has its batches with their LSNs, in offset order, from its committed end
/// on.
pub(crate) type Tails = BTreeMap<StreamId, Vec<(u64, Batch)>>;

/// The filter for opening this node's WAL: the records that no committed object has. An older image only makes it keep more.
pub fn not_offloaded(image: &Image) -> Needed {
    let from = image.streams().map(|stream| (stream.id.get(), stream.end)).collect();
    Needed { from, known_below: image.next_stream().get() }
}

/// What to do if offsets of a stream are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Gaps {
    /// Fail.
    Refused,
    /// Drop the stream's later records too. An operator has accepted the loss.
    GivenUp,
}

/// Splits recovered records by stream and checks them against what the metadata has committed.
///
/// | The record | Result |
/// |---|---|
/// | belongs to a deleted stream, or is in a committed object | dropped |
/// | continues its stream | kept, unless it is not a valid batch |
/// | follows a gap in its stream | [`OpenError::Gap`], or dropped with [`Gaps::GivenUp`] |
/// | repeats offsets of its stream | [`OpenError::Overlap`] |
pub(crate) fn split(
    image: &Image,
    records: impl IntoIterator<Item = (Lsn, Record)>,
    gaps: Gaps,
    describe: Describe,
) -> Result<Tails, OpenError> {
    let mut tails = Tails::new();
    let mut ends = BTreeMap::<StreamId, u64>::new();
    let mut with_gap = BTreeSet::new();
    for (lsn, record) in records {
        let id = StreamId(record.stream);
        let Some(stream) = image.stream(id) else { continue };
        let (first, end) = (record.first_offset, record.end_offset);
        let is_offloaded = end <= stream.end;
        if is_offloaded {
            continue;
        }
        let expected = ends.get(&id).copied().unwrap_or(stream.end);
        let follows_gap = first > expected || with_gap.contains(&id);
        if follows_gap && gaps == Gaps::GivenUp {
            with_gap.insert(id);
            continue;
        }
        if follows_gap {
            return Err(OpenError::Gap { stream: id, expected, found: first });
        }
        if first < expected || end <= first {
            return Err(OpenError::Overlap { stream: id, expected, first, end });
        }
        let described = describe(&record.payload);
        let described = described.ok_or(OpenError::NotABatch { stream: id, first, end })?;
        let batch = Batch {
            first,
            end,
            records: described.records,
            max_timestamp_ms: described.max_timestamp_ms,
            payload: record.payload,
        };
        ends.insert(id, end);
        tails.entry(id).or_default().push((lsn.0, batch));
    }
    Ok(tails)
}

#[cfg(test)]
mod tests {
    use aquifer_image::{Bootstrap, Command, CreateTopic, Endpoint, RegisterBroker, SecurityProtocol};
    use aquifer_types::{ClusterId, NodeId, TopicId};
    use bytes::Bytes;
    use uuid::Uuid;

    use super::*;
    use crate::Description;

    /// A cluster with one partition, whose streams are empty; and the id of its data stream.
    fn image() -> (Image, u64) {
        let mut image = Image::new();
        let id = TopicId(Uuid::from_u128(5));
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let commands: [Command; 3] = [
            Bootstrap::new(ClusterId(Uuid::from_u128(1))).into(),
            RegisterBroker::new(NodeId(1), Uuid::from_u128(2), vec![endpoint], None).into(),
            CreateTopic {
                name: "t".to_owned(),
                id,
                replication_factor: 1,
                configs: Vec::new(),
                leaders: vec![NodeId(1)],
            }
            .into(),
        ];
        for command in commands {
            image.apply(image.applied().next(), &command).expect("valid");
        }
        let data = image.partition(id, 0).expect("created").data.get();
        (image, data)
    }

    fn describe(payload: &[u8]) -> Option<Description> {
        (payload != b"bad").then_some(Description { records: 1, max_timestamp_ms: 0 })
    }

    fn split_records(records: &[(u64, u64, u64)], payload: &'static [u8]) -> Result<Tails, OpenError> {
        split_with(Gaps::Refused, records, payload)
    }

    fn split_with(
        gaps: Gaps,
        records: &[(u64, u64, u64)],
        payload: &'static [u8],
    ) -> Result<Tails, OpenError> {
        let (image, data) = image();
        let record = |(at, &(stream, first_offset, end_offset)): (usize, &(u64, u64, u64))| {
            let stream = if stream == 0 { data } else { stream };
            let payload = Bytes::from_static(payload).into();
            (Lsn(at as u64 + 40), Record { stream, first_offset, end_offset, payload })
        };
        split(&image, records.iter().enumerate().map(record), gaps, describe)
    }

    #[test]
    fn records_continue_the_stream_and_deleted_streams_are_dropped() {
        let tails = split_records(&[(0, 0, 3), (999, 7, 8), (0, 3, 4)], b"fine").expect("contiguous");
        let tail: Vec<_> = tails.values().flatten().map(|(lsn, b)| (*lsn, b.first, b.end)).collect();
        assert_eq!(tail, [(40, 0, 3), (42, 3, 4)]);
    }

    #[test]
    fn a_gap_is_an_error_that_names_the_offsets() {
        let error = split_records(&[(0, 0, 3), (0, 5, 6)], b"fine").expect_err("3 and 4 are missing");
        assert!(matches!(error, OpenError::Gap { expected: 3, found: 5, .. }), "{error}");
        assert!(error.to_string().contains("3..5"), "{error}");
        let error = split_records(&[(0, 1, 2)], b"fine").expect_err("0 is missing");
        assert!(matches!(error, OpenError::Gap { expected: 0, found: 1, .. }), "{error}");
    }

    #[test]
    fn a_gap_that_was_given_up_ends_its_stream() {
        let records = [(0, 0, 3), (0, 5, 6), (0, 3, 4)];
        let tails = split_with(Gaps::GivenUp, &records, b"fine").expect("what is whole is kept");
        let tail: Vec<_> = tails.values().flatten().map(|(_, b)| (b.first, b.end)).collect();
        assert_eq!(tail, [(0, 3)]);
    }

    #[test]
    fn a_duplicate_is_an_error() {
        let error = split_records(&[(0, 0, 3), (0, 2, 4)], b"fine").expect_err("2 is there twice");
        assert!(matches!(error, OpenError::Overlap { expected: 3, first: 2, end: 4, .. }), "{error}");
    }

    #[test]
    fn a_payload_that_is_no_batch_is_an_error() {
        let error = split_records(&[(0, 0, 3)], b"bad").expect_err("not a batch");
        assert!(matches!(error, OpenError::NotABatch { first: 0, end: 3, .. }), "{error}");
    }
}
