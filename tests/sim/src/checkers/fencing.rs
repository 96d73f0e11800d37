use std::collections::BTreeMap;
use std::time::Duration;

use super::{Checker, Observation};

/// In a group with epochs, a member's commit for a partition is rejected once another member has owned the partition after it.
#[derive(Debug, Default)]
pub(crate) struct FencedCommitsAreRejected {
    /// By partition: the moments at which a member certainly owned it.
    owners: BTreeMap<i32, Vec<(Duration, String)>>,
}

impl Checker for FencedCommitsAreRejected {
    fn name(&self) -> &'static str {
        "commits of a fenced member are rejected"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Claimed { member_id, at, until, partitions, .. } if at < until => {
                for partition in partitions {
                    self.owners.entry(*partition).or_default().push((at, member_id.to_owned()));
                }
            }
            Observation::MemberCommitted { member_id, began, partitions, .. } => {
                for (partition, since) in partitions {
                    let mut owners = self.owners.get(partition).into_iter().flatten();
                    if let Some((at, other)) =
                        owners.find(|(at, id)| since < at && *at < began && id != member_id)
                    {
                        return Err(format!(
                            "{member_id} has committed partition {partition}, which {other} owned at {at:?}"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
