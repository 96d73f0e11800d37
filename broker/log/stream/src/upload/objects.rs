//! Divides an upload into objects, so that the records of large partitions are written to the store only once.
//!
//! ```text
//!              ┌─ large partitions of one class ──> a final object, which is never merged
//!   one cut ───┼─ large partitions of another ────> a final object
//!              └─ all other partitions ───────────> an object that is merged later
//! ```
//!
//! No record waits longer for this. `docs/design/decisions/0050-large-partitions-are-uploaded-once.md` has the reasons.

use std::collections::BTreeMap;

use aquifer_image::{Image, Level};
use aquifer_sizing::FinalSizes;
use aquifer_tier::{Class, state};

use crate::shared::Shared;
use crate::stream::Cut;

/// A stream's ranges become final at this score.
const FINAL_SCORE: u8 = 8;
/// They stay final at this score. It allows for the two small cuts of a move, or for that of a restore point.
const STAYING_SCORE: u8 = FINAL_SCORE - 2;

/// The recent ranges of a stream. A small range between final ones has no neighbors to merge with, and a final object is never merged
/// however small it is. A stream therefore changes its treatment rarely: brief bursts are merged, and brief pauses are not.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RangeHistory {
    /// Rises with each range that is large enough to be final, and falls with each other range.
    score: u8,
    is_final: bool,
}

impl Default for RangeHistory {
    /// The first range of a stream that has just been opened can be final.
    fn default() -> Self {
        Self { score: FINAL_SCORE - 1, is_final: false }
    }
}

impl RangeHistory {
    /// The size of a range that is compared with [`FinalSizes`].
    fn judged_bytes(self, bytes: u64) -> u64 {
        if self.is_final { FinalSizes::favoured(bytes) } else { bytes }
    }

    /// Adds a range, and returns whether it is final.
    fn add(&mut self, is_large_enough: bool) -> bool {
        self.score =
            if is_large_enough { FINAL_SCORE.min(self.score + 1) } else { self.score.saturating_sub(1) };
        if self.score == FINAL_SCORE {
            self.is_final = true;
        } else if self.is_final && self.score < STAYING_SCORE {
            *self = Self { score: 0, is_final: false };
        }
        self.is_final
    }
}

/// The cuts that go into one object.
#[derive(Debug)]
pub(crate) struct PlannedObject {
    pub(crate) cuts: Vec<Cut>,
    pub(crate) is_final: bool,
}

/// The objects of one upload. None of them is empty.
#[derive(Debug, Default)]
pub(super) struct Division {
    pub(super) objects: Vec<PlannedObject>,
    /// Whether any partition is large, even if there are too few of them for a final object.
    pub(super) has_large_partitions: bool,
}

impl Division {
    fn add(&mut self, cuts: Vec<Cut>, is_final: bool) {
        if !cuts.is_empty() {
            self.objects.push(PlannedObject { cuts, is_final });
        }
    }
}

/// The sizes from which ranges and objects are final now. `None` if the cluster's level has no final objects.
pub(super) fn final_sizes(shared: &Shared, image: &Image) -> Option<FinalSizes> {
    let sizes = shared.context.config.final_sizes.among(image.object_count() as u64);
    (image.level() >= Level::FINAL_UPLOADS).then_some(sizes)
}

pub(super) fn divide(shared: &Shared, cuts: Vec<Cut>) -> Division {
    let image = shared.context.metadata.image();
    let (mut classes, mut others) = (BTreeMap::<Class, Vec<Cut>>::new(), Vec::new());
    for cut in cuts {
        match final_class(shared, &image, &cut) {
            Some(class) => classes.entry(class).or_default().push(cut),
            None => others.push(cut),
        }
    }
    let (sizes, mut division) = (final_sizes(shared, &image), Division::default());
    for cuts in classes.into_values() {
        let large_bytes = |cut: &Cut| {
            let bytes = cut.stream.range_history.lock().judged_bytes(cut.bytes);
            sizes.is_some_and(|sizes| bytes >= sizes.range_bytes).then_some(bytes)
        };
        let total_bytes: u64 = cuts.iter().filter_map(large_bytes).sum();
        let fills_object = sizes.is_some_and(|sizes| total_bytes >= sizes.object_bytes);
        let (finals, rest): (Vec<_>, Vec<_>) = cuts.into_iter().partition(|cut| {
            let is_large_enough = fills_object && large_bytes(cut).is_some();
            cut.stream.range_history.lock().add(is_large_enough)
        });
        division.has_large_partitions |= total_bytes > 0;
        division.add(finals, true);
        others.extend(rest);
    }
    division.add(others, false);
    division
}

/// The class of a cut whose range can be final. The ranges of internal and of compacted topics cannot be sealed as they are, so
/// only merges keep their number small.
fn final_class(shared: &Shared, image: &Image, cut: &Cut) -> Option<Class> {
    if cut.batches.is_empty() {
        return None;
    }
    let stream = image.stream(cut.stream.data).filter(|stream| !state::is_state(image, stream))?;
    let policy = shared.tier.merging.policy(image, stream.topic);
    policy.uncompacted_span_ms.is_none().then(|| policy.class())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `L` is a range that is large enough, and `s` a small one. In the result, `F` is a final range.
    fn treatment(ranges: &str) -> String {
        let mut history = RangeHistory::default();
        ranges.chars().map(|range| if history.add(range == 'L') { 'F' } else { '-' }).collect()
    }

    #[test]
    fn the_small_cuts_of_moves_and_restore_points_do_not_interrupt_a_large_partition() {
        assert_eq!(treatment("LLssLLsLsLsL"), "FFFFFFFFFFFF");
        assert_eq!(treatment("sLLL"), "--FF");
    }

    #[test]
    fn a_trickle_leaves_at_most_two_small_final_ranges() {
        assert_eq!(treatment("LLssssss"), "FFFF----");
    }

    #[test]
    fn bursts_are_merged_unless_they_last() {
        assert_eq!(treatment("LsssLLLssssLLLssss"), "FFF---------------");
        assert_eq!(treatment("LsssLLLLLLLLL"), "FFF--------FF");
    }
}
