//! The compact form of a snapshot's large tables, from [`Level::SCALE`](crate::Level::SCALE) on.
//!
//! Each row is a MessagePack array without field names. Offsets, ids and times are differences from the preceding row, because small
//! integers take fewer bytes.

use std::fmt;
use std::marker::PhantomData;

use aquifer_types::{ObjectId, StreamId};
use imbl::OrdMap;
use serde::de::{DeserializeOwned, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::entities::{Commit, CommittedRange, ObjectState, Share};
use crate::manifests::{Head, Manifest, ManifestBlock, Summary};

/// The value of a table with a compact form.
pub(crate) trait Packable: Clone {
    type Key: Ord + Clone;
    type Row: Serialize + DeserializeOwned;

    fn pack(&self, key: &Self::Key, previous: &mut Previous) -> Self::Row;
    fn unpack(row: Self::Row, previous: &mut Previous) -> (Self::Key, Self);
}

/// The values of the preceding row.
#[derive(Default)]
pub(crate) struct Previous {
    stream: Delta,
    offset: Delta,
    object: Delta,
    time: Delta,
}

/// Converts a sequence of values to the differences between them, and back.
#[derive(Default)]
struct Delta(u64);

impl Delta {
    fn pack(&mut self, value: u64) -> i64 {
        value.wrapping_sub(std::mem::replace(&mut self.0, value)).cast_signed()
    }

    fn unpack(&mut self, difference: i64) -> u64 {
        self.0 = self.0.wrapping_add_signed(difference);
        self.0
    }
}

/// A table that is written in its compact form.
pub(crate) struct Packing<'a, V: Packable>(pub(crate) &'a OrdMap<V::Key, V>);

/// A table that was read from its compact form into the collection `T`.
pub(crate) struct Unpacked<V: Packable, T = OrdMap<<V as Packable>::Key, V>>(pub(crate) T, PhantomData<V>);

impl<V: Packable> Serialize for Packing<'_, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut previous = Previous::default();
        serializer.collect_seq(self.0.iter().map(|(key, value)| value.pack(key, &mut previous)))
    }
}

impl<'de, V: Packable, T: Default + Extend<(V::Key, V)>> Deserialize<'de> for Unpacked<V, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Self(T::default(), PhantomData))
    }
}

impl<'de, V: Packable, T: Extend<(V::Key, V)>> Visitor<'de> for Unpacked<V, T> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the rows of a table")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut rows: A) -> Result<Self, A::Error> {
        let mut previous = Previous::default();
        while let Some(row) = rows.next_element()? {
            self.0.extend([V::unpack(row, &mut previous)]);
        }
        Ok(self)
    }
}

impl Packable for CommittedRange {
    type Key = ();
    /// Stream, first offset, end, object, timestamp, records and bytes.
    type Row = (i64, i64, i64, i64, i64, u64, u64);

    fn pack(&self, (): &(), previous: &mut Previous) -> Self::Row {
        (
            previous.stream.pack(self.stream.0),
            previous.offset.pack(self.first),
            previous.offset.pack(self.end),
            previous.object.pack(self.object.0),
            previous.time.pack(self.max_timestamp_ms.cast_unsigned()),
            self.records,
            self.bytes,
        )
    }

    fn unpack(row: Self::Row, previous: &mut Previous) -> (Self::Key, Self) {
        let (stream, first, end, object, time, records, bytes) = row;
        let (stream, first) = (StreamId(previous.stream.unpack(stream)), previous.offset.unpack(first));
        let (end, object) = (previous.offset.unpack(end), ObjectId(previous.object.unpack(object)));
        let max_timestamp_ms = previous.time.unpack(time).cast_signed();
        ((), Self { stream, first, end, object, records, bytes, max_timestamp_ms })
    }
}

/// The state of an object. The variants have short names, because a snapshot repeats them for each object.
#[derive(Serialize, Deserialize)]
pub(crate) enum ObjectRow {
    /// Commit time, size, fingerprint, index size, live ranges, live bytes, and the ranges and bytes among these that are listed.
    #[serde(rename = "C")]
    Committed(i64, u64, u64, u32, u64, u64, u64, u64),
    #[serde(rename = "O")]
    Other(ObjectState),
    /// As `Committed`, for an [upload](Commit::is_upload).
    #[serde(rename = "U")]
    Uploaded(i64, u64, u64, u32, u64, u64, u64, u64),
    /// As `Committed`, for a [final](Commit::is_final) upload.
    #[serde(rename = "F")]
    Final(i64, u64, u64, u32, u64, u64, u64, u64),
}

