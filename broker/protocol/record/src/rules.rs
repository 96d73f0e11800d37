//! The rules that a topic sets for produced batches.

use std::ops::RangeInclusive;

use crate::Compression;
use crate::header::{BatchHeader, TimestampType};

/// The source of a batch.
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
    /// With this codec, at this level. `None` selects the codec's default level.
    Codec(Compression, Option<i32>),
}

/// How far a record's timestamp may differ from the broker's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateTimeBounds {
    /// The limit for timestamps in the past. `i64::MAX` means no limit.
    pub before_max_ms: i64,
    /// The limit for timestamps in the future.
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
    /// The bounds for timestamps that producers set.
    pub create_time: CreateTimeBounds,
    /// `compression.type` and its level.
    pub compression: TargetCompression,
    /// The maximum decompressed size of a batch.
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

    /// Whether the header alone, assuming that it is accurate, shows that the batch's records satisfy the
    /// rules.
    pub(crate) fn are_met_by(&self, header: &BatchHeader, now_ms: i64) -> bool {
        // A maximum timestamp below the first timestamp would hide the batch from timestamp lookups. Sarama
        // before 1.45.1 sends -1.
        let in_time = self.create_time.before_max_ms == i64::MAX
            && header.max_timestamp >= header.base_timestamp
            && self.timestamps(now_ms).contains(&header.max_timestamp);
        !self.compacted && (in_time || self.timestamp_type == TimestampType::LogAppendTime)
    }
}
