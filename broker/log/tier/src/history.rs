//! The histories of a cluster. A restore, a forced quorum and `store.accept.state` each begin a history, which continues an earlier
//! state of the cluster and supersedes everything else that has followed that state.
//!
//! ```text
//!   history 0    ──o──o──o──┬──o─┬
//!   history 25              └─o  │            a restore that was abandoned
//!   history 27                   └──o──o      the old cluster was resumed
//! ```
//!
//! The ids of restore points do not order these branches, but store generations do. The id of a history is its first generation. The
//! journal has an empty object `history-ID.after-GENERATION-ENTRY` for each history but the first.

use std::collections::BTreeMap;

use aquifer_image::Image;
use aquifer_types::LogIndex;

use crate::JOURNAL_FOLDER;

/// Identifies a state of the cluster among all its histories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    generation: u64,
    entry: LogIndex,
}

impl Position {
    /// The end of the newest history.
    pub const PRESENT: Self = Self { generation: u64::MAX, entry: LogIndex(u64::MAX) };

    /// The position of an image.
    pub fn of(image: &Image) -> Self {
        Self { generation: image.generations().confirmed_number(), entry: image.applied() }
    }
}

/// The key of the object that records a history.
pub fn key(id: u64, parent: Position) -> String {
    format!("{JOURNAL_FOLDER}/history-{id:020}.after-{}-{}", parent.generation, parent.entry)
}

/// The parent of each history.
#[derive(Debug, Clone, Default)]
pub struct Histories(BTreeMap<u64, Position>);

impl Histories {
    /// Adds the history that a key records. Other keys are ignored.
    pub fn add(&mut self, key: &str) {
        let parse = || {
            let (id, parent) = key.rsplit_once("/history-")?.1.split_once(".after-")?;
            let (generation, entry) = parent.split_once('-')?;
            Some((
                id.parse().ok()?,
                Position { generation: generation.parse().ok()?, entry: LogIndex(entry.parse().ok()?) },
            ))
        };
        self.0.extend(parse().filter(|(id, parent): &(u64, Position)| parent.generation < *id));
    }

    /// The id of the history that a position belongs to.
    pub fn of(&self, position: Position) -> u64 {
        self.0.range(..=position.generation).next_back().map_or(0, |(id, _)| *id)
    }

    /// The number of histories that began after the history `id`.
    pub fn count_after(&self, id: u64) -> usize {
        self.0.keys().filter(|other| **other > id).count()
    }

    /// A position, followed by the position at which its line left each earlier history.
    pub fn lineage(&self, position: Position) -> impl Iterator<Item = Position> {
        std::iter::successors(Some(position), |it| self.0.get(&self.of(*it)).copied())
    }

    /// Whether the state `later` has evolved from the state `earlier`, or is the same.
    pub fn leads_to(&self, earlier: Position, later: Position) -> bool {
        self.lineage(later).any(|end| self.of(end) == self.of(earlier) && earlier.entry <= end.entry)
    }
}
