//! Retention by time and size: decides which committed ranges of a stream have expired.

use aquifer_types::{ObjectId, StreamId};
use imbl::OrdMap;

use crate::entities::{CommittedRange, ObjectState};
use crate::image::Image;
use crate::manifests::{Extent, Manifest};

/// A topic's retention limits. `None` (Kafka's -1) means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Retention {
    /// `retention.ms`: records older than this may be deleted.
    pub ms: Option<i64>,
    /// `retention.bytes`: the oldest records may be deleted while at least this many bytes remain.
    pub bytes: Option<u64>,
}

/// The timestamp of a live range's newest record, or the commit time if its records have no timestamps.
pub fn time_ms(image: &Image, range: &CommittedRange) -> i64 {
    time_among(&image.objects, range)
}

/// Like [`time_ms`], for a caller that is changing other parts of the image.
pub(crate) fn time_among(objects: &OrdMap<ObjectId, ObjectState>, range: &CommittedRange) -> i64 {
    if range.max_timestamp_ms >= 0 {
        return range.max_timestamp_ms;
    }
    match objects.get(&range.object) {
        Some(ObjectState::Committed { commit, .. }) => commit.at_ms,
        // A live range's object is always committed. Without a commit time, never expire the range.
        _ => i64::MAX,
    }
}

/// What retention deletes from a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Expiry {
    /// The end of the last listed range or whole manifest that has expired.
    pub start: Option<u64>,
    /// The manifest that follows, if its first range has expired too.
    pub partial: Option<PartialExpiry>,
}

/// A manifest that must be read to find a stream's new start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PartialExpiry {
    /// The manifest.
    pub manifest: Manifest,
    rule: Rule,
}

impl PartialExpiry {
    /// The stream's new start, given the manifest's ranges.
    pub fn start(&self, ranges: &[CommittedRange]) -> Option<u64> {
        let mut rule = self.rule;
        let expired =
            ranges.iter().take_while(|range| rule.deletes(range.end, range.bytes, range.max_timestamp_ms));
        expired.last().map(|range| range.end)
    }
}

/// Decides about the ranges of a stream, oldest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Rule {
    retention: Retention,
    now_ms: i64,
    /// The stream's present start.
    start: u64,
    kept_bytes: u64,
}

impl Rule {
    /// Whether the next ranges are deleted. If so, they no longer count as kept.
    fn deletes(&mut self, end: u64, bytes: u64, time_ms: i64) -> bool {
        let rest = self.kept_bytes.saturating_sub(bytes);
        let is_deleted = end <= self.start
            || self.retention.ms.is_some_and(|ms| self.now_ms.saturating_sub(time_ms) > ms)
            || self.retention.bytes.is_some_and(|limit| rest >= limit);
        if is_deleted {
            self.kept_bytes = rest;
        }
        is_deleted
    }
}

/// Applies retention to a stream. The cost depends on what has expired, not on the size of the stream.
///
/// Whole ranges are deleted, oldest first, like Kafka's log segments. A range is deleted if its [`time_ms`] is more than `ms` before
/// `now_ms`, or if at least `bytes` remain without it. `tail_bytes`, the records that are only in the WAL, count as remaining.
pub fn expiry(image: &Image, stream: StreamId, retention: Retention, tail_bytes: u64, now_ms: i64) -> Expiry {
    let mut expiry = Expiry::default();
    let Some(live) = image.stream(stream) else { return expiry };
    let mut rule =
        Rule { retention, now_ms, start: live.start, kept_bytes: live.bytes.saturating_add(tail_bytes) };
    for extent in image.extents(stream, 0) {
        let summary = extent.summary(image);
        if rule.deletes(summary.end, summary.bytes, summary.max_timestamp_ms) {
            expiry.start = Some(summary.end);
            continue;
        }
        let (head, before_head) = (summary.head, rule);
        if let Extent::Sealed(manifest) = extent
            && rule.deletes(head.end, head.bytes, head.timestamp_ms)
        {
            expiry.partial = Some(PartialExpiry { manifest, rule: before_head });
        }
        break;
    }
    expiry
}
