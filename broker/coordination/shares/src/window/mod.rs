//! The records in flight for one share group and partition. Pure.
//!
//! ```text
//!                 acquire              accept
//!   Available ─────────────> Acquired ────────> Acknowledged
//!       ^                     │  │  reject, or release at the delivery limit
//!       └── release, expiry ──┘  └───────────> (Archiving ── dead letter written ──>) Archived
//! ```
//!
//! Every change takes effect immediately and is never rolled back. It raises the window's revision, and the owner answers an
//! acknowledgement only after it has stored that revision. Locks are not stored.

mod acquire;
mod spans;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use aquifer_share_state::{DeliveryState, StateBatch};
use tokio::time::Instant;

use self::acquire::Portions;
pub use self::acquire::{AcquireLimits, AcquireMode, AcquiredRange};
pub(crate) use self::acquire::{LogSlice, RecordRun};
use self::spans::Spans;
use crate::ShareError;

/// The settings of a group that govern the delivery of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeliveryRules {
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`
    pub max_locks: i64,
    /// `share.renew.acknowledge.enable`
    pub may_renew: bool,
    /// Whether `share.isolation.level` is `read_committed`.
    pub read_committed: bool,
    /// Whether the group has a dead-letter topic, and the cluster's `share.version` supports it.
    pub has_dead_letters: bool,
}

/// What a member reports about records that it has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckType {
    /// The offsets have no records.
    Gap,
    /// The records were processed.
    Accept,
    /// The records should be delivered again.
    Release,
    /// The records cannot be processed, and must not be delivered again.
    Reject,
    /// The member needs more time.
    Renew,
}

/// The acknowledgement of consecutive offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The offsets.
    pub offsets: Range<i64>,
    /// The member's report.
    pub kind: AckType,
}

/// Why records go to the dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    Rejected,
    DeliveryLimit,
}

/// Records that wait to be written to the dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeadLetters {
    pub(crate) offsets: Range<i64>,
    pub(crate) delivery_count: i16,
    pub(crate) cause: Cause,
}

/// What the share coordinator must store to reach a revision. The default changes nothing.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) revision: u64,
    pub(crate) start_offset: i64,
    /// Offsets after the start that need no further delivery.
    pub(crate) complete_count: i32,
    pub(crate) batches: Vec<StateBatch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Available,
    Acquired { member: Arc<str>, until: Instant },
    Acknowledged,
    Archiving(Cause),
    Archived,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Delivery {
    state: State,
    count: i16,
}

const UNDELIVERED: Delivery = Delivery { state: State::Available, count: 0 };

impl Delivery {
    fn is_complete(&self) -> bool {
        matches!(self.state, State::Acknowledged | State::Archived)
    }

    fn is_held_by(&self, holder: &str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if **member == *holder)
    }

    fn released(&self, rules: &DeliveryRules) -> State {
        if self.count < rules.delivery_limit {
            State::Available
        } else {
            given_up(Cause::DeliveryLimit, rules)
        }
    }
}

fn given_up(cause: Cause, rules: &DeliveryRules) -> State {
    if rules.has_dead_letters { State::Archiving(cause) } else { State::Archived }
}

/// The offsets from the first one that is not complete to the last one that was delivered.
#[derive(Debug)]
pub(crate) struct Window {
    spans: Spans<Delivery>,
    revision: u64,
    /// Covers all offsets that changed since the last [`Window::take_changes`].
    changed: Option<Range<i64>>,
    /// The range that was divided last, for each delivery count.
    portions: BTreeMap<i16, Portions>,
}

impl Window {
    /// Restores a window from its stored batches, which do not overlap.
    pub(crate) fn restore(start_offset: i64, batches: &[StateBatch], rules: &DeliveryRules) -> Self {
        let mut spans = Spans::new(start_offset);
        for batch in batches {
            let count = batch.delivery_count;
            let state = match batch.state {
                DeliveryState::Available | DeliveryState::Acquired => State::Available,
                DeliveryState::Acknowledged => State::Acknowledged,
                // The cause is not stored.
                DeliveryState::Archiving if count >= rules.delivery_limit => {
                    State::Archiving(Cause::DeliveryLimit)
                }
                DeliveryState::Archiving => State::Archiving(Cause::Rejected),
                DeliveryState::Archived => State::Archived,
            };
            let end = batch.last_offset.saturating_add(1);
            spans.extend_to(end, UNDELIVERED);
            spans.update(batch.first_offset..end, |_, old| *old = Delivery { state: state.clone(), count });
        }
        spans.drop_leading(Delivery::is_complete);
        Self { spans, revision: 0, changed: None, portions: BTreeMap::new() }
    }

    /// Rises with each change that must be stored.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// The first offset that can be acquired. `None` if the window is full and all its records are taken.
    pub(crate) fn next_offset(&self, rules: &DeliveryRules) -> Option<i64> {
        let available = self.spans.iter().find(|(_, delivery)| delivery.state == State::Available);
        available.map(|(offsets, _)| offsets.start).or((self.free_locks(rules) > 0).then(|| self.spans.end()))
    }

    fn free_locks(&self, rules: &DeliveryRules) -> i64 {
        rules.max_locks - (self.spans.end() - self.spans.start())
    }

    /// Applies all of a member's acknowledgements, or none. Their offsets ascend. As in Kafka, offsets before the window are ignored.
    pub(crate) fn acknowledge(
        &mut self,
        member: &str,
        acknowledgements: &[Acknowledgement],
        rules: &DeliveryRules,
        now: Instant,
    ) -> Result<(), ShareError> {
        acknowledgements.iter().try_for_each(|one| self.check(member, one, rules))?;
        for Acknowledgement { offsets, kind } in acknowledgements {
            self.transition(offsets.clone(), |delivery| {
                let State::Acquired { member, .. } = &delivery.state else { return None };
                Some(match kind {
                    AckType::Gap => State::Archived,
                    AckType::Accept => State::Acknowledged,
                    AckType::Release => delivery.released(rules),
                    AckType::Reject => given_up(Cause::Rejected, rules),
                    AckType::Renew => {
                        State::Acquired { member: member.clone(), until: now + rules.lock_duration }
                    }
                })
            });
        }
        Ok(())
    }

    fn check(&self, member: &str, one: &Acknowledgement, rules: &DeliveryRules) -> Result<(), ShareError> {
        let (start, end) = (self.spans.start(), self.spans.end());
        if one.offsets.end <= start {
            return Ok(());
        }
        if one.offsets.end > end {
            let offset = one.offsets.start.max(end);
            return Err(if start == end {
                ShareError::NotAcquired { offset }
            } else {
                ShareError::NeverDelivered { offset }
            });
        }
        let mut spans = self.spans.within(one.offsets.clone());
        match spans.find(|(_, delivery)| !delivery.is_held_by(member)) {
            Some((offsets, _)) => Err(ShareError::NotAcquired { offset: offsets.start }),
            None if one.kind == AckType::Renew && !rules.may_renew => Err(ShareError::RenewalDisabled),
            None => Ok(()),
        }
    }

    /// Releases all records of a member.
    pub(crate) fn release(&mut self, member: &str, rules: &DeliveryRules) {
        self.transition(0..i64::MAX, |delivery| {
            delivery.is_held_by(member).then(|| delivery.released(rules))
        });
    }

    /// Undoes an acquisition whose records were never sent, so that it does not count as a delivery.
    pub(crate) fn withdraw(&mut self, member: &str, offsets: Range<i64>) {
        self.spans.update(offsets.clone(), |_, delivery| {
            if delivery.is_held_by(member) {
                delivery.count -= 1;
            }
        });
        self.transition(offsets, |delivery| delivery.is_held_by(member).then_some(State::Available));
    }

    /// Releases the records whose locks have expired, and returns their number.
    pub(crate) fn expire(&mut self, rules: &DeliveryRules, now: Instant) -> u64 {
        self.transition(0..i64::MAX, |delivery| {
            matches!(delivery.state, State::Acquired { until, .. } if until <= now)
                .then(|| delivery.released(rules))
        })
    }

    /// When the first lock expires. `None` if no record is acquired.
    pub(crate) fn next_expiry(&self) -> Option<Instant> {
        let expiries = self.spans.iter().filter_map(|(_, delivery)| match delivery.state {
            State::Acquired { until, .. } => Some(until),
            _ => None,
        });
        expiries.min()
    }

    pub(crate) fn has_locks_of(&self, member: &str) -> bool {
        self.spans.iter().any(|(_, delivery)| delivery.is_held_by(member))
    }

    /// The number of acquired records.
    pub(crate) fn locked_records(&self) -> u64 {
        self.count(|delivery| matches!(delivery.state, State::Acquired { .. }))
    }

    fn count(&self, matches: impl Fn(&Delivery) -> bool) -> u64 {
        let spans = self.spans.iter().filter(|(_, delivery)| matches(delivery));
        spans.map(|(offsets, _)| offsets.end.abs_diff(offsets.start)).sum()
    }

    /// Gives up the records before the start of the log. Those that wait for the dead-letter topic are still reported there.
    pub(crate) fn follow_log_start(&mut self, log_start_offset: i64) {
        if log_start_offset > self.spans.start() {
            self.spans.extend_to(log_start_offset, UNDELIVERED);
            self.transition(0..log_start_offset, |delivery| {
                matches!(delivery.state, State::Available | State::Acquired { .. }).then_some(State::Archived)
            });
        }
    }

    /// The records that wait for the dead-letter topic.
    pub(crate) fn dead_letters(&self) -> impl Iterator<Item = DeadLetters> {
        self.spans.iter().filter_map(|(offsets, delivery)| match delivery.state {
            State::Archiving(cause) => Some(DeadLetters { offsets, delivery_count: delivery.count, cause }),
            _ => None,
        })
    }

    /// Completes the records in `offsets` that waited for the dead-letter topic.
    pub(crate) fn archive(&mut self, offsets: Range<i64>) {
        self.transition(offsets, |delivery| {
            matches!(delivery.state, State::Archiving(_)).then_some(State::Archived)
        });
    }

    /// The changes since the previous call. A revision is durable when its changes and all earlier ones are stored.
    pub(crate) fn take_changes(&mut self) -> Option<Changes> {
        let changed = self.changed.take()?;
        let mut batches: Vec<StateBatch> = Vec::new();
        for (offsets, Delivery { state, count }) in self.spans.within(changed) {
            let (state, delivery_count) = match state {
                State::Available => (DeliveryState::Available, *count),
                State::Acquired { .. } => (DeliveryState::Available, count - 1),
                State::Acknowledged => (DeliveryState::Acknowledged, *count),
                State::Archiving(_) => (DeliveryState::Archiving, *count),
                State::Archived => (DeliveryState::Archived, *count),
            };
            if state != DeliveryState::Available || delivery_count > 0 {
                let (first_offset, last_offset) = (offsets.start, offsets.end - 1);
                batches.push(StateBatch { first_offset, last_offset, state, delivery_count });
            }
        }
        let complete_count = i32::try_from(self.count(Delivery::is_complete)).unwrap_or(i32::MAX);
        Some(Changes { revision: self.revision, start_offset: self.spans.start(), complete_count, batches })
    }

    /// Moves the offsets for which `next` returns a state to that state, and returns their number.
    fn transition(&mut self, offsets: Range<i64>, next: impl Fn(&Delivery) -> Option<State>) -> u64 {
        let mut moved = 0;
        self.spans.update(offsets, |offsets, delivery| {
            let Some(state) = next(delivery) else { return };
            moved += offsets.end.abs_diff(offsets.start);
            if !matches!(state, State::Acquired { .. }) {
                self.revision += 1;
                let known = self.changed.take().unwrap_or(offsets.clone());
                self.changed = Some(known.start.min(offsets.start)..known.end.max(offsets.end));
            }
            delivery.state = state;
        });
        self.spans.drop_leading(Delivery::is_complete);
        moved
    }
}
