use std::collections::BTreeMap;
use std::time::Duration;

use super::{Checker, Observation};

/// A partition has one owner in each generation of a group. Once a generation has an assignment, commits from
/// earlier generations are rejected. As in Kafka, an isolated member may assume until its session expires
/// that it still owns a partition, but its commits fail.
#[derive(Debug, Default)]
pub(crate) struct GroupOwnershipIsExclusive {
    /// The owner, by generation and partition.
    owners: BTreeMap<(i32, i32), String>,
    /// When the first assignment of each generation was received.
    formed: BTreeMap<i32, Duration>,
}

impl Checker for GroupOwnershipIsExclusive {
    fn name(&self) -> &'static str {
        "group ownership is exclusive"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Assigned { at, generation, owner, partitions } => {
                self.formed.entry(generation).or_insert(at);
                for partition in partitions {
                    let known =
                        self.owners.entry((generation, *partition)).or_insert_with(|| owner.to_owned());
                    if known != owner {
                        return Err(format!(
                            "partition {partition} belongs to {known} and to {owner} in generation {generation}"
                        ));
                    }
                }
                Ok(())
            }
            Observation::Committed { generation, began, .. } => {
                let mut later = self.formed.range(generation + 1..);
                match later.find(|(_, formed)| **formed < began) {
                    Some((later, _)) => Err(format!(
                        "a commit of generation {generation} was taken when generation {later} had owners"
                    )),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }
}
