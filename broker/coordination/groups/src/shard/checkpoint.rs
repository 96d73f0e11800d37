//! The live state as records, slice by slice.

use std::{collections::BTreeMap, ops::Bound};

use aquifer_coordinator::{LogRecord, Slice};
use aquifer_image::Level;
use bytes::Bytes;

use super::Group;
use crate::{group::group_key, offsets::offset_record};

/// See [`Shard::live_bytes`](aquifer_coordinator::Shard::live_bytes).
pub(super) fn live_bytes(groups: &BTreeMap<String, Group>) -> usize {
    let size = |(group_id, group): (&String, &Group)| {
        let written = group.classic().and_then(|state| state.written.as_ref());
        let state = written.map_or(0, |value| group_record(group_id, value).size());
        state + group.stored.bytes() + group.offsets.size(group_id)
    };
    groups.iter().map(size).sum()
}

/// See [`Shard::slice`](aquifer_coordinator::Shard::slice): the records of whole groups.
pub(super) fn slice(
    groups: &BTreeMap<String, Group>,
    after: Option<&str>,
    max_bytes: usize,
    level: Level,
) -> Slice {
    let from = after.map_or(Bound::Unbounded, Bound::Excluded);
    let mut slice = Slice { records: Vec::new(), last: None };
    let mut bytes = 0;
    for (group_id, group) in groups.range::<str, _>((from, Bound::Unbounded)) {
        if bytes >= max_bytes {
            break;
        }
        let first = slice.records.len();
        slice.records.extend(group.records(group_id, level));
        bytes += slice.records[first..].iter().map(LogRecord::size).sum::<usize>();
        slice.last = Some(group_id.clone());
    }
    slice
}

impl Group {
    /// The group's live records: its last written membership and its offsets.
    fn records<'a>(&'a self, group_id: &'a str, level: Level) -> impl Iterator<Item = LogRecord> + 'a {
        let classic = self.classic().and_then(|state| state.written.as_ref());
        let state =
            classic.map(|value| group_record(group_id, value)).into_iter().chain(self.stored.records());
        let offsets = self.offsets.iter();
        state.chain(
            offsets.map(move |(partition, value)| offset_record(group_id, &partition, Some(value), level)),
        )
    }
}

fn group_record(group_id: &str, value: &Bytes) -> LogRecord {
    LogRecord::new(group_key(group_id), Some(value.clone()))
}
