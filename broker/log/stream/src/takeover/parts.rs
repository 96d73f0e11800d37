//! Divides the recovered records of a takeover into parts that each fit into one metadata entry. Pure.

use aquifer_image::{
    Image, Level, MAX_COMMAND_BYTES, RecoveredObject, StreamRange, TakeOver, encode_command,
};

use super::TakeOverError;
use crate::recovery::Tails;

/// Divides `tails` into parts of at most `streams` whole streams. No part is empty.
///
/// Below [`Level::SCALE`], all records must be committed by `last_entry`, the entry that ends the segments. If they do not fit, the
/// takeover fails here, so that its retries do not fill the spool with objects that cannot be committed.
pub(super) fn split(
    image: &Image,
    last_entry: &TakeOver,
    tails: Tails,
    streams: usize,
) -> Result<Vec<Tails>, TakeOverError> {
    if tails.len() > streams && image.level() < Level::SCALE {
        return match encoded_bytes(image, last_entry, &tails) <= MAX_COMMAND_BYTES {
            true => Ok(vec![tails]),
            false => Err(TakeOverError::TooLarge { owner: last_entry.owner, partitions: tails.len() }),
        };
    }
    let mut parts = Vec::<Tails>::new();
    for (stream, tail) in tails {
        match parts.last_mut() {
            Some(part) if part.len() < streams => _ = part.insert(stream, tail),
            _ => parts.push(Tails::from([(stream, tail)])),
        }
    }
    Ok(parts)
}

/// The size of `entry` with one object that holds all of `tails`.
fn encoded_bytes(image: &Image, entry: &TakeOver, tails: &Tails) -> usize {
    let ranges = tails.iter().filter_map(|(&stream, tail)| {
        let batches = || tail.iter().map(|(_, batch)| batch);
        Some(StreamRange {
            stream,
            first: batches().next()?.first,
            end: batches().next_back()?.end,
            records: batches().map(|batch| u64::from(batch.records)).sum(),
            bytes: batches().map(|batch| batch.payload.len() as u64).sum(),
            max_timestamp_ms: batches().map(|batch| batch.max_timestamp_ms).max()?,
            replaces_older: false,
        })
    });
    let object =
        RecoveredObject { object: image.next_object(), size_bytes: u64::MAX, ranges: ranges.collect() };
    encode_command(&TakeOver { objects: vec![object], ..entry.clone() }.into()).len()
}

#[cfg(test)]
mod tests {
    use aquifer_image::Bootstrap;
    use aquifer_types::{BrokerEpoch, ClusterId, LogIndex, NodeId, StreamId};
    use bytes::Bytes;
    use uuid::Uuid;

    use super::*;
    use crate::Batch;

    /// The number of streams in each part, for a limit of 10 000.
    fn sizes(image: &Image, streams: u64) -> Result<Vec<usize>, TakeOverError> {
        let payload = Bytes::from_static(b"batch").into();
        let batch = Batch { first: 0, end: 1, records: 1, max_timestamp_ms: 1_700_000_000_000, payload };
        let tails = (1..=streams).map(|stream| (StreamId(stream), vec![(0, batch.clone())])).collect();
        let entry = TakeOver {
            node: NodeId(1),
            broker_epoch: BrokerEpoch(2),
            owner: NodeId(2),
            segments: Vec::new(),
            objects: Vec::new(),
            leaders: Vec::new(),
            now_ms: 0,
        };
        Ok(split(image, &entry, tails, 10_000)?.iter().map(Tails::len).collect())
    }

    #[test]
    fn parts_have_a_bounded_number_of_streams() {
        let mut image = Image::new();
        image.apply(LogIndex(1), &Bootstrap::new(ClusterId(Uuid::nil())).into()).expect("the image is new");
        assert!(sizes(&image, 0).expect("it can be divided").is_empty());
        assert_eq!(sizes(&image, 10_000).expect("it can be divided"), [10_000]);
        assert_eq!(sizes(&image, 20_001).expect("it can be divided"), [10_000, 10_000, 1]);
    }

    #[test]
    fn at_an_older_level_a_takeover_is_one_entry_or_reports_the_remedy() {
        let image = Image::new();
        assert_eq!(sizes(&image, 40_000).expect("it fits into one entry"), [40_000]);
        let error = sizes(&image, 60_000).expect_err("it exceeds one entry").to_string();
        assert!(error.contains("60000 partitions") && error.contains("aquifer.version=7"), "{error}");
    }
}
