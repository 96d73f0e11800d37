//! Decides which ranges one pass merges, and into which objects. Pure.
//!
//! The sources of a pass are of similar size: none has more than a quarter of their bytes. Each merge therefore moves a record into an
//! object that is several times larger, until the object is large enough to stay. Under load, the first merge achieves that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{CommittedRange, StreamKind};
use aquifer_tier::put::STREAMS_PER_OBJECT;
use aquifer_tier::{Class, StreamsConfig};
use aquifer_types::ObjectId;

use super::candidates::{Candidate, Candidates, Group, LOOK_AHEAD, Reason, settled_bytes};

/// The sources of a pass have at least this many times the bytes of the largest one.
pub(super) const GROWTH: usize = 4;
/// The number of classes of records that get objects of their own in one pass. Each open object takes memory.
const MOST_CLASSES: usize = 6;
/// The number of streams that a plan for the spool tries to follow. Each attempt visits all candidates.
const STREAMS_TRIED: usize = 4;
/// A pass runs this many times faster than its sources were written, and twice as fast again while merging is behind. A steady rate
/// disturbs producers less than bursts do.
const SPEED_UP: f64 = 2.0;
/// The bytes per second that a lane is expected to reach. HDFS and file stores write the parts of an object one at a time.
const LANE_RATE: f64 = (256 << 20) as f64;

/// The plan of one pass.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Plan {
    pub(super) lanes: Vec<Lane>,
    /// The rate of all lanes together, in bytes per second.
    pub(super) rate: f64,
}

impl Plan {
    /// The ranges that the pass replaces, in the order of the object format.
    pub(super) fn ranges(&self) -> impl Iterator<Item = &CommittedRange> {
        self.lanes.iter().flat_map(|lane| &lane.runs).flat_map(|run| &run.ranges)
    }
}

/// An interval of the streams of a pass. Lanes read different parts of the sources and write different objects, so they run in parallel.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Lane {
    /// In the order of the object format, which is the order in which each source has them.
    pub(super) runs: Vec<PlannedRun>,
    pub(super) outputs: Vec<Output>,
    /// The number of classes among the outputs. At most one output of each class is waiting for further runs at any time.
    pub(super) classes: usize,
}

/// Adjacent ranges of one stream that become one range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PlannedRun {
    pub(super) kind: StreamKind,
    pub(super) ranges: Vec<CommittedRange>,
    /// Its position in [`Lane::outputs`].
    pub(super) output: usize,
}

/// An object to write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Output {
    pub(super) bytes: u64,
    pub(super) runs: usize,
}

/// A stream's part of a pass.
type Run<'a> = (StreamKind, &'a [Candidate]);

/// The inputs of a plan.
#[derive(Debug, Clone, Copy)]
pub(super) struct Planner<'a> {
    pub(super) streams: &'a [Candidates],
    pub(super) config: &'a StreamsConfig,
    pub(super) reason: Reason<'a>,
    pub(super) now_ms: i64,
    pub(super) max_lanes: u64,
}

impl<'a> Planner<'a> {
    /// The next pass, if one is due.
    pub(super) fn plan(&self) -> Option<Plan> {
        match self.reason {
            Reason::SmallRanges => self
                .plan_by_group(self.candidates(), self.config.merge_from)
                .or_else(|| self.plan_short_runs()),
            Reason::SmallObjects => self.plan_by_group(self.candidates(), self.growth()),
            Reason::SpooledRanges => self.plan_by_stream().or_else(|| self.plan_by_density()),
            Reason::Sparse(objects) | Reason::FullStore(objects) | Reason::Erasure(objects) => {
                let runs = self.runs(objects);
                (!runs.is_empty()).then(|| self.lay_out(runs, false))
            }
        }
    }

    /// Merges the oldest candidates of crowded streams, although they are in fewer sources than usual. Such short runs are left at the end
    /// of each period.
    fn plan_short_runs(&self) -> Option<Plan> {
        let crowded = self.streams.iter().filter(|stream| self.is_crowded(stream));
        let oldest = crowded.flat_map(|stream| &stream.ranges[..stream.ranges.len() / 2]);
        self.plan_by_group(oldest, self.growth())
    }

