use crate::{Lsn, Member};

/// The pure state machine of a segment roll. The caller freezes the log, chooses members and proposes to the
/// quorum, and reports the results as events.
///
/// ```text
///   Steady ─ ailing ─> Freezing ─ frozen ─> Frozen ─ chosen ─> Asking ─ opened ─> Steady, in the next segment
///                                             ^│                  │
///                                             └┘ too few members  └─ refused ─> Over
/// ```
///
/// A proposal that may have reached the quorum never changes, because it may have taken effect. It is retried
/// while its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rolling {
    segment: u64,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Steady,
    Freezing { without: Vec<Member> },
    Frozen { end: Lsn, without: Vec<Member> },
    Asking { members: Vec<Member> },
    Over,
}

/// An event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollEvent {
    /// The next segment should not have these members. Empty if it should have more members.
    Wanted(Vec<Member>),
    /// The log is frozen, with this end.
    Frozen(Lsn),
    /// The members of the next segment were chosen. `None` if there are too few.
    Chosen(Option<Vec<Member>>),
    /// The quorum has closed the segment, and opened this one.
    Opened(u64),
    /// The quorum has refused: another broker takes over the segment.
    Refused(String),
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RollStep {
    /// Wait for the next event.
    Wait,
    /// Freeze the log.
    Freeze,
    /// Choose members. If there are too few, try again a little later.
    Choose {
        /// Members to avoid.
        without: Vec<Member>,
    },
    /// Ask the quorum to close the segment and to open the next one. Repeat this until the outcome is known.
    Ask {
        /// The segment that ends.
        segment: u64,
        /// Its end.
        end: Lsn,
        /// The mirrors of the next segment.
        members: Vec<Member>,
    },
    /// Resume the log.
    Resume {
        /// The next segment.
        segment: u64,
        /// Its mirrors.
        members: Vec<Member>,
    },
    /// End the log, as it may not acknowledge anything any more.
    Fence {
        /// The quorum's answer.
        reason: String,
    },
}

impl Rolling {
    /// A log that writes `segment`.
    pub fn new(segment: u64) -> Self {
        Self { segment, phase: Phase::Steady }
    }

    /// The present segment, or the last one.
    pub fn segment(&self) -> u64 {
        self.segment
    }

    /// Handles an event. Late events, which do not fit the phase, are ignored.
    pub fn on(&mut self, event: RollEvent) -> RollStep {
        let phase = std::mem::replace(&mut self.phase, Phase::Over);
        let (phase, step) = match (phase, event) {
            (Phase::Steady, RollEvent::Wanted(without)) => (Phase::Freezing { without }, RollStep::Freeze),
            (Phase::Freezing { mut without }, RollEvent::Wanted(more)) => {
                add(&mut without, more);
                (Phase::Freezing { without }, RollStep::Wait)
            }
            (Phase::Freezing { without }, RollEvent::Frozen(end)) => {
                (Phase::Frozen { end, without: without.clone() }, RollStep::Choose { without })
            }
            (Phase::Frozen { end, mut without }, RollEvent::Wanted(more)) => {
                add(&mut without, more);
                (Phase::Frozen { end, without: without.clone() }, RollStep::Choose { without })
            }
            (Phase::Frozen { end, without }, RollEvent::Chosen(None)) => {
                (Phase::Frozen { end, without: without.clone() }, RollStep::Choose { without })
            }
            (Phase::Frozen { end, .. }, RollEvent::Chosen(Some(members))) => self.ask(end, members),
            (Phase::Asking { members }, RollEvent::Opened(segment)) => {
                self.segment = segment;
                (Phase::Steady, RollStep::Resume { segment, members })
            }
            (Phase::Asking { .. }, RollEvent::Refused(reason)) => (Phase::Over, RollStep::Fence { reason }),
            (phase, _) => (phase, RollStep::Wait),
        };
        self.phase = phase;
        step
    }

    fn ask(&self, end: Lsn, members: Vec<Member>) -> (Phase, RollStep) {
        let step = RollStep::Ask { segment: self.segment, end, members: members.clone() };
        (Phase::Asking { members }, step)
    }
}

fn add(without: &mut Vec<Member>, more: Vec<Member>) {
    without.extend(more);
    without.sort_unstable();
    without.dedup();
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn member(node: u32) -> Member {
        Member { node, disk: 0 }
    }

    #[test]
    fn a_roll_excludes_every_member_that_fails_before_its_proposal() {
        let mut rolling = Rolling::new(7);
        assert_eq!(rolling.on(RollEvent::Wanted(vec![member(2)])), RollStep::Freeze);
        assert_eq!(rolling.on(RollEvent::Wanted(vec![member(1)])), RollStep::Wait);
        let without = vec![member(1), member(2)];
        assert_eq!(rolling.on(RollEvent::Frozen(Lsn(5))), RollStep::Choose { without: without.clone() });
        assert_eq!(rolling.on(RollEvent::Chosen(None)), RollStep::Choose { without });
        let members = vec![member(3)];
        let ask = RollStep::Ask { segment: 7, end: Lsn(5), members: members.clone() };
        assert_eq!(rolling.on(RollEvent::Chosen(Some(members.clone()))), ask);
        assert_eq!(rolling.on(RollEvent::Wanted(vec![member(3)])), RollStep::Wait);
        assert_eq!(rolling.on(RollEvent::Opened(9)), RollStep::Resume { segment: 9, members });
        assert_eq!(rolling.segment(), 9);
    }

    fn event() -> impl Strategy<Value = RollEvent> {
        let members = || prop::collection::vec((0..4_u32).prop_map(member), 0..3);
        prop_oneof![
            members().prop_map(RollEvent::Wanted),
            (0..9_u64).prop_map(|end| RollEvent::Frozen(Lsn(end))),
            prop::option::of(members()).prop_map(RollEvent::Chosen),
            (0..99_u64).prop_map(RollEvent::Opened),
            Just(RollEvent::Refused("fenced".to_owned())),
        ]
    }

    proptest! {
        /// Events in any order, also impossible ones.
        #[test]
        fn a_proposal_never_changes_and_the_log_resumes_only_after_it_is_accepted(
            events in prop::collection::vec(event(), 0..60),
        ) {
            let mut rolling = Rolling::new(0);
            let mut asked: Option<RollStep> = None;
            let mut over = false;
            for event in events {
                let opened = matches!(event, RollEvent::Opened(_));
                match rolling.on(event) {
                    _ if over => prop_assert_eq!(&rolling.phase, &Phase::Over),
                    step @ RollStep::Ask { .. } => {
                        prop_assert!(asked.as_ref().is_none_or(|before| *before == step));
                        asked = Some(step);
                    }
                    RollStep::Resume { members: resumed, .. } => {
                        prop_assert!(opened);
                        let Some(RollStep::Ask { members, .. }) = asked.take() else {
                            return Err(TestCaseError::fail("resumed without a question"));
                        };
                        prop_assert_eq!(resumed, members);
                    }
                    RollStep::Freeze | RollStep::Choose { .. } => prop_assert!(asked.is_none()),
                    RollStep::Fence { .. } => {
                        prop_assert!(asked.is_some());
                        over = true;
                    }
                    RollStep::Wait => {}
                }
            }
        }
    }
}
