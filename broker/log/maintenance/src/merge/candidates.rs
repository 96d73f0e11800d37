//! Finds the ranges of a stream that may be merged or sealed. Pure.

use std::collections::BTreeSet;

use aquifer_image::{
    Commit, CommittedRange, Extent, INTERNAL_TOPICS, Image, Level, MAX_RANGES_PER_MANIFEST, ObjectState,
    Stream, StreamKind,
};
use aquifer_tier::{Class, MergePolicy, Period, StreamsConfig};
use aquifer_types::ObjectId;

use super::Merged;
use super::plan::GROWTH;
use crate::seal::{self, SealLimits};

/// A plan examines only each stream's oldest candidates, at most this multiple of `merge_from`, so its cost
/// does not grow with the backlog.
pub(super) const LOOK_AHEAD: usize = 6;

/// The number of a stream's oldest extents among which ranges are sealed. Sealing brings later ones within reach.
const MAX_SCANNED_EXTENTS: usize = 16 * MAX_RANGES_PER_MANIFEST;

/// The smaller number of extents examined between two passes, so that a long backlog of unmerged ranges does
/// not slow the passes down.
const EXTENTS_BETWEEN_PASSES: usize = 256;

/// The reason for a merge, which determines the objects that it reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason<'a> {
    /// Small ranges fill the metadata. They are merged as soon as there are enough of them.
    SmallRanges,
    /// Small ranges fill the metadata during a store outage. The sources and the merged objects are in the
    /// spool.
    SpooledRanges,
    /// Small objects fill the store. They are merged once they have reached an age, so records with a short retention are written once.
    SmallObjects,
    /// These objects are mostly deleted.
    Sparse(&'a BTreeSet<ObjectId>),
    /// These objects are mostly deleted, and the store is full. The merged objects are in the spool.
    FullStore(&'a BTreeSet<ObjectId>),
    /// These objects have removed records with a deadline. Even ranges that are about to expire are moved out of them.
    Erasure(&'a BTreeSet<ObjectId>),
}

impl Reason<'_> {
    /// Objects for the spool are collected in memory, so they must be small.
    pub(super) fn is_for_spool(self) -> bool {
        matches!(self, Self::SpooledRanges | Self::FullStore(_))
    }
}

/// A range that may be merged.
#[derive(Debug, Clone, Copy)]
pub(super) struct Candidate {
    pub(super) range: CommittedRange,
    /// Only ranges of one group become one range.
    pub(super) group: Group,
    /// When its object was committed.
    pub(super) committed_ms: i64,
}

pub(super) type Group = (Class, Period);

/// The candidates of one stream, in offset order.
#[derive(Debug, Clone)]
pub(super) struct Candidates {
    pub(super) kind: StreamKind,
    /// The size at which a merged range ends.
    pub(super) range_bytes: u64,
    pub(super) ranges: Vec<Candidate>,
}

/// Counts the candidates of a stream towards [`LOOK_AHEAD`]. A short run that cannot grow may never be merged, and must not hide the later
/// ranges, so it does not count.
#[derive(Default)]
struct Window {
    in_ended_runs: usize,
    in_open_run: usize,
}

impl Window {
    /// Adds a candidate, and returns the count.
    fn add(&mut self) -> usize {
        self.in_open_run += 1;
        self.in_ended_runs + self.in_open_run
    }

    fn end_run(&mut self) {
        let run = std::mem::take(&mut self.in_open_run);
        self.in_ended_runs += if run < GROWTH { 0 } else { run };
    }
}

/// The state on which the decisions of one round are based.
#[derive(Debug, Clone, Copy)]
pub(super) struct Survey<'a> {
    pub(super) image: &'a Image,
    pub(super) config: &'a StreamsConfig,
    pub(super) now_ms: i64,
    /// Objects that are damaged or missing.
    pub(super) unreadable: &'a BTreeSet<ObjectId>,
}