    /// Tries the groups of `candidates` in the order of their number of ranges. Other ranges in the same sources are merged too, so that
    /// the sources are read once and can be deleted.
    fn plan_by_group(
        &self,
        candidates: impl Iterator<Item = &'a Candidate>,
        min_sources: usize,
    ) -> Option<Plan> {
        let mut groups = BTreeMap::<Group, Vec<&Candidate>>::new();
        for candidate in candidates {
            groups.entry(candidate.group).or_default().push(candidate);
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, members)| Reverse(members.len()));
        groups.into_iter().find_map(|(group, members)| {
            let (runs, is_behind) = self.capped_runs(&self.growing_sources(group, &members), min_sources)?;
            let own: Vec<_> = runs.iter().copied().filter(|(_, run)| run[0].group == group).collect();
            self.is_due(&own, min_sources).then(|| self.lay_out(runs, is_behind))
        })
    }

    /// The sources of a group that a merge would replace with much larger objects. The members are in the order of their streams.
    fn growing_sources(&self, (class, _): Group, members: &[&Candidate]) -> BTreeSet<ObjectId> {
        let streams = || members.chunk_by(|before, next| before.range.stream == next.range.stream);
        let mut sources = sizes(members.iter().copied());
        if class == Class::State {
            // Objects of state stay small. One that is well filled with ranges that have no neighbors would only be copied.
            let single = sizes(streams().filter(|ranges| ranges.len() == 1).map(|ranges| ranges[0]));
            let filled = self.object_bytes(class) / GROWTH as u64;
            sources.retain(|object, _| single.get(object).is_none_or(|bytes| *bytes < filled));
        }
        // Very many streams need several objects, each of which has only its share of the bytes.
        similar(sources, self.growth() * streams().count().div_ceil(STREAMS_PER_OBJECT))
    }

    /// Spooled objects stay small, so successive passes spread a stream's ranges over objects that are far apart. This plan follows the
    /// run of one stream, and prefers the streams that have the most ranges.
    fn plan_by_stream(&self) -> Option<Plan> {
        let merge_from = self.config.merge_from;
        let mut streams: Vec<_> =
            self.streams.iter().filter(|stream| stream.ranges.len() >= merge_from).collect();
        streams.sort_by_key(|stream| Reverse(stream.ranges.len()));
        let due_sources = |stream: &Candidates| {
            let similar = similar(sizes(&stream.ranges), (merge_from / 2).max(2));
            let sources = sources_of(&[longest_run(stream, &similar)?]);
            let min_sources = if self.is_crowded(stream) { self.growth() } else { merge_from };
            (sources.len() >= min_sources).then_some(sources)
        };
        let mut due = streams.into_iter().filter_map(due_sources).take(STREAMS_TRIED);
        due.find_map(|sources| self.plan_in_spool(&sources, self.growth()))
    }

    /// Merges the spooled objects that have the most ranges, which are recent uploads. No single stream leads to a run of these if each
    /// stream is in only some of them.
    fn plan_by_density(&self) -> Option<Plan> {
        let mut counts = BTreeMap::<ObjectId, usize>::new();
        for candidate in self.candidates() {
            *counts.entry(candidate.range.object).or_default() += 1;
        }
        let most = *counts.values().max()?;
        let dense = self.candidates().filter(|candidate| 2 * counts[&candidate.range.object] > most);
        self.plan_in_spool(&similar(sizes(dense), self.growth()), self.config.merge_from)
    }

    fn plan_in_spool(&self, sources: &BTreeSet<ObjectId>, min_sources: usize) -> Option<Plan> {
        let (runs, is_behind) = self.capped_runs(sources, min_sources)?;
        (halves_ranges(&runs) && self.is_due(&runs, min_sources)).then(|| self.lay_out(runs, is_behind))
    }

    fn candidates(&self) -> impl Iterator<Item = &'a Candidate> + use<'a> {
        self.streams.iter().flat_map(|stream| &stream.ranges)
    }

    fn growth(&self) -> usize {
        GROWTH.min(self.config.merge_from)
    }

    /// Whether a stream has almost as many candidates as a plan examines, so that they will soon hide its
    /// later ranges.
    fn is_crowded(&self, stream: &Candidates) -> bool {
        stream.ranges.len() >= (LOOK_AHEAD - 2) * self.config.merge_from
    }

    /// The runs within the oldest sources that one pass can read, and whether other sources remain.
    fn capped_runs(&self, sources: &BTreeSet<ObjectId>, min_sources: usize) -> Option<(Vec<Run<'a>>, bool)> {
        if sources.len() < min_sources {
            return None;
        }
        // Unused sources must not displace the sources that runs need.
        let runs = self.runs(sources);
        let (used, most) = (sources_of(&runs), self.config.max_merge_sources());
        match used.len() > most {
            true => Some((self.runs(&used.into_iter().take(most).collect()), true)),
            false => Some((runs, false)),
        }
    }

    /// For each stream, its longest run of adjacent ranges within the sources. An object can hold only one range of a stream.
    fn runs(&self, sources: &BTreeSet<ObjectId>) -> Vec<Run<'a>> {
        self.streams.iter().filter_map(|stream| longest_run(stream, sources)).collect()
    }

    /// Whether there are enough runs, and merging them halves the number of ranges or of objects. Merging therefore always ends.
    fn is_due(&self, runs: &[Run<'_>], min_sources: usize) -> bool {
        let Some((_, first)) = runs.first() else { return false };
        let sources = sources_of(runs).len();
        let bytes = total_bytes(runs);
        let outputs =
            bytes.div_ceil(self.object_bytes(first[0].group.0)) as usize + runs.len() / STREAMS_PER_OBJECT;
        let old_ms = self.now_ms.saturating_sub(self.config.merge_age.as_millis() as i64);
        sources >= min_sources
            && (halves_ranges(runs) || sources >= 2 * outputs)
            && (self.reason != Reason::SmallObjects
                || candidates(runs).any(|source| source.committed_ms <= old_ms))
    }

    fn object_bytes(&self, class: Class) -> u64 {
        match class == Class::State || self.reason.is_for_spool() {
            true => self.config.upload_bytes,
            false => self.config.merged_object_bytes,
        }
    }

    /// Divides runs into as many lanes as their rate needs. `is_behind` means that further sources are due, so that speed matters more
    /// than the size of the objects.
    fn lay_out(&self, mut runs: Vec<Run<'_>>, is_behind: bool) -> Plan {
        runs.sort_by_key(|(kind, run)| (*kind == StreamKind::Meta, run[0].range.stream));
        let speed_up = if is_behind { 2.0 * SPEED_UP } else { SPEED_UP };
        let rate = (source_rate(&runs) * speed_up).max(self.config.min_merge_rate as f64);
        let objects = total_bytes(&runs) as f64 / self.config.merged_object_bytes as f64;
        let wanted = if is_behind { 2.0 * objects } else { objects.min((rate / LANE_RATE).ceil()) };
        let (mut lanes, mut rest) = (Vec::new(), &runs[..]);
        for remaining in (1..=(wanted.round() as u64).clamp(1, self.max_lanes)).rev() {
            let lane;
            (lane, rest) = rest.split_at(self.lane_length(rest, remaining));
            lanes.extend((!lane.is_empty()).then(|| self.lay_out_lane(lane)));
        }
        Plan { lanes, rate }
    }

    /// The number of runs in the first of `lanes` lanes. The lane may exceed its share by half, so that it does not cut off a part of a
    /// class that is too small to stay unmerged.
    fn lane_length(&self, runs: &[Run<'_>], lanes: u64) -> usize {
        let (total, least) = (total_bytes(runs), settled_bytes(self.config));
        let (share, mut taken) = (total / lanes, 0);
        // The bytes of each class before and after the cut.
        let mut parts = BTreeMap::<Class, (u64, u64)>::new();
        for (_, run) in runs {
            parts.entry(run[0].group.0).or_default().1 += bytes(run);
        }
        let is_harmless = |&(before, after): &(u64, u64)| {
            before + after < least || !(1..least).contains(&before.min(after))
        };
        let is_last = |(_, run): &Run<'_>| {
            let (bytes, part) = (bytes(run), parts.entry(run[0].group.0).or_default());
            (*part, taken) = ((part.0 + bytes, part.1 - bytes), taken + bytes);
            taken >= share
                && total - taken > least
                && (taken >= share + share / 2 || parts.values().all(is_harmless))
        };
        runs.iter().position(is_last).map_or(runs.len(), |last| last + 1)
    }

    /// Distributes runs over objects of about equal size within each class.
    fn lay_out_lane(&self, runs: &[Run<'_>]) -> Lane {
        let shared = shared_classes(runs);
        let class_of = |run: &[Candidate]| shared[&run[0].group.0];
        let mut totals = BTreeMap::<Class, u64>::new();
        for (_, run) in runs {
            *totals.entry(class_of(run)).or_default() += bytes(run);
        }
        let (mut outputs, mut open) = (Vec::<Output>::new(), BTreeMap::<Class, usize>::new());
        let place = |&(kind, run): &Run<'_>| {
            let class = class_of(run);
            let (total, object_bytes) = (totals[&class], self.object_bytes(class));
            let target = total.div_ceil(((total + object_bytes / 2) / object_bytes).max(1));
            let has_room = |at: &usize| outputs[*at].bytes < target && outputs[*at].runs < STREAMS_PER_OBJECT;
            let output = open.get(&class).copied().filter(has_room).unwrap_or(outputs.len());
            if output == outputs.len() {
                outputs.push(Output { bytes: 0, runs: 0 });
                open.insert(class, output);
            }
            outputs[output].bytes += bytes(run);
            outputs[output].runs += 1;
            PlannedRun { kind, ranges: run.iter().map(|candidate| candidate.range).collect(), output }
        };
        let planned = runs.iter().map(place).collect();
        Lane { runs: planned, outputs, classes: totals.len() }
    }
}

