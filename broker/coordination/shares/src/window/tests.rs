//! Examples, and a comparison of the window with a model that has one entry for each offset.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const LOCK: Duration = Duration::from_secs(30);
const RULES: DeliveryRules = DeliveryRules {
    lock_duration: LOCK,
    delivery_limit: 5,
    max_locks: 100,
    may_renew: true,
    read_committed: false,
    has_dead_letters: false,
};

/// A log with batches of ten offsets.
fn log(from: i64, end: i64, has_record: impl Fn(i64) -> bool) -> LogSlice {
    let mut runs: Vec<RecordRun> = Vec::new();
    for offset in (from..end).filter(|offset| has_record(*offset)) {
        let batch = (offset / 10) as usize;
        match runs.last_mut() {
            Some(last) if last.batch == batch && last.offsets.end == offset => last.offsets.end += 1,
            _ => runs.push(RecordRun { offsets: offset..offset + 1, batch }),
        }
    }
    LogSlice { offsets: from..end.max(from), runs }
}

fn limits(max_records: i64, mode: AcquireMode) -> AcquireLimits {
    AcquireLimits { max_records, batch_size: 20, mode, follows_records: false }
}

/// Acquires from a log without gaps, and returns the start, end and delivery count of each range.
fn take(window: &mut Window, member: &str, max_records: i64, mode: AcquireMode) -> Vec<(i64, i64, i16)> {
    let Some(from) = window.next_offset(&RULES) else { return Vec::new() };
    let (log, limits) = (log(from, 1_000, |_| true), limits(max_records, mode));
    let ranges = window.acquire(&member.into(), &log, &limits, &RULES, Instant::now()).ranges;
    ranges.into_iter().map(|range| (range.offsets.start, range.offsets.end, range.delivery_count)).collect()
}

fn ack(window: &mut Window, member: &str, offsets: Range<i64>, kind: AckType) -> Result<(), ShareError> {
    window.acknowledge(member, &[Acknowledgement { offsets, kind }], &RULES, Instant::now())
}

#[test]
fn only_the_batch_optimized_mode_exceeds_the_limits_to_complete_a_batch() {
    let mut window = Window::restore(0, &[], &RULES);
    assert_eq!(take(&mut window, "a", 3, AcquireMode::RecordLimit), [(0, 3, 1)]);
    assert_eq!(take(&mut window, "b", 30, AcquireMode::BatchOptimized), [(3, 30, 1), (30, 40, 1)]);
    assert_eq!(take(&mut window, "a", 500, AcquireMode::RecordLimit), [(40, 100, 1)]);
    assert_eq!(window.next_offset(&RULES), None);
    ack(&mut window, "a", 0..3, AckType::Accept).expect("the member holds the records");
    assert_eq!(take(&mut window, "a", 500, AcquireMode::BatchOptimized), [(100, 110, 1)]);
}

#[test]
fn an_acknowledgement_with_one_foreign_record_changes_nothing() {
    let mut window = Window::restore(0, &[], &RULES);
    take(&mut window, "a", 5, AcquireMode::RecordLimit);
    take(&mut window, "b", 5, AcquireMode::RecordLimit);
    assert!(matches!(
        ack(&mut window, "a", 0..6, AckType::Accept),
        Err(ShareError::NotAcquired { offset: 5 })
    ));
    assert!(matches!(ack(&mut window, "b", 5..11, AckType::Accept), Err(ShareError::NeverDelivered { .. })));
    assert_eq!((window.revision(), window.locked_records()), (0, 10));
}

#[test]
fn records_that_keep_failing_are_delivered_in_smaller_groups_and_finally_alone() {
    let mut window = Window::restore(0, &[], &RULES);
    let mut deliveries = Vec::new();
    for _ in 0..5 {
        deliveries.extend(take(&mut window, "a", 20, AcquireMode::BatchOptimized));
        window.release("a", &RULES);
    }
    assert_eq!(deliveries, [(0, 20, 1), (0, 20, 2), (0, 20, 3), (0, 10, 4), (0, 1, 5)]);
    assert_eq!(window.next_offset(&RULES), Some(1));
}

