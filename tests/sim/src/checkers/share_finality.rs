use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_shares::AckType;

use super::{Checker, Observation};

/// How long a replaced leader can continue to deliver: a confirmation is valid for a second from its request, and relies on a response
/// of the metadata quorum that is up to 250 ms old.
const REPLACED_LEADER_LIMIT: Duration = Duration::from_millis(1_250);

/// A record is never delivered again after a broker has answered its accept or its reject. The only exception is an earlier leader
/// that has not learned of its successor yet.
#[derive(Debug, Default)]
pub(crate) struct AcknowledgementsAreFinal {
    /// By partition and offset: the leader epoch and the time of the first answer.
    answered: BTreeMap<(i32, i64), (i32, Duration)>,
}

impl Checker for AcknowledgementsAreFinal {
    fn name(&self) -> &'static str {
        "an acknowledged record is not delivered again"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::ShareAnswered { lessee, outcomes, .. } => {
                let finished =
                    outcomes.iter().filter(|it| matches!(it.kind, AckType::Accept | AckType::Reject));
                for offset in finished.flat_map(|it| it.offsets.clone()) {
                    self.answered
                        .entry((lessee.partition, offset))
                        .or_insert((lessee.leader_epoch, lessee.at));
                }
            }
            Observation::ShareAcquired { lessee, records } => {
                for record in records {
                    if let Some(&(epoch, at)) = self.answered.get(&(lessee.partition, record.offset))
                        && (lessee.leader_epoch >= epoch || lessee.at > at + REPLACED_LEADER_LIMIT)
                    {
                        return Err(format!(
                            "{lessee} acquires {record:?}, which was acknowledged in leader epoch {epoch} at {at:?}"
                        ));
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
