//! The packed form of the commands that list ranges, from [`Level::THROUGHPUT`](crate::Level::THROUGHPUT) on.
//!
//! ```text
//!   the command without its lists (MessagePack, structs as arrays) | one table for each list | padding
//! ```
//!
//! A [`Row`] converts an item to numbers that are similar for neighbouring items, and a [`table`] stores only the bits in which
//! they differ. The arithmetic wraps, so even an invalid command is decoded unchanged, and is rejected by the image as usual.

mod table;

use aquifer_types::{ObjectId, StreamId};
use serde::de::IgnoredAny;

use self::table::{Reader, Row, Writer};
use crate::{
    Command, CommitObject, CommitRecovered, CommittedRange, Head, KeptRecords, ManifestSplit, MergeRanges,
    MergedRange, NewManifest, RecoveredObject, SealRanges, StreamRange, Summary, TakeOver, TrimStreams,
    UnsealRanges,
};

/// Appends the packed form of `command` to `bytes`. Returns `None` for a command that has no such form.
pub(crate) fn pack(command: &Command, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
    let mut tables = Writer::default();
    let mut recovered =
        |object: &RecoveredObject| RecoveredObject { ranges: tables.extract(&object.ranges), ..*object };
    let head: Command = match command {
        Command::TakeOver(it) => {
            TakeOver { objects: it.objects.iter().map(recovered).collect(), ..it.clone() }.into()
        }
        Command::CommitRecovered(it) => {
            CommitRecovered { object: recovered(&it.object), ..it.clone() }.into()
        }
        Command::CommitObject(it) => CommitObject { ranges: tables.extract(&it.ranges), ..*it }.into(),
        Command::MergeRanges(it) => MergeRanges { ranges: tables.extract(&it.ranges), ..*it }.into(),
        Command::SealRanges(it) => SealRanges { manifests: tables.extract(&it.manifests), ..*it }.into(),
        Command::TrimStreams(it) => TrimStreams { trims: tables.extract(&it.trims), ..*it }.into(),
        Command::UnsealRanges(it) => {
            pack_splits(&it.splits, &mut tables);
            UnsealRanges { splits: Vec::new(), ..*it }.into()
        }
        _ => return None,
    };
    rmp_serde::encode::write(&mut bytes, &head).expect("a Vec accepts every byte");
    bytes.extend_from_slice(&tables.finish());
    Some(bytes)
}

/// The inverse of [`pack`].
pub(crate) fn unpack(bytes: &[u8]) -> Result<Command, String> {
    // Skipping the head checks its lengths and finds its end. Decoding it from this reader would compile a second decoder.
    let mut tables = bytes;
    let head = rmp_serde::from_read(&mut tables).and_then(|IgnoredAny| rmp_serde::from_slice(bytes));
    let mut command: Command = head.map_err(|error| error.to_string())?;
    match fill(&mut command, &mut Reader::new(tables)) {
        Some(()) => Ok(command),
        None => Err(format!("the packed lists of {} are invalid", command.name())),
    }
}

fn fill(command: &mut Command, tables: &mut Reader<'_>) -> Option<()> {
    match command {
        Command::TakeOver(it) => {
            for object in &mut it.objects {
                object.ranges = tables.table()?;
            }
        }
        Command::CommitRecovered(it) => it.object.ranges = tables.table()?,
        Command::CommitObject(it) => it.ranges = tables.table()?,
        Command::MergeRanges(it) => it.ranges = tables.table()?,
        Command::SealRanges(it) => it.manifests = tables.table()?,
        Command::TrimStreams(it) => it.trims = tables.table()?,
        Command::UnsealRanges(it) => it.splits = unpack_splits(tables)?,
        _ => return None,
    }
    Some(())
}

/// Writes three tables: the number of items in the three parts of each split, all summaries, and all ranges.
fn pack_splits(splits: &[ManifestSplit], tables: &mut Writer) {
    let (mut counts, mut summaries, mut ranges) = (Vec::<[u64; 3]>::new(), Vec::<Summary>::new(), Vec::new());
    for ManifestSplit { before, ranges: unsealed, after } in splits {
        counts.push([before.is_some().into(), unsealed.len() as u64, after.is_some().into()]);
        summaries.extend(before.iter().chain(after));
        ranges.extend_from_slice(unsealed);
    }
    tables.extract(&counts);
    tables.extract(&summaries);
    tables.extract(&ranges);
}

fn unpack_splits(tables: &mut Reader<'_>) -> Option<Vec<ManifestSplit>> {
    let (counts, summaries, ranges): (Vec<[u64; 3]>, Vec<Summary>, Vec<CommittedRange>) =
        (tables.table()?, tables.table()?, tables.table()?);
    let (mut summaries, mut ranges) = (summaries.into_iter(), &ranges[..]);
    let mut summary = |count| if count == 0 { Some(None) } else { summaries.next().map(Some) };
    let split = |[before, count, after]: [u64; 3]| {
        let ranges = ranges.split_off(..usize::try_from(count).ok()?)?.to_vec();
        Some(ManifestSplit { before: summary(before)?, ranges, after: summary(after)? })
    };
    counts.into_iter().map(split).collect()
}