impl Survey<'_> {
    pub(super) fn candidates(&self, stream: &Stream, policy: &MergePolicy, reason: Reason<'_>) -> Candidates {
        let Self { image, config, now_ms, .. } = *self;
        let is_state = self.is_state(stream);
        let range_bytes = match is_state || reason.is_for_spool() {
            true => config.upload_bytes / 4,
            false => policy.range_bytes(config.merged_object_bytes, config.upload_bytes),
        };
        let soon_ms = now_ms.saturating_add(2 * config.merge_interval.as_millis() as i64);
        // Without batch headers in objects, a leader needs the records after the checkpoint in an excerpt.
        let lacks_headers = image.level() < Level::THROUGHPUT;
        let is_excerpted = |range: &CommittedRange| lacks_headers && is_replayed(stream, range);
        let (mut ranges, mut window) = (Vec::new(), Window::default());
        // Retention deletes ranges in offset order, so a range expires with the newest record up to its end.
        let mut time_ms = i64::MIN;
        for extent in image.extents(stream.id, stream.start) {
            if self.ends_run(&extent) {
                window.end_run();
            }
            let range = match extent {
                Extent::Listed(range) => range,
                Extent::Sealed(manifest) => {
                    time_ms = time_ms.max(manifest.summary.max_timestamp_ms);
                    continue;
                }
            };
            time_ms = time_ms.max(image.timed(range).max_timestamp_ms);
            let expires_soon = policy.retention.ms.is_some_and(|ms| time_ms.saturating_add(ms) < soon_ms);
            let source = self.source(&range, range_bytes, is_state, reason);
            let Some(commit) =
                source.filter(|_| is_state || !expires_soon || matches!(reason, Reason::Erasure(_)))
            else {
                continue;
            };
            let class = if is_state || is_excerpted(&range) { Class::State } else { policy.class() };
            let period = match stream.kind {
                StreamKind::Data => policy.period(time_ms, range.end <= stream.compacted, now_ms),
                StreamKind::Meta => MergePolicy::default().period(now_ms, false, now_ms),
            };
            ranges.push(Candidate { range, group: (class, period), committed_ms: commit.at_ms });
            if window.add() >= LOOK_AHEAD * config.merge_from {
                break;
            }
        }
        // A short tail after the checkpoint waits for the next checkpoint. Otherwise its records would be merged twice.
        let tail = ranges.iter().rev().take_while(|candidate| is_excerpted(&candidate.range)).count();
        if reason == Reason::SmallRanges && !is_state && tail < 2 * config.merge_from {
            ranges.truncate(ranges.len() - tail);
        }
        Candidates { kind: stream.kind, range_bytes, ranges }
    }

    /// Whether an extent is sealed or final, so that no later range can join the ranges before it.
    fn ends_run(&self, extent: &Extent) -> bool {
        let Extent::Listed(range) = extent else { return true };
        matches!(self.image.object(range.object), Some(ObjectState::Committed { commit, .. }) if commit.is_final)
    }

    /// The commit of a range's object, if the range is to be merged for this reason.
    fn source(
        &self,
        range: &CommittedRange,
        range_bytes: u64,
        is_state: bool,
        reason: Reason<'_>,
    ) -> Option<Commit> {
        let &ObjectState::Committed { commit, live_ranges, .. } = self.image.object(range.object)? else {
            return None;
        };
        // State is never sealed, so its ranges are merged out of large objects too.
        let is_settled = if is_state {
            range.bytes >= range_bytes / 2
        } else {
            self.is_settled(range, &commit, live_ranges, range_bytes)
        };
        let is_wanted = match reason {
            // A range is never split, and would be in memory as a whole.
            Reason::FullStore(_) if range.bytes > 2 * self.config.upload_bytes => false,
            Reason::Sparse(objects) | Reason::FullStore(objects) | Reason::Erasure(objects) => {
                objects.contains(&range.object)
            }
            _ if is_settled => false,
            Reason::SmallRanges | Reason::SpooledRanges => self.is_small(range, &commit, live_ranges),
            Reason::SmallObjects => true,
        };
        let is_readable = || {
            self.image.parked(range.object).is_some() == (reason == Reason::SpooledRanges)
                && !self.unreadable.contains(&range.object)
        };
        (is_wanted && is_readable()).then_some(commit)
    }

    /// A large range among many small ones is merged with them, so that their object is read only once.
    fn is_small(&self, range: &CommittedRange, commit: &Commit, live_ranges: u64) -> bool {
        let upload_bytes = self.config.upload_bytes;
        range.bytes < upload_bytes / 64 || commit.size_bytes / live_ranges < upload_bytes / 8
    }

    /// Whether a range is never merged again, because its upload is final, or because it or its object is large. Another upload of any
    /// size is merged if its ranges are small, unless a merged object could not hold many of them.
    fn is_settled(
        &self,
        range: &CommittedRange,
        commit: &Commit,
        live_ranges: u64,
        range_bytes: u64,
    ) -> bool {
        let is_fragmented = commit.is_upload
            && self.is_small(range, commit, live_ranges)
            && range.bytes.min(commit.size_bytes / live_ranges) < self.config.merged_object_bytes / 64;
        let is_in_large_object = commit.size_bytes >= settled_bytes(self.config) && !is_fragmented;
        commit.is_final || is_in_large_object || range.bytes >= range_bytes / 2
    }

    /// Whether leaders read the whole stream to open a partition or a coordinator.
    fn is_state(&self, stream: &Stream) -> bool {
        let is_internal = |name: &str| INTERNAL_TOPICS.contains(&name);
        stream.kind == StreamKind::Meta
            || self.image.topic(stream.topic).is_some_and(|topic| is_internal(&topic.name))
    }

    /// The extents of a stream that should become one manifest now.
    ///
    /// Ranges in small objects are sealed only if no merge is due and their period or their run has ended, because no merge will take them
    /// then.
    pub(super) fn sealable(
        &self,
        stream: &Stream,
        policy: &MergePolicy,
        merging: Merged,
    ) -> Option<Vec<Extent>> {
        let Self { image, config, now_ms, unreadable } = *self;
        if self.is_state(stream) {
            return None;
        }
        let range_bytes = policy.range_bytes(config.merged_object_bytes, config.upload_bytes);
        let looked_at = if merging == Merged::Pass { EXTENTS_BETWEEN_PASSES } else { MAX_SCANNED_EXTENTS };
        let extents: Vec<_> = image.extents(stream.id, stream.start).take(looked_at).collect();
        let open_run_from = extents.iter().rfind(|extent| self.ends_run(extent)).map_or(0, Extent::end);
        let is_old = |range: &CommittedRange, commit: &Commit| {
            let period_ms = if range.end <= open_run_from { 0 } else { policy.span_ms() };
            commit.at_ms < now_ms.saturating_sub(period_ms.max(2 * config.merge_age.as_millis() as i64))
        };
        let may_be_sealed = |extent: &Extent| match extent {
            Extent::Sealed(manifest) => !unreadable.contains(&manifest.block.object),
            Extent::Listed(range) => {
                let Some(state @ ObjectState::Committed { commit, live_ranges, .. }) =
                    image.object(range.object)
                else {
                    return false;
                };
                let stays = self.is_settled(range, commit, *live_ranges, range_bytes)
                    || (merging == Merged::NothingLeft && is_old(range, commit));
                stays
                    && !state.is_sparse()
                    && !is_replayed(stream, range)
                    && image.parked(range.object).is_none()
            }
        };
        let limits = SealLimits { min_ranges: config.seal_from, max_ranges: config.manifest_ranges };
        // A manifest does not span the compacted offset, so that its summary tells whether it is dirty.
        let (compacted, dirty) =
            extents.split_at(extents.partition_point(|extent| extent.end() <= stream.compacted));
        // Compaction judges a manifest by its newest record. A dirty manifest that keeps growing would never be old enough.
        let dirty = if policy.uncompacted_span_ms.is_some() { &[] } else { dirty };
        let mut runs =
            [compacted, dirty].into_iter().flat_map(|part| part.split(|extent| !may_be_sealed(extent)));
        runs.find_map(|run| seal::choose(run, limits)).map(<[Extent]>::to_vec)
    }
}

/// The size from which a merged object is not merged again.
pub(super) fn settled_bytes(config: &StreamsConfig) -> u64 {
    config.merged_object_bytes / 8
}

/// Whether the stream's next leader reads the range, because it follows the newest checkpoint.
fn is_replayed(stream: &Stream, range: &CommittedRange) -> bool {
    stream.replay_from.is_some_and(|from| from < range.end)
}
