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

/// A new range changes its stream's average by one part in this many.
const SMOOTHING: u64 = 8;

/// The recent ranges of a stream. A stream whose ranges alternated between final and other objects would leave small ranges without
/// neighbours to merge with. Uploads therefore judge by an average, which a cut for a move or a restore point hardly changes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RangeHistory {
    average_bytes: Option<u64>,
    was_final: bool,
}

impl RangeHistory {
    /// Adds a range. Returns the size that is compared with [`FinalSizes`], which favours a stream whose last range was final.
    fn add(&mut self, bytes: u64) -> u64 {
        let average =
            self.average_bytes.map_or(bytes, |average| (average * (SMOOTHING - 1) + bytes) / SMOOTHING);
        self.average_bytes = Some(average);
        if std::mem::take(&mut self.was_final) { FinalSizes::favoured(average) } else { average }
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

/// The sizes from which ranges and objects are final now. `None` if the cluster's level has no final objects.
pub(super) fn final_sizes(shared: &Shared, image: &Image) -> Option<FinalSizes> {
    let sizes = shared.context.config.final_sizes.among(image.object_count() as u64);
    (image.level() >= Level::FINAL_UPLOADS).then_some(sizes)
}

pub(super) fn divide(shared: &Shared, cuts: Vec<Cut>) -> Division {
    let image = shared.context.metadata.image();
    let sizes = final_sizes(shared, &image);
    // The large partitions of each class, with the sum of their judged sizes.
    let mut classes = BTreeMap::<Class, (Vec<Cut>, u64)>::new();
    let mut others = Vec::new();
    for cut in cuts {
        let bytes = if cut.batches.is_empty() { 0 } else { cut.stream.range_history.lock().add(cut.bytes) };
        let is_large = sizes.is_some_and(|sizes| bytes >= sizes.range_bytes);
        match is_large.then(|| final_class(shared, &image, &cut)).flatten() {
            Some(class) => {
                let (cuts, total) = classes.entry(class).or_default();
                cuts.push(cut);
                *total += bytes;
            }
            None => others.push(cut),
        }
    }
    let mut division = Division { objects: Vec::new(), has_large_partitions: !classes.is_empty() };
    for (cuts, bytes) in classes.into_values() {
        if sizes.is_some_and(|sizes| bytes >= sizes.object_bytes) {
            cuts.iter().for_each(|cut| cut.stream.range_history.lock().was_final = true);
            division.objects.push(PlannedObject { cuts, is_final: true });
        } else {
            others.extend(cuts);
        }
    }
    if !others.is_empty() {
        division.objects.push(PlannedObject { cuts: others, is_final: false });
    }
    division
}

/// The class of a stream whose ranges can be final. The ranges of internal and of compacted topics cannot be sealed as they are, so
/// only merges keep their number small.
fn final_class(shared: &Shared, image: &Image, cut: &Cut) -> Option<Class> {
    let stream = image.stream(cut.stream.data).filter(|stream| !state::is_state(image, stream))?;
    let policy = shared.tier.merging.policy(image, stream.topic);
    policy.uncompacted_span_ms.is_none().then(|| policy.class())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Whether each of these ranges is large, if every large range becomes final.
    fn are_large(ranges: &[u64]) -> Vec<bool> {
        let mut history = RangeHistory::default();
        let is_large = |bytes: &u64| {
            history.was_final = history.add(*bytes) >= FinalSizes::SMALLEST.range_bytes;
            history.was_final
        };
        ranges.iter().map(is_large).collect()
    }

    #[test]
    fn the_small_cuts_of_a_move_do_not_interrupt_a_large_partition() {
        assert_eq!(are_large(&[MIB, MIB, 1_000, 1_000, MIB, MIB]), [true; 6]);
    }

    #[test]
    fn a_partition_near_the_limit_does_not_alternate() {
        let around = [MIB / 10 * 9, MIB / 10 * 12].repeat(50);
        let large = are_large(&around);
        assert_eq!(large.windows(2).filter(|pair| pair[0] != pair[1]).count(), 1, "{large:?}");
    }

    #[test]
    fn one_burst_does_not_make_a_partition_large_and_a_trickle_makes_it_small() {
        assert_eq!(are_large(&[10_000, 10_000, 4 * MIB, 10_000]), [false; 4]);
        let after_load = are_large(&[&[3 * MIB][..], &[10_000; 12]].concat());
        assert_eq!((after_load[1], after_load[12]), (true, false));
    }
}