#[test]
fn a_gap_of_billions_of_offsets_is_one_range() {
    let mut window = Window::restore(0, &[], &RULES);
    let slice = LogSlice { offsets: 0..1 << 40, ..log(0, 2, |_| true) };
    window.acquire(&"a".into(), &slice, &limits(2, AcquireMode::RecordLimit), &RULES, Instant::now());
    let changes = window.take_changes().expect("the gap is archived");
    assert_eq!((changes.start_offset, changes.complete_count, changes.batches.len()), (0, i32::MAX, 1));
    ack(&mut window, "a", 0..2, AckType::Accept).expect("the member holds the records");
    assert_eq!(window.next_offset(&RULES), Some(1 << 40));
}

#[test]
fn each_failure_halves_the_portions_of_all_records_once() {
    let rules = DeliveryRules { delivery_limit: 10, max_locks: 200, ..RULES };
    for members in [&MEMBERS[..1], &MEMBERS[..2]] {
        let (mut window, limits) = (Window::restore(0, &[], &rules), limits(500, AcquireMode::RecordLimit));
        while window.spans.start() < 128 {
            for member in members {
                let log = log(window.spans.start(), 128, |_| true);
                for range in window.acquire(&(*member).into(), &log, &limits, &rules, Instant::now()).ranges {
                    let expected =
                        [128, 128, 128, 128, 128, 64, 32, 16, 8, 1][range.delivery_count as usize - 1];
                    assert_eq!(range.offsets.end - range.offsets.start, expected, "{range:?}");
                }
            }
            members.iter().for_each(|member| window.release(member, &rules));
        }
    }
}

#[test]
fn a_withdrawn_acquisition_does_not_count_as_a_delivery() {
    let mut window = Window::restore(0, &[], &RULES);
    take(&mut window, "a", 5, AcquireMode::RecordLimit);
    take(&mut window, "b", 5, AcquireMode::RecordLimit);
    window.withdraw("a", 2..10);
    assert_eq!(take(&mut window, "c", 5, AcquireMode::RecordLimit), [(2, 5, 1), (10, 12, 1)]);
}

#[derive(Clone, Debug)]
enum Step {
    Acquire { member: usize, max_records: i64, whole_batches: bool },
    Acknowledge { member: usize, skip: usize, length: i64, kind: AckType },
    Disconnect { member: usize },
    Wait { seconds: u64 },
    Trim { by: i64 },
    WriteDeadLetters,
    Store,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    use AckType::{Accept, Gap, Reject, Release, Renew};
    let kind = prop::sample::select(vec![Accept, Accept, Release, Release, Reject, Renew, Gap]);
    prop_oneof![
        6 => (0..3usize, 1..30i64, any::<bool>())
            .prop_map(|(member, max_records, whole_batches)| Step::Acquire { member, max_records, whole_batches }),
        8 => (0..3usize, 0..8usize, 1..6i64, kind)
            .prop_map(|(member, skip, length, kind)| Step::Acknowledge { member, skip, length, kind }),
        2 => (0..3usize).prop_map(|member| Step::Disconnect { member }),
        2 => (1..40u64).prop_map(|seconds| Step::Wait { seconds }),
        1 => (1..8i64).prop_map(|by| Step::Trim { by }),
        1 => Just(Step::WriteDeadLetters),
        3 => Just(Step::Store),
        1 => Just(Step::Restart),
    ]
}

const MEMBERS: [&str; 3] = ["a", "b", "c"];
const END: i64 = 120;

/// What the model knows of a record that was delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Modeled {
    Available,
    Held(usize, Instant),
    Dying,
    Done,
}

type Entries = BTreeMap<i64, (Modeled, i16)>;