fn longest_run<'a>(stream: &'a Candidates, sources: &BTreeSet<ObjectId>) -> Option<Run<'a>> {
    let is_read = |candidate: &Candidate| sources.contains(&candidate.range.object);
    let adjacent = stream.ranges.chunk_by(|before, next| {
        before.range.end == next.range.first && before.group == next.group && is_read(before) == is_read(next)
    });
    let runs = adjacent.filter(|run| is_read(&run[0])).map(|run| within(run, stream.range_bytes));
    runs.min_by_key(|run| Reverse(run.len())).map(|run| (stream.kind, run))
}

/// The bytes of the candidates in each object.
fn sizes<'a>(candidates: impl IntoIterator<Item = &'a Candidate>) -> BTreeMap<ObjectId, u64> {
    let mut sizes = BTreeMap::new();
    for candidate in candidates {
        *sizes.entry(candidate.range.object).or_default() += candidate.range.bytes;
    }
    sizes
}

/// The largest set of the smallest sources that has at least `growth` times the bytes of its largest member.
fn similar(sources: BTreeMap<ObjectId, u64>, growth: usize) -> BTreeSet<ObjectId> {
    let mut sources: Vec<_> = sources.into_iter().collect();
    sources.sort_by_key(|(_, bytes)| *bytes);
    let (mut total, mut count) = (0, 0);
    for (at, (_, bytes)) in sources.iter().enumerate() {
        total += bytes;
        if total >= bytes * growth as u64 {
            count = at + 1;
        }
    }
    sources[..count].iter().map(|(object, _)| *object).collect()
}

