use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_shares::AckType;

use super::{Checker, Observation};
use crate::groups::{DELIVERY_LIMIT, LOCK_DURATION};

/// A leader does not deliver a record while a member holds the record's lock, nor beyond the delivery limit. Locks are not stored, so
/// they end with the leader epoch.
#[derive(Debug, Default)]
pub(crate) struct LocksAreExclusive {
    /// By partition, leader epoch and offset: the member, and when its lock expires.
    locks: BTreeMap<(i32, i32, i64), (String, Duration)>,
}

impl Checker for LocksAreExclusive {
    fn name(&self) -> &'static str {
        "a locked record is not delivered"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::ShareAcquired { lessee, records } => {
                for record in records {
                    let lock = (lessee.member_id.to_owned(), lessee.at + LOCK_DURATION);
                    let before =
                        self.locks.insert((lessee.partition, lessee.leader_epoch, record.offset), lock);
                    if let Some((holder, until)) = before.filter(|(_, until)| lessee.at < *until) {
                        return Err(format!(
                            "{lessee} acquires {record:?}, which {holder} holds until {until:?}"
                        ));
                    }
                    if !(1..=DELIVERY_LIMIT).contains(&record.count) {
                        return Err(format!("{lessee} acquires {record:?}, beyond the delivery limit"));
                    }
                }
            }
            Observation::ShareAcknowledged { lessee, outcomes } => {
                let key = |offset| (lessee.partition, lessee.leader_epoch, offset);
                for outcome in outcomes {
                    let locks = self.locks.range_mut(key(outcome.offsets.start)..key(outcome.offsets.end));
                    for (_, (holder, until)) in locks {
                        if *holder == lessee.member_id && lessee.at < *until {
                            let renews = outcome.kind == AckType::Renew;
                            *until = if renews { lessee.at + LOCK_DURATION } else { Duration::ZERO };
                        }
                    }
                }
            }
            Observation::ShareDisconnected { lessee } => self.locks.retain(|key, (holder, _)| {
                (key.0, key.1, holder.as_str()) != (lessee.partition, lessee.leader_epoch, lessee.member_id)
            }),
            _ => {}
        }
        Ok(())
    }
}
