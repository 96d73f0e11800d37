//! Plans for histories that are too large for a simulated broker.

use std::ops::Range;

use aquifer_tier::MergePolicy;
use aquifer_types::StreamId;

use super::*;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;

/// The candidates of one stream.
struct History {
    stream: StreamId,
    class: Class,
    end: u64,
    candidates: Candidates,
}

impl History {
    fn new(stream: u64, range_bytes: u64) -> Self {
        let candidates = Candidates { kind: StreamKind::Data, range_bytes, ranges: Vec::new() };
        Self { stream: StreamId(stream), class: MergePolicy::default().class(), end: 0, candidates }
    }

    /// Appends a range of `bytes` bytes in each of the objects.
    fn with(mut self, objects: impl IntoIterator<Item = u64>, bytes: u64) -> Self {
        let group = (self.class, MergePolicy::default().period(0, false, 0));
        for object in objects.into_iter().map(ObjectId) {
            let (stream, first, end) = (self.stream, self.end, self.end + 1);
            let range = CommittedRange { stream, first, end, object, records: 1, bytes, max_timestamp_ms: 0 };
            self.candidates.ranges.push(Candidate { range, group, committed_ms: 0 });
            self.end = end;
        }
        self
    }

    /// Appends a range that is not a candidate.
    fn with_settled_range(self) -> Self {
        Self { end: self.end + 1, ..self }
    }
}

/// The next pass, with the default configuration on a large host.
fn plan(reason: Reason<'_>, histories: impl IntoIterator<Item = History>) -> Option<Plan> {
    let streams: Vec<_> = histories.into_iter().map(|history| history.candidates).collect();
    Planner { streams: &streams, config: &StreamsConfig::default(), reason, now_ms: 0, max_lanes: 8 }.plan()
}

/// The objects that the next pass reads.
fn sources(reason: Reason<'_>, histories: impl IntoIterator<Item = History>) -> BTreeSet<u64> {
    plan(reason, histories).iter().flat_map(Plan::ranges).map(|range| range.object.get()).collect()
}

fn all(objects: Range<u64>) -> BTreeSet<u64> {
    objects.collect()
}

#[test]
fn the_outputs_of_a_pass_over_very_many_streams_are_not_rewritten_by_the_next_pass() {
    let history = |stream| {
        let part = stream / STREAMS_PER_OBJECT as u64;
        History::new(stream, 1 << 30)
            .with([part], 800)
            .with((0..8).map(|upload| 100 + 4 * upload + part), 100)
    };
    assert_eq!(sources(Reason::SmallRanges, (0..4 * STREAMS_PER_OBJECT as u64).map(history)), all(100..132));
}

#[test]
fn full_objects_of_unchanged_checkpoints_are_not_rewritten() {
    let checkpoint = |stream, object, bytes| {
        History { class: Class::State, ..History::new(stream, 8 * MIB) }.with([object], bytes)
    };
    let unchanged = (0..160).map(|stream| checkpoint(stream, stream / 32, MIB));
    let new = (200..232).map(|stream| checkpoint(stream, stream, KIB));
    assert_eq!(sources(Reason::SmallRanges, unchanged.chain(new)), all(200..232));
}

#[test]
fn short_runs_are_merged_before_they_hide_the_later_ranges_of_their_streams() {
    let histories = |runs: u64| {
        let add =
            |history: History, run| history.with(100 * run..100 * run + 16, 16 * KIB).with_settled_range();
        (0..10).map(move |stream| (0..runs).fold(History::new(stream, 1 << 30), add))
    };
    assert!(sources(Reason::SmallRanges, histories(4)).is_empty());
    assert_eq!(sources(Reason::SmallRanges, histories(12)), all(0..16));
}

#[test]
fn merged_ranges_in_the_spool_are_merged_again() {
    let history =
        |stream| History::new(stream, 8 * MIB).with((0..192).map(|pass| 2 * pass + stream / 4), MIB);
    assert_eq!(sources(Reason::SpooledRanges, (0..8).map(history)).len(), 8);
}

#[test]
fn a_busy_stream_does_not_stop_the_merging_of_others_in_the_spool() {
    let quiet = (0..10).map(|stream| History::new(stream, 8 * MIB).with(300..340, 16 * KIB));
    let busy = History::new(10, 8 * MIB).with(0..192, 3 * MIB);
    assert_eq!(sources(Reason::SpooledRanges, quiet.chain([busy])), all(300..340));
}

#[test]
fn streams_that_are_in_few_uploads_each_are_merged_in_the_spool() {
    let history = |stream| History::new(stream, 8 * MIB).with((stream % 10..40).step_by(10), 16 * KIB);
    assert_eq!(sources(Reason::SpooledRanges, (0..100).map(history)), all(0..40));
}

/// The MiB of each lane's objects, for uploads of 128 MiB with 512 streams. The streams from `second_class` on have another retention.
fn lanes(uploads: u64, upload_ms: i64, second_class: u64) -> Vec<Vec<u64>> {
    let history = |stream| {
        let retention_ms = (stream >= second_class).then_some(1);
        let class =
            Class::Records { retention_ms, has_size_limit: false, erase_delay_ms: None, is_compacted: false };
        let mut history = History { class, ..History::new(stream, 1 << 30) }.with(0..uploads, 256 * KIB);
        (0..).zip(&mut history.candidates.ranges).for_each(|(at, range)| range.committed_ms = at * upload_ms);
        history
    };
    let plan = plan(Reason::SmallRanges, (0..512).map(history)).expect("a pass is due");
    let runs: Vec<_> = plan.lanes.iter().flat_map(|lane| &lane.runs).collect();
    assert!(runs.iter().map(|run| run.ranges[0].stream.get()).eq(0..512));
    assert!(runs.iter().all(|run| run.ranges.len() >= 32));
    plan.lanes.iter().map(|lane| lane.outputs.iter().map(|output| output.bytes / MIB).collect()).collect()
}

#[test]
fn a_pass_has_as_many_lanes_as_its_rate_or_its_backlog_needs() {
    assert_eq!(lanes(32, 1_340, 512), [[1_024; 4]], "100 MB/s");
    assert_eq!(lanes(32, 134, 512), [[1_024]; 4], "1 GB/s");
    assert_eq!(lanes(100, 1_340, 512), [[1_024]; 8], "behind");
}

#[test]
fn lanes_cut_off_no_object_that_would_be_merged_again() {
    for second_class in [120, 127, 129, 136, 390] {
        let lanes = lanes(32, 134, second_class);
        assert!(lanes.len() == 4 && lanes.iter().flatten().all(|mib| *mib >= 128), "{lanes:?}");
    }
}