struct Model {
    rules: DeliveryRules,
    has_record: Vec<bool>,
    log_start: i64,
    now: Instant,
    entries: Entries,
    /// The entries at the last successful write.
    durable: Entries,
    /// What the share coordinator has: the start offset, and the state and count of each offset.
    stored: (i64, BTreeMap<i64, (DeliveryState, i16)>),
    window: Window,
}

impl Model {
    fn given_up(&self) -> Modeled {
        if self.rules.has_dead_letters { Modeled::Dying } else { Modeled::Done }
    }

    fn release_where(&mut self, ends: impl Fn(i64, usize, Instant) -> bool) {
        let (limit, given_up) = (self.rules.delivery_limit, self.given_up());
        for (offset, (state, count)) in &mut self.entries {
            if matches!(*state, Modeled::Held(member, until) if ends(*offset, member, until)) {
                *state = if *count < limit { Modeled::Available } else { given_up };
            }
        }
    }

    fn is_available(&self, offset: i64) -> bool {
        let is_free = self.entries.get(&offset).is_none_or(|(state, _)| *state == Modeled::Available);
        offset >= self.log_start && self.has_record[offset as usize] && is_free
    }

    fn acquire(&mut self, member: usize, limits: AcquireLimits) -> Vec<i64> {
        let Some(from) = self.window.next_offset(&self.rules) else { return Vec::new() };
        let log = log(from, END, |offset| self.has_record[offset as usize]);
        let acquired = self.window.acquire(&MEMBERS[member].into(), &log, &limits, &self.rules, self.now);
        let mut available =
            (0..END).filter(|offset| self.is_available(*offset)).collect::<Vec<_>>().into_iter();
        let mut offsets = Vec::new();
        for AcquiredRange { offsets: range, delivery_count } in acquired.ranges {
            for offset in range {
                assert_eq!(Some(offset), available.next(), "the oldest available records are delivered");
                assert!(acquired.batches.contains(&((offset / 10) as usize)), "the batch is sent");
                let before =
                    self.entries.insert(offset, (Modeled::Held(member, self.now + LOCK), delivery_count));
                assert_eq!(delivery_count, before.map_or(0, |(_, count)| count) + 1);
                assert!(delivery_count <= self.rules.delivery_limit);
                offsets.push(offset);
            }
        }
        assert!(limits.mode == AcquireMode::BatchOptimized || offsets.len() as i64 <= limits.max_records);
        offsets
    }

    fn acknowledge(&mut self, member: usize, offsets: Range<i64>, kind: AckType) {
        let is_held =
            |offset| matches!(self.entries.get(&offset), Some((Modeled::Held(by, _), _)) if *by == member);
        let is_valid = offsets.clone().all(is_held);
        let one = [Acknowledgement { offsets: offsets.clone(), kind }];
        assert_eq!(self.window.acknowledge(MEMBERS[member], &one, &self.rules, self.now).is_ok(), is_valid);
        let next = match kind {
            _ if !is_valid => return,
            AckType::Release => return self.release_where(|offset, _, _| offsets.contains(&offset)),
            AckType::Accept | AckType::Gap => Modeled::Done,
            AckType::Reject => self.given_up(),
            AckType::Renew => Modeled::Held(member, self.now + LOCK),
        };
        self.entries.range_mut(offsets).for_each(|(_, (state, _))| *state = next);
    }

    fn store(&mut self) {
        let Some(changes) = self.window.take_changes() else { return };
        self.stored.0 = changes.start_offset;
        for batch in changes.batches {
            let offsets = batch.first_offset..=batch.last_offset;
            self.stored.1.extend(offsets.map(|offset| (offset, (batch.state, batch.delivery_count))));
        }
        let unlocked = |(state, count): (Modeled, i16)| match state {
            Modeled::Held(..) => (Modeled::Available, count - 1),
            _ => (state, count),
        };
        self.durable = self.entries.iter().map(|(offset, entry)| (*offset, unlocked(*entry))).collect();
    }

