use std::collections::BTreeMap;

use aquifer_shares::AckType;

use super::{Checker, Observation};
use crate::clients::RecordId;
use crate::groups::DELIVERY_LIMIT;

/// A share group is delivered every acknowledged record that is not deleted first. In the end, a member has accepted the record, or
/// the record is in the dead-letter topic. That topic has every record whose reject was answered, and only records that were given up.
#[derive(Debug, Default)]
pub(crate) struct EveryRecordHasAnOutcome {
    /// By partition and offset.
    records: BTreeMap<(i32, i64), History>,
    /// The highest log start offset of each partition.
    log_starts: BTreeMap<i32, i64>,
    /// Only a run with a share group needs the produced records.
    is_enabled: bool,
}

#[derive(Debug, Default)]
struct History {
    produced: Option<RecordId>,
    delivered: Option<RecordId>,
    is_accepted: bool,
    /// A member has sent a reject, or has received the last delivery.
    may_have_letter: bool,
    /// The reject of the lock's holder was answered.
    needs_letter: bool,
    has_letter: bool,
}

impl EveryRecordHasAnOutcome {
    pub(crate) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, ..Self::default() }
    }

    fn history(&mut self, partition: i32, offset: i64) -> &mut History {
        self.records.entry((partition, offset)).or_default()
    }

    fn is_deleted(&self, partition: i32, offset: i64) -> bool {
        self.log_starts.get(&partition).is_some_and(|start| offset < *start)
    }

    fn audit(&self) -> Result<(), String> {
        for (&(partition, offset), history) in &self.records {
            let is_due = history.produced.is_some() && !self.is_deleted(partition, offset);
            let problem = match history {
                History { produced: Some(produced), delivered: Some(delivered), .. }
                    if produced != delivered =>
                {
                    "was delivered with the value of another record"
                }
                History { delivered: None, .. } if is_due => "was never delivered",
                History { is_accepted: false, has_letter: false, .. } if is_due => {
                    "was not accepted, and has no dead letter"
                }
                History { needs_letter: true, has_letter: false, .. } => {
                    "was rejected, and has no dead letter"
                }
                _ => continue,
            };
            return Err(format!("offset {offset} of partition {partition} {problem}"));
        }
        Ok(())
    }
}

impl Checker for EveryRecordHasAnOutcome {
    fn name(&self) -> &'static str {
        "every record is accepted or has a dead letter"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            _ if !self.is_enabled => {}
            Observation::Acknowledged { partition, base_offset, records, .. } => {
                for (offset, record) in (base_offset..).zip(records) {
                    self.history(partition, offset).produced = Some(*record);
                }
            }
            Observation::Read { partition, log_start_offset, .. } => {
                let known = self.log_starts.entry(partition).or_default();
                *known = log_start_offset.max(*known);
            }
            Observation::ShareAcquired { lessee, records } => {
                for delivery in records {
                    let history = self.history(lessee.partition, delivery.offset);
                    history.may_have_letter |= delivery.count >= DELIVERY_LIMIT;
                    if *history.delivered.get_or_insert(delivery.record) != delivery.record {
                        return Err(format!(
                            "{lessee} acquires {delivery:?}, which had another value before"
                        ));
                    }
                }
            }
            Observation::ShareAcknowledged { lessee, outcomes } => {
                for outcome in outcomes {
                    for offset in outcome.offsets.clone() {
                        let history = self.history(lessee.partition, offset);
                        history.is_accepted |= outcome.kind == AckType::Accept;
                        history.may_have_letter |= outcome.kind == AckType::Reject;
                    }
                }
            }
            Observation::ShareAnswered { lessee, outcomes, held_from } => {
                let rejected = outcomes.iter().filter(|outcome| outcome.kind == AckType::Reject);
                for offset in rejected.flat_map(|it| it.offsets.start.max(held_from)..it.offsets.end) {
                    self.history(lessee.partition, offset).needs_letter = true;
                }
            }
            Observation::DeadLetter { partition, offset, copy } => {
                let may_lack_copy = copy.is_none() && self.is_deleted(partition, offset);
                let history = self.history(partition, offset);
                history.has_letter = true;
                if !history.may_have_letter || (copy != history.delivered && !may_lack_copy) {
                    return Err(format!(
                        "offset {offset} of partition {partition} has a dead letter with {copy:?}, after {history:?}"
                    ));
                }
            }
            Observation::ShareAudited => return self.audit(),
            _ => {}
        }
        Ok(())
    }
}
