use std::collections::BTreeMap;
use std::time::Duration;

use super::{Checker, Observation};
use crate::clients::TOPIC;
use crate::groups::JOBS;

/// A topic and an index. Each group of a run has its own topic.
type Partition = (&'static str, i32);

/// A committed offset is visible to every later fetch, and no smaller offset is committed after it, so
/// members resume where their predecessors stopped. A deposed coordinator may still return its stale offsets.
#[derive(Debug, Default)]
pub(crate) struct CommittedOffsetsAreKept {
    /// The time, leader epoch and offset of each commit, by partition, in response order.
    committed: BTreeMap<Partition, Vec<(Duration, i32, i64)>>,
}

impl CommittedOffsetsAreKept {
    /// The highest offset committed before `began` that a coordinator in `epoch` must know.
    fn known(&self, partition: Partition, began: Duration, epoch: i32) -> Option<i64> {
        let committed = self.committed.get(&partition)?;
        let known = committed.iter().filter(|(ended, under, _)| *ended < began && *under <= epoch);
        known.map(|(_, _, offset)| *offset).max()
    }
}

impl Checker for CommittedOffsetsAreKept {
    fn name(&self) -> &'static str {
        "committed offsets stand"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        let (topic, began, ended, epoch, offsets) = match *observation {
            Observation::Fetched { began, epoch, offsets } => (TOPIC, began, None, epoch, offsets.to_vec()),
            Observation::Committed { began, ended, epoch, offsets, .. } => {
                (TOPIC, began, Some(ended), epoch, offsets.to_vec())
            }
            Observation::MemberFetched { began, epoch, offsets } => {
                (JOBS, began, None, epoch, offsets.to_vec())
            }
            Observation::MemberCommitted { began, ended, epoch, offset, partitions, .. } => {
                (JOBS, began, Some(ended), epoch, partitions.keys().map(|index| (*index, offset)).collect())
            }
            _ => return Ok(()),
        };
        for (partition, offset) in offsets {
            if let Some(known) = self.known((topic, partition), began, epoch)
                && offset < known
            {
                return Err(format!("{topic}-{partition}: {known} was committed, and now is {offset}"));
            }
            if let Some(ended) = ended {
                self.committed.entry((topic, partition)).or_default().push((ended, epoch, offset));
            }
        }
        Ok(())
    }
}