    fn trim(&mut self) {
        self.window.follow_log_start(self.log_start);
        let trimmed =
            self.entries.range_mut(..self.log_start).filter(|(_, (state, _))| *state != Modeled::Dying);
        trimmed.for_each(|(_, (state, _))| *state = Modeled::Done);
    }

    fn apply(&mut self, step: Step) {
        match step {
            Step::Acquire { member, max_records, whole_batches } => {
                let mode = if whole_batches { AcquireMode::BatchOptimized } else { AcquireMode::RecordLimit };
                self.acquire(member, limits(max_records, mode));
            }
            Step::Acknowledge { member, skip, length, kind } => {
                let mut held =
                    self.entries.iter().filter(|(_, (state, _))| matches!(state, Modeled::Held(..)));
                if let Some(first) = held.nth(skip).map(|(offset, _)| *offset) {
                    self.acknowledge(member, first..first + length, kind);
                }
            }
            Step::Disconnect { member } => {
                self.window.release(MEMBERS[member], &self.rules);
                self.release_where(|_, holder, _| holder == member);
            }
            Step::Wait { seconds } => {
                self.now += Duration::from_secs(seconds);
                let now = self.now;
                self.window.expire(&self.rules, now);
                self.release_where(|_, _, until| until <= now);
            }
            Step::Trim { by } => {
                self.log_start = (self.log_start + by).min(END);
                self.trim();
            }
            Step::WriteDeadLetters => {
                let letters: Vec<i64> = self.window.dead_letters().flat_map(|range| range.offsets).collect();
                let dying = self.entries.iter_mut().filter(|(_, (state, _))| *state == Modeled::Dying);
                let expected = dying.map(|(offset, (state, _))| {
                    *state = Modeled::Done;
                    *offset
                });
                assert_eq!(letters, expected.collect::<Vec<_>>());
                self.window.archive(0..END);
            }
            Step::Store => self.store(),
            Step::Restart => {
                let batches = self.stored.1.iter().map(|(offset, &(state, delivery_count))| StateBatch {
                    first_offset: *offset,
                    last_offset: *offset,
                    state,
                    delivery_count,
                });
                self.window = Window::restore(self.stored.0, &batches.collect::<Vec<_>>(), &self.rules);
                self.entries = self.durable.clone();
                self.trim();
            }
        }
    }
}

proptest! {
    #[test]
    fn every_record_is_delivered_and_none_again_after_a_stored_acknowledgement(
        steps in prop::collection::vec(step(), 0..120),
        has_record in prop::collection::vec(prop::bool::weighted(0.85), END as usize),
        delivery_limit in 2..6i16,
        has_dead_letters in any::<bool>(),
    ) {
        let rules = DeliveryRules { delivery_limit, has_dead_letters, max_locks: 40, ..RULES };
        let mut model = Model {
            rules,
            has_record,
            log_start: 0,
            now: Instant::now(),
            entries: Entries::new(),
            durable: Entries::new(),
            stored: (0, BTreeMap::new()),
            window: Window::restore(0, &[], &rules),
        };
        for step in steps {
            model.apply(step);
            let spans: Vec<_> = model.window.spans.iter().collect();
            prop_assert!(spans.windows(2).all(|pair| pair[0].1 != pair[1].1), "equal neighbors are merged");
        }
        model.apply(Step::Wait { seconds: 30 });
        model.apply(Step::WriteDeadLetters);
        for _ in 0..END {
            for offset in model.acquire(0, limits(10, AcquireMode::RecordLimit)) {
                model.acknowledge(0, offset..offset + 1, AckType::Accept);
            }
        }
        prop_assert!(!(0..END).any(|offset| model.is_available(offset)));
        model.store();
        prop_assert_eq!(model.stored.0, END);
    }
}