impl Packable for ObjectState {
    type Key = ObjectId;
    type Row = (i64, ObjectRow);

    fn pack(&self, id: &ObjectId, previous: &mut Previous) -> Self::Row {
        let variant = |commit: Commit| match commit {
            Commit { is_final: true, .. } => ObjectRow::Final,
            Commit { is_upload: true, .. } => ObjectRow::Uploaded,
            _ => ObjectRow::Committed,
        };
        let row = match *self {
            Self::Committed { commit, live_ranges, live_bytes, sealed } => variant(commit)(
                previous.time.pack(commit.at_ms.cast_unsigned()),
                commit.size_bytes,
                commit.fingerprint,
                commit.index_bytes,
                live_ranges,
                live_bytes,
                live_ranges.wrapping_sub(sealed.ranges),
                live_bytes.wrapping_sub(sealed.bytes),
            ),
            other => ObjectRow::Other(other),
        };
        (previous.object.pack(id.0), row)
    }

    fn unpack((id, row): Self::Row, previous: &mut Previous) -> (ObjectId, Self) {
        let is_final = matches!(row, ObjectRow::Final(..));
        let is_upload = is_final || matches!(row, ObjectRow::Uploaded(..));
        let state = match row {
            ObjectRow::Committed(time, size, fingerprint, index, live_ranges, live_bytes, ranges, bytes)
            | ObjectRow::Uploaded(time, size, fingerprint, index, live_ranges, live_bytes, ranges, bytes)
            | ObjectRow::Final(time, size, fingerprint, index, live_ranges, live_bytes, ranges, bytes) => {
                let at_ms = previous.time.unpack(time).cast_signed();
                let commit =
                    Commit { at_ms, size_bytes: size, fingerprint, index_bytes: index, is_upload, is_final };
                let sealed =
                    Share { ranges: live_ranges.wrapping_sub(ranges), bytes: live_bytes.wrapping_sub(bytes) };
                Self::Committed { commit, live_ranges, live_bytes, sealed }
            }
            ObjectRow::Other(other) => other,
        };
        (ObjectId(previous.object.unpack(id)), state)
    }
}

impl Packable for Manifest {
    type Key = (StreamId, u64);
    /// Stream, object, five offsets in ascending order, two timestamps, and the remaining fields.
    type Row = (i64, i64, [i64; 5], [i64; 2], [u64; 7]);

    fn pack(&self, _: &Self::Key, previous: &mut Previous) -> Self::Row {
        let Self { stream, block, summary } = *self;
        let Summary { first, end, ranges, records, bytes, max_timestamp_ms, head, digest } = summary;
        (
            previous.stream.pack(stream.0),
            previous.object.pack(block.object.0),
            [block.first, first, head.end, end, block.end].map(|offset| previous.offset.pack(offset)),
            [head.timestamp_ms, max_timestamp_ms].map(|time| previous.time.pack(time.cast_unsigned())),
            [block.position, block.size, ranges, records, bytes, head.bytes, digest],
        )
    }

    fn unpack(row: Self::Row, previous: &mut Previous) -> (Self::Key, Self) {
        let (stream, object, offsets, times, [position, size, ranges, records, bytes, head_bytes, digest]) =
            row;
        let (stream, object) =
            (StreamId(previous.stream.unpack(stream)), ObjectId(previous.object.unpack(object)));
        let [block_first, first, head_end, end, block_end] =
            offsets.map(|offset| previous.offset.unpack(offset));
        let [timestamp_ms, max_timestamp_ms] = times.map(|time| previous.time.unpack(time).cast_signed());
        let block = ManifestBlock { object, position, size, first: block_first, end: block_end };
        let head = Head { end: head_end, bytes: head_bytes, timestamp_ms };
        let summary = Summary { first, end, ranges, records, bytes, max_timestamp_ms, head, digest };
        ((stream, first), Self { stream, block, summary })
    }
}
