//! Prints the parts of partitions that a recovery loses.

use std::fmt;

use aquifer_recovery::AffectedRange;

/// A text lists at most this many items.
pub(super) const SHOWN: usize = 20;

/// What the operator must know about the gaps that replace missing objects.
pub(super) const GAP_EFFECTS: &str = "Consumers skip the gaps without an error. A transaction that overlaps a gap can be incomplete or \
    aborted, and a gap in an internal topic loses committed offsets or the state of transactions. Run `aquifer transaction find-hanging` \
    afterwards.";

/// One indented line for each range.
pub(crate) struct Ranges<'a>(pub(crate) &'a [AffectedRange]);

impl Ranges<'_> {
    /// The number of offsets.
    pub(super) fn offsets(&self) -> u64 {
        self.0.iter().filter_map(|range| range.offsets).map(|(first, last)| last - first + 1).sum()
    }
}

impl fmt::Display for Ranges<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ranges: Vec<_> = self.0.iter().collect();
        ranges.sort_by_key(|it| (it.offsets.is_none(), aquifer_image::is_internal(&it.topic)));
        for AffectedRange { topic, is_deleted, partition, offsets } in ranges.into_iter().take(SHOWN) {
            write!(f, "    {topic}-{partition}{}: ", if *is_deleted { " (deleted topic)" } else { "" })?;
            match offsets {
                Some((first, last)) => writeln!(f, "offsets {first} to {last}")?,
                None => writeln!(f, "the checkpoint; the partition rebuilds it by reading all its records")?,
            }
        }
        match self.0.len().saturating_sub(SHOWN) {
            0 => Ok(()),
            more => writeln!(f, "    and {more} more; the JSON output lists all"),
        }
    }
}

/// The offsets from `first` to `last` of `orders-0`.
#[cfg(test)]
pub(super) fn orders(first: u64, last: u64) -> Vec<AffectedRange> {
    vec![AffectedRange {
        topic: "orders".to_owned(),
        is_deleted: false,
        partition: 0,
        offsets: Some((first, last)),
    }]
}
