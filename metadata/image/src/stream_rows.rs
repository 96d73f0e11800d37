//! The stream table in snapshots and deltas: one table of streams by id, and one of ranges by stream and first offset.
//!
//! Both contain the rows that differ from a base. The base of a snapshot is empty.

use std::collections::BTreeMap;

use aquifer_types::{ObjectId, StreamId};
use serde::{Deserialize, Serialize, Serializer};

use crate::entities::{CommittedRange, Stream};
use crate::image::Image;
use crate::packed::{Packable, Previous};
use crate::table::Pair;

/// A range below [`Level::SCALE`](crate::Level::SCALE), under the key (stream, first offset).
#[derive(Serialize, Deserialize)]
pub(crate) struct RangeRow {
    end: u64,
    object: ObjectId,
    records: u64,
    bytes: u64,
    max_timestamp_ms: i64,
}

impl RangeRow {
    fn of(range: CommittedRange) -> ((StreamId, u64), Self) {
        let CommittedRange { stream, first, end, object, records, bytes, max_timestamp_ms } = range;
        ((stream, first), Self { end, object, records, bytes, max_timestamp_ms })
    }

    pub(crate) fn at(self, (stream, first): (StreamId, u64)) -> CommittedRange {
        let Self { end, object, records, bytes, max_timestamp_ms } = self;
        CommittedRange { stream, first, end, object, records, bytes, max_timestamp_ms }
    }
}

/// Writes the added and changed rows of one table.
pub(crate) enum NewRows<'a> {
    Streams(&'a [Pair<'a>]),
    Ranges(&'a [Pair<'a>]),
    PackedRanges(&'a [Pair<'a>]),
}

impl Serialize for NewRows<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Streams(pairs) => {
                let changed = pairs.iter().filter(|pair| pair.streams_differ());
                serializer.collect_map(changed.filter_map(|pair| Some((pair.id, pair.new?.stream()))))
            }
            Self::Ranges(pairs) => {
                serializer.collect_map(pairs.iter().flat_map(Pair::new_ranges).map(RangeRow::of))
            }
            Self::PackedRanges(pairs) => {
                let (ranges, mut previous) = (pairs.iter().flat_map(Pair::new_ranges), Previous::default());
                serializer.collect_seq(ranges.map(|range| range.pack(&(), &mut previous)))
            }
        }
    }
}

/// Ranges that were read, in runs of one stream each.
#[derive(Default)]
pub(crate) struct Runs(Vec<Vec<CommittedRange>>);

impl Extend<((), CommittedRange)> for Runs {
    fn extend<I: IntoIterator<Item = ((), CommittedRange)>>(&mut self, rows: I) {
        for ((), range) in rows {
            match self.0.last_mut() {
                Some(run) if run[0].stream == range.stream => run.push(range),
                _ => self.0.push(vec![range]),
            }
        }
    }
}

/// The rows that were read.
#[derive(Default)]
pub(crate) struct StreamRows {
    pub(crate) streams: BTreeMap<StreamId, Stream>,
    pub(crate) ranges: Runs,
}

impl StreamRows {
    /// Adds the rows to an image that already has its partitions. They replace the rows with the same keys.
    pub(crate) fn load_into(self, image: &mut Image) -> Result<(), String> {
        for stream in self.streams.into_values() {
            let leader = image.partition_of(&stream).and_then(|partition| partition.leader);
            match image.streams.get_mut(stream.id) {
                Some(mut entry) => *entry.stream() = stream,
                None => image.streams.insert(stream, leader),
            }
        }
        for mut ranges in self.ranges.0 {
            let mut entry = image.streams.get_mut(ranges[0].stream).ok_or("a range belongs to no stream")?;
            // The sort is stable, so the new one of two ranges with the same key remains.
            ranges.extend(entry.ranges(0));
            ranges.sort_by_key(|range| range.first);
            ranges.dedup_by_key(|range| range.first);
            entry.replace(0..u64::MAX, &ranges);
        }
        Ok(())
    }
}
