//! Decides which ranges of a stream are merged. Pure.

use aquifer_image::CommittedRange;

/// Number of size classes. The upper bound of the largest is half of an object, 4 MiB by default.
const BOUNDS: u32 = 6;
/// Each bound is 16 times the one below it: this is the binary logarithm.
const BOUND_STEP: u32 = 4;

/// Maximum number of ranges that are merged into one, as each may have to be read from an object of its own.
const MOST: usize = 250;

/// The rule for merges.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rule {
    /// Minimum number of adjacent ranges.
    pub(super) from: usize,
    /// The size of a merged range, about. Ranges below half of it count as small.
    pub(super) object_bytes: u64,
    /// The present time. Retention deletes a range by its newest record, so that ranges must not span too much time.
    pub(super) now_ms: i64,
}

impl Rule {
    /// Adjacent small ranges to merge. They are of the lowest size class that has enough of them, and the merged range is of a higher one.
    /// So a record is rewritten at most once for each size class.
    pub(super) fn small<'a>(&self, ranges: &'a [CommittedRange]) -> Option<&'a [CommittedRange]> {
        let mut bounds = (0..BOUNDS).rev().map(|step| (self.object_bytes / 2) >> (step * BOUND_STEP));
        bounds.find_map(|bound| {
            let counts = |range: &&CommittedRange| range.bytes >= bound >> BOUND_STEP;
            let are_enough = |part: &&[CommittedRange]| {
                let counted = part.iter().filter(counts).count();
                counted >= self.from || part.len() == MOST || bytes(part) >= self.object_bytes
            };
            runs(ranges, |range| range.bytes < bound).flat_map(|run| self.parts(run)).find(are_enough)
        })
    }

    /// Adjacent ranges in `sparse` objects to merge; a single one is enough.
    pub(super) fn sparse<'a>(
        &self,
        ranges: &'a [CommittedRange],
        sparse: impl Fn(&CommittedRange) -> bool + Copy,
    ) -> Option<&'a [CommittedRange]> {
        runs(ranges, sparse).flat_map(|run| self.parts(run)).next()
    }

    /// Splits adjacent ranges into parts that may be merged.
    pub(super) fn parts<'a>(
        &self,
        run: &'a [CommittedRange],
    ) -> impl Iterator<Item = &'a [CommittedRange]> + use<'a> {
        let (rule, mut left) = (*self, run);
        std::iter::from_fn(move || {
            let part;
            (part, left) = left.split_at(rule.fitting(left));
            (!part.is_empty()).then_some(part)
        })
    }

    /// How many of the first ranges may be merged: until they reach the size of an object, or span more than half of their age. So no
    /// record is kept for more than 1.5 times its retention.
    fn fitting(&self, ranges: &[CommittedRange]) -> usize {
        let (mut oldest, mut newest, mut bytes) = (i64::MAX, i64::MIN, 0);
        let fits = |range: &&CommittedRange| {
            (oldest, newest) = (oldest.min(range.max_timestamp_ms), newest.max(range.max_timestamp_ms));
            let fits =
                bytes < self.object_bytes && newest.abs_diff(oldest) <= newest.abs_diff(self.now_ms) / 2;
            bytes += range.bytes;
            fits
        };
        ranges.iter().take(MOST).take_while(fits).count()
    }
}

fn bytes(ranges: &[CommittedRange]) -> u64 {
    ranges.iter().map(|range| range.bytes).sum()
}

/// The runs of adjacent ranges that are all `wanted`.
fn runs(
    ranges: &[CommittedRange],
    wanted: impl Fn(&CommittedRange) -> bool + Copy,
) -> impl Iterator<Item = &[CommittedRange]> {
    ranges.chunk_by(move |a, b| wanted(a) == wanted(b)).filter(move |run| wanted(&run[0]))
}

#[cfg(test)]
mod tests {
    use aquifer_types::{ObjectId, StreamId};

    use super::*;

    const RULE: Rule = Rule { from: 16, object_bytes: 8 << 20, now_ms: i64::MAX };
    const HOUR_MS: i64 = 3_600_000;