impl Row<3> for [u64; 3] {
    fn to_numbers(&self) -> Self {
        *self
    }

    fn from_numbers(numbers: Self) -> Self {
        numbers
    }
}

impl Row<2> for (StreamId, u64) {
    fn to_numbers(&self) -> [u64; 2] {
        [self.0.0, self.1]
    }

    fn from_numbers([stream, start]: [u64; 2]) -> Self {
        (StreamId(stream), start)
    }
}

/// The number of offsets in a range that have no record, which is usually 0.
fn gaps(first: u64, records: u64, end: u64) -> u64 {
    end.wrapping_sub(first).wrapping_sub(records)
}

/// The inverse of [`gaps`].
fn end(first: u64, records: u64, gaps: u64) -> u64 {
    first.wrapping_add(records).wrapping_add(gaps)
}

impl Row<7> for StreamRange {
    fn to_numbers(&self) -> [u64; 7] {
        let Self { stream, first, end, records, bytes, max_timestamp_ms: time, replaces_older } = *self;
        [
            stream.0,
            first,
            records,
            gaps(first, records, end),
            bytes,
            time.cast_unsigned(),
            replaces_older.into(),
        ]
    }

    fn from_numbers([stream, first, records, gaps, bytes, time, replaces]: [u64; 7]) -> Self {
        let (stream, end, max_timestamp_ms) =
            (StreamId(stream), end(first, records, gaps), time.cast_signed());
        Self { stream, first, end, records, bytes, max_timestamp_ms, replaces_older: replaces != 0 }
    }
}

impl Row<7> for CommittedRange {
    fn to_numbers(&self) -> [u64; 7] {
        let Self { stream, first, end, object, records, bytes, max_timestamp_ms: time } = *self;
        [stream.0, first, records, gaps(first, records, end), bytes, time.cast_unsigned(), object.0]
    }

    fn from_numbers([stream, first, records, gaps, bytes, time, object]: [u64; 7]) -> Self {
        let (stream, end, object) = (StreamId(stream), end(first, records, gaps), ObjectId(object));
        Self { stream, first, end, object, records, bytes, max_timestamp_ms: time.cast_signed() }
    }
}

impl Row<8> for MergedRange {
    fn to_numbers(&self) -> [u64; 8] {
        let Self { stream, first, end, read, kept } = *self;
        let [is_kept, records, bytes, time] =
            kept.map_or([0; 4], |KeptRecords { records, bytes, max_timestamp_ms }| {
                [1, records, bytes, max_timestamp_ms.cast_unsigned()]
            });
        [stream.0, first, end.wrapping_sub(first), read, is_kept, records, bytes, time]
    }

    fn from_numbers([stream, first, length, read, is_kept, records, bytes, time]: [u64; 8]) -> Self {
        let kept =
            (is_kept != 0).then_some(KeptRecords { records, bytes, max_timestamp_ms: time.cast_signed() });
        Self { stream: StreamId(stream), first, end: first.wrapping_add(length), read, kept }
    }
}

impl Row<10> for Summary {
    fn to_numbers(&self) -> [u64; 10] {
        let Self { first, end, ranges, records, bytes, max_timestamp_ms, head, digest } = *self;
        let (gaps, head_length) = (gaps(first, records, end), head.end.wrapping_sub(first));
        let [time, head_time] = [max_timestamp_ms, head.timestamp_ms].map(i64::cast_unsigned);
        [ranges, first, records, gaps, bytes, time, head_length, head.bytes, head_time, digest]
    }

    fn from_numbers(numbers: [u64; 10]) -> Self {
        let [ranges, first, records, gaps, bytes, time, head_length, head_bytes, head_time, digest] = numbers;
        let [max_timestamp_ms, timestamp_ms] = [time, head_time].map(u64::cast_signed);
        let head = Head { end: first.wrapping_add(head_length), bytes: head_bytes, timestamp_ms };
        Self { first, end: end(first, records, gaps), ranges, records, bytes, max_timestamp_ms, head, digest }
    }
}

impl Row<13> for NewManifest {
    fn to_numbers(&self) -> [u64; 13] {
        let mut numbers = [0; 13];
        numbers[..3].copy_from_slice(&[self.stream.0, self.position, self.size]);
        numbers[3..].copy_from_slice(&self.summary.to_numbers());
        numbers
    }

    fn from_numbers([stream, position, size, summary @ ..]: [u64; 13]) -> Self {
        Self { stream: StreamId(stream), position, size, summary: Summary::from_numbers(summary) }
    }
}
