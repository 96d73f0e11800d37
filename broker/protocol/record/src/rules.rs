//! What a topic asks of the batches that are sent to it.

use std::ops::RangeInclusive;

use crate::Compression;
use crate::header::{BatchHeader, TimestampType};

/// Who appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer: every rule applies.
    Client,
    /// A coordinator of this broker: may write control batches, and has no sequence numbers.
    Coordinator,
}

/// How a topic's batches are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetCompression {
    /// As the producer sent them.
    Producer,
    /// With this one, at this level (`None` is the codec's default).
    Codec(Compression, Option<i32>),
}

/// How far a record's own timestamp may lie from the broker's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateTimeBounds {
    /// Into the past; `i64::MAX` is no bound.
    pub before_max_ms: i64,
    /// Into the future.
    pub after_max_ms: i64,
}

/// The rules of a topic, taken from its configuration once per change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// `max.message.bytes`, for the batch as it is stored.
    pub max_message_bytes: usize,
    /// Whether records need keys.
    pub compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// Bounds where producers choose the timestamps.
    pub create_time: CreateTimeBounds,
    /// `compression.type` and its level.
    pub compression: TargetCompression,
    /// What a batch may hold decompressed.
    pub decompress_limit: usize,
}

impl Rules {
    /// The earliest and the latest timestamp that a record may have now.
    pub(crate) fn timestamps(&self, now_ms: i64) -> RangeInclusive<i64> {
        match self.timestamp_type {
            TimestampType::CreateTime => {
                let CreateTimeBounds { before_max_ms, after_max_ms } = self.create_time;
                now_ms.saturating_sub(before_max_ms)..=now_ms.saturating_add(after_max_ms)
            }
            TimestampType::LogAppendTime => i64::MIN..=i64::MAX,
        }
    }

    /// Whether the header of a batch shows that its records keep to the rules, if it is right itself.
    pub(crate) fn are_met_by(&self, header: &BatchHeader, now_ms: i64) -> bool {
        // A largest timestamp before the first one (sarama before 1.45.1 sends -1) would hide the batch from look-ups by time.
        let in_time = self.create_time.before_max_ms == i64::MAX
            && header.max_timestamp >= header.base_timestamp
            && self.timestamps(now_ms).contains(&header.max_timestamp);
        !self.compacted && (in_time || self.timestamp_type == TimestampType::LogAppendTime)
    }
}