/// The first ranges of a run, up to the one that reaches `limit` bytes.
fn within(run: &[Candidate], limit: u64) -> &[Candidate] {
    let mut total = 0;
    let reaches = |candidate: &Candidate| {
        total += candidate.range.bytes;
        total >= limit
    };
    run.iter().position(reaches).map_or(run, |last| &run[..=last])
}

/// For each class, the class whose objects it uses. The smallest classes of records share objects if there are too many.
fn shared_classes(runs: &[Run<'_>]) -> BTreeMap<Class, Class> {
    let mut totals = BTreeMap::<Class, u64>::new();
    for (_, run) in runs.iter().filter(|(_, run)| run[0].group.0 != Class::State) {
        *totals.entry(run[0].group.0).or_default() += bytes(run);
    }
    let mut classes: Vec<_> = totals.keys().copied().collect();
    classes.sort_by_key(|class| Reverse(totals[class]));
    let shared = classes.iter().enumerate().map(|(at, class)| (*class, classes[at.min(MOST_CLASSES - 1)]));
    shared.chain([(Class::State, Class::State)]).collect()
}

/// The bytes per second at which the middle half of the data was committed. A few much older sources do not affect this rate.
fn source_rate(runs: &[Run<'_>]) -> f64 {
    let mut by_time = BTreeMap::<i64, u64>::new();
    for candidate in candidates(runs) {
        *by_time.entry(candidate.committed_ms).or_default() += candidate.range.bytes;
    }
    let total: u64 = by_time.values().sum();
    let time_at = |share: u64| {
        let mut sum = 0;
        let reached = by_time.iter().find(|(_, bytes)| {
            sum += **bytes;
            sum >= share
        });
        reached.map_or(0, |(time_ms, _)| *time_ms)
    };
    let span_ms = time_at(total * 3 / 4).abs_diff(time_at(total / 4)).max(1);
    total as f64 / 2.0 * 1_000.0 / span_ms as f64
}

fn halves_ranges(runs: &[Run<'_>]) -> bool {
    candidates(runs).count() >= 2 * runs.len()
}

fn candidates<'a>(runs: &'a [Run<'_>]) -> impl Iterator<Item = &'a Candidate> {
    runs.iter().flat_map(|(_, run)| *run)
}

fn sources_of(runs: &[Run<'_>]) -> BTreeSet<ObjectId> {
    candidates(runs).map(|candidate| candidate.range.object).collect()
}

fn total_bytes(runs: &[Run<'_>]) -> u64 {
    runs.iter().map(|(_, run)| bytes(run)).sum()
}

fn bytes(run: &[Candidate]) -> u64 {
    run.iter().map(|candidate| candidate.range.bytes).sum()
}

#[cfg(test)]
mod tests;
