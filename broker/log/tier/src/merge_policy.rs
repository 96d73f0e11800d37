//! The limits that a topic's configuration sets for merges. Pure.

use std::time::Duration;

use aquifer_image::retention::Retention;

/// The longest time that a range of recent records may span.
const LONGEST_SPAN: Duration = Duration::from_secs(24 * 3600);

/// The parts of a topic's configuration that concern merges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MergePolicy {
    /// The topic's retention. It has no limits unless the cleanup policy includes `delete`.
    pub retention: Retention,
    /// For a compacted topic, the longest time that a range may span before it has been compacted.
    pub uncompacted_span_ms: Option<i64>,
    /// For a compacted topic, its `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: Option<i64>,
    /// The time within which removed records must be erased.
    pub erase_delay_ms: Option<i64>,
}

/// Streams of one class share merged objects, so that an object expires as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Records that are deleted at the same age.
    Records {
        /// The retention time.
        retention_ms: Option<i64>,
        /// Whether records are also deleted by size.
        has_size_limit: bool,
        /// Whether the topic is compacted.
        is_compacted: bool,
        /// The erasure delay. An erasure rewrites all other records of an object.
        erase_delay_ms: Option<i64>,
    },
    /// The data that a leader reads to open a partition. Brokers keep excerpts of these objects, so the
    /// objects stay small.
    State,
}

/// A period of time. Retention deletes whole ranges, so only ranges of the same period are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Period {
    /// The binary logarithm of its length in milliseconds.
    scale: u32,
    number: i64,
    /// Compacted ranges are kept apart from the others, or they would count as dirty again.
    is_compacted: bool,
}

impl MergePolicy {
    /// The class of the topic's records.
    pub fn class(&self) -> Class {
        Class::Records {
            retention_ms: self.retention.ms,
            has_size_limit: self.retention.bytes.is_some(),
            is_compacted: self.uncompacted_span_ms.is_some(),
            erase_delay_ms: self.erase_delay_ms,
        }
    }

    /// The time that a range may span whatever its age.
    pub fn span_ms(&self) -> i64 {
        let longest = LONGEST_SPAN.as_millis() as i64;
        self.retention.ms.map_or(longest, |ms| longest.min(ms / 4))
    }

    /// The period of a range that expires with records of `time_ms`. A period is at most half as long as its age, or a quarter of the
    /// retention time, so that no record is kept for more than 1.5 times that time. Periods are aligned, so all streams have the same ones.
    pub fn period(&self, time_ms: i64, is_compacted: bool, now_ms: i64) -> Period {
        let uncompacted_ms = self.uncompacted_span_ms.filter(|_| !is_compacted).unwrap_or(i64::MAX);
        // Future times count by their distance too. Otherwise timestamps in a smaller unit would give each range a period of its own.
        let span_ms = self.span_ms().min(uncompacted_ms).max((now_ms.abs_diff(time_ms) / 2).cast_signed());
        let scale = span_ms.max(1).ilog2();
        Period { scale, number: time_ms >> scale, is_compacted }
    }

    /// The size at which a merged range ends. Size retention deletes whole ranges, and compaction rewrites them.
    pub fn range_bytes(&self, object_bytes: u64, upload_bytes: u64) -> u64 {
        let largest = if self.uncompacted_span_ms.is_some() { object_bytes / 8 } else { object_bytes };
        self.retention.bytes.map_or(largest, |bytes| largest.min(bytes / 4)).max(upload_bytes / 4)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_merge_keeps_no_record_longer_than_one_and_a_half_times_its_retention(
            retention_ms in 1..1_000_000_000_i64,
            age in 0.0..1.0_f64,
            distance in 0.0..1.0_f64,
        ) {
            let policy = MergePolicy { retention: Retention { ms: Some(retention_ms), bytes: None }, ..MergePolicy::default() };
            let now_ms = 1_700_000_000_000;
            let newer = now_ms - (age * retention_ms as f64) as i64;
            let older = newer - (distance * retention_ms as f64) as i64;
            if policy.period(older, false, now_ms) == policy.period(newer, false, now_ms) {
                prop_assert!(newer - older <= retention_ms / 2);
            }
        }
    }
}