    fn range(at: usize, bytes: u64, max_timestamp_ms: i64) -> CommittedRange {
        let first = at as u64;
        let (stream, object) = (StreamId(1), ObjectId(first));
        CommittedRange { stream, first, end: first + 1, object, records: 1, bytes, max_timestamp_ms }
    }

    fn ranges(sizes: &[u64]) -> Vec<CommittedRange> {
        sizes.iter().enumerate().map(|(at, bytes)| range(at, *bytes, 0)).collect()
    }

    /// The sizes of ranges after this many uploads of `bytes` each, and how many bytes were rewritten.
    fn after(uploads: usize, bytes: u64) -> (Vec<u64>, u64) {
        let (mut sizes, mut rewritten) = (Vec::new(), 0);
        for _ in 0..uploads {
            sizes.push(bytes);
            let present = ranges(&sizes);
            let Some(run) = RULE.small(&present) else { continue };
            let merged = super::bytes(run);
            let at = run[0].first as usize;
            sizes.splice(at..at + run.len(), [merged]);
            rewritten += merged;
        }
        (sizes, rewritten)
    }

    #[test]
    fn ranges_do_not_grow_with_the_number_of_uploads() {
        for bytes in [100, 4_000, 60_000, 100_000, 900_000, 2_000_000, 4_000_000] {
            let (uploads, written) = (20_000, 20_000 * bytes);
            let (sizes, rewritten) = after(uploads, bytes);
            assert_eq!(sizes.iter().sum::<u64>(), written, "nothing is left out");
            let most = u64::from(BOUNDS) * RULE.from as u64 + written / (RULE.object_bytes / 2);
            assert!(sizes.len() as u64 <= most, "{bytes}: {} ranges", sizes.len());
            assert!(rewritten <= 6 * written, "{bytes}: written {} times", rewritten / written);
        }
    }

    #[test]
    fn records_are_not_kept_much_longer_than_retention_asks() {
        // Each with the time of its oldest record; little is written, so that a range could hold months.
        let mut kept = Vec::<(CommittedRange, i64)>::new();
        let (retention_ms, mut most) = (24 * HOUR_MS, 0);
        for upload in 0..20_000_i64 {
            let now_ms = upload * HOUR_MS / 60;
            kept.push((range(0, 1_000, now_ms), now_ms));
            kept.retain(|(range, _)| range.max_timestamp_ms >= now_ms - retention_ms);
            kept.iter_mut().enumerate().for_each(|(at, (range, _))| range.first = at as u64);
            let age = now_ms - kept[0].1;
            assert!(age <= retention_ms * 3 / 2, "kept for {} h", age / HOUR_MS);
            most = most.max(kept.len());
            let present: Vec<_> = kept.iter().map(|(range, _)| *range).collect();
            let Some(run) = (Rule { now_ms, ..RULE }).small(&present) else { continue };
            let (at, last) = (run[0].first as usize, run[run.len() - 1]);
            let merged = (CommittedRange { bytes: bytes(run), ..last }, kept[at].1);
            kept.splice(at..at + run.len(), [merged]);
        }
        assert!(most < 150, "{most} ranges of 1 440 uploads");
    }

    #[test]
    fn large_ranges_are_not_merged() {
        let (sizes, rewritten) = after(1_000, 4 << 20);
        assert_eq!((sizes.len(), rewritten), (1_000, 0));
        // Large ones between small ones keep these apart.
        let mixed: Vec<_> = (0..100).map(|at| if at % 10 == 0 { 20 << 20 } else { 1_000 }).collect();
        assert_eq!(RULE.small(&ranges(&mixed)), None);
    }

    #[test]
    fn one_range_in_a_thin_object_is_enough() {
        let present = ranges(&[5, 6, 7, 8]);
        let sparse =
            |numbers: &'static [u64]| move |range: &CommittedRange| numbers.contains(&range.object.0);
        assert_eq!(RULE.sparse(&present, sparse(&[2])), Some(&present[2..3]));
        assert_eq!(RULE.sparse(&present, sparse(&[1, 2])), Some(&present[1..3]));
        assert_eq!(RULE.sparse(&present, sparse(&[])), None);
        assert_eq!(RULE.sparse(&[], sparse(&[])), None);
    }
}
