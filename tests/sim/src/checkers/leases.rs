use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Checker, Observation};

/// In a group with epochs, no two members use a partition or an active task at the same time. A member counts only while its lease
/// lasts, which is the time in which the coordinator must not remove it.
#[derive(Debug, Default)]
pub(crate) struct PartitionsHaveOneOwner {
    /// The end of each client's lease, and its partitions.
    claims: BTreeMap<u64, (Duration, BTreeSet<i32>)>,
}

impl Checker for PartitionsHaveOneOwner {
    fn name(&self) -> &'static str {
        "a partition has one owner"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Claimed { client, at, until, partitions, .. } = *observation else { return Ok(()) };
        self.claims.insert(client, (until, partitions.clone()));
        for (other, (other_until, others)) in &self.claims {
            if *other != client
                && at < until.min(*other_until)
                && let Some(partition) = partitions.intersection(others).next()
            {
                return Err(format!(
                    "worker {client} owns partition {partition}, which worker {other} owns until {other_until:?}"
                ));
            }
        }
        Ok(())
    }
}
