//! Short runs of ranges, for rewrites that hold their result in memory. Pure.

use aquifer_image::{CommittedRange, Image};
use aquifer_tier::Context;
use aquifer_tier::replace::Run;
use aquifer_types::StreamId;

/// The maximum number of ranges in a run, because each may have to be read from an object of its own.
const MOST_RANGES: usize = 250;
/// A run ends when it has this fraction of an upload's size.
const RUNS_PER_UPLOAD: u64 = 4;

/// The listed ranges from the one that contains `from` on that may become one range, and begin before `to`.
pub(crate) fn next_run(context: &Context, image: &Image, stream: StreamId, from: u64, to: u64) -> Run {
    let mut ranges: Run =
        image.ranges(stream, from).take_while(|range| range.first < to).take(MOST_RANGES).collect();
    ranges.truncate(run_length(context, image, &ranges));
    ranges
}

/// How many of the first ranges may become one: they are adjacent, and span at most half of their age, so that no record is kept for more
/// than 1.5 times its retention.
fn run_length(context: &Context, image: &Image, ranges: &[CommittedRange]) -> usize {
    let (limit, now_ms) = (context.config.upload_bytes / RUNS_PER_UPLOAD, context.clock.wall_ms());
    let (mut oldest, mut newest, mut bytes, mut end) = (i64::MAX, i64::MIN, 0, None);
    let fits = |range: &&CommittedRange| {
        let time_ms = image.timed(**range).max_timestamp_ms;
        (oldest, newest) = (oldest.min(time_ms), newest.max(time_ms));
        let is_adjacent = end.replace(range.end).is_none_or(|end| end == range.first);
        let has_room = bytes < limit;
        bytes += range.bytes;
        is_adjacent && has_room && newest.abs_diff(oldest) <= newest.abs_diff(now_ms) / 2
    };
    ranges.iter().take(MOST_RANGES).take_while(fits).count()
}
