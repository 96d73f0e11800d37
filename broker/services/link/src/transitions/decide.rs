//! Decides whether a topic may change its writer, and when the attempt ends. Pure.

use std::time::Duration;

use aquifer_image::{LinkState, TopicLink};

use crate::progress::PartitionProgress;
use crate::view::SourceTopic;

/// After this time, the producers of a topic that is still draining are forwarded again until the next attempt.
const DRAIN_LIMIT: Duration = Duration::from_secs(10);
/// After this time, a promotion or a revert is cancelled, because producers give up after two minutes by default.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);

/// What a change is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Wait {
    #[error("the source has not confirmed its state")]
    Source,
    #[error("the link has stopped partitions")]
    Stopped,
    #[error("the source lacks the topic, or has other partitions")]
    Partitions,
    #[error("the leader of a partition has not reported")]
    Leader,
    #[error("a transaction is open")]
    Transaction,
    #[error("the source has not answered a forwarded batch")]
    Forwarding,
    #[error("one cluster lacks records of the other one")]
    Records,
}

/// What is known about a topic that is being promoted or reverted.
pub(super) struct Facts<'a> {
    pub(super) link: &'a TopicLink,
    pub(super) source: Option<&'a SourceTopic>,
    /// The report of each partition's leader.
    pub(super) partitions: Vec<Option<&'a PartitionProgress>>,
    /// Whether a broker awaits the response to a forwarded batch.
    pub(super) is_forwarding: bool,
}

fn require(condition: bool, otherwise: Wait) -> Result<(), Wait> {
    if condition { Ok(()) } else { Err(otherwise) }
}

impl Facts<'_> {
    /// The reports, if the conditions of every step hold.
    fn reports(&self) -> Result<Vec<&PartitionProgress>, Wait> {
        require(self.link.stopped.is_empty(), Wait::Stopped)?;
        let source = self.source.filter(|it| !it.replaces(self.link.source_id)).ok_or(Wait::Partitions)?;
        // After a revert, the link copies the partitions that only the source has.
        require(
            source.leaders.len() <= self.partitions.len() || self.link.state.returns(),
            Wait::Partitions,
        )?;
        let reports = self.partitions.iter().copied().collect::<Option<Vec<_>>>().ok_or(Wait::Leader)?;
        require(reports.iter().all(|it| it.open_producer.is_none()), Wait::Transaction)?;
        Ok(reports)
    }

    /// Whether the producers of a fenced topic may be held, because the rest of the promotion will be short.
    pub(super) fn may_drain(&self, awaits_marker: bool) -> Result<(), Wait> {
        require(self.reports()?.iter().all(|it| it.is_current), Wait::Records)?;
        require(!awaits_marker, Wait::Transaction)
    }

    /// The local ends, if no broker appends or forwards batches of the topic any more.
    pub(super) fn final_ends(&self) -> Result<Vec<i64>, Wait> {
        let reports = self.reports()?;
        require(reports.iter().all(|it| it.state == Some(self.link.state)), Wait::Leader)?;
        require(!self.is_forwarding, Wait::Forwarding)?;
        require(reports.iter().all(|it| it.is_durable && it.source_end == Some(it.end)), Wait::Records)?;
        Ok(reports.iter().map(|it| it.end).collect())
    }

    /// The state in which the other cluster writes, and the ends at which it begins. `source_end` must be newer than the reports.
    pub(super) fn hand_over(
        &self,
        source_end: impl Fn(i32) -> Option<i64>,
    ) -> Result<(LinkState, Vec<i64>), Wait> {
        let ends = self.final_ends()?;
        for (index, end) in (0..).zip(&ends) {
            require(source_end(index).ok_or(Wait::Source)? == *end, Wait::Records)?;
        }
        let to = match (self.link.state, self.link.keeps_current) {
            (LinkState::Draining, false) => LinkState::Promoted,
            (LinkState::Draining, true) => LinkState::KeepingCurrent,
            _ => LinkState::Following,
        };
        Ok((to, ends))
    }
}

/// The state to which a topic returns, if its change cannot succeed or has taken too long.
pub(super) fn retreat(link: &TopicLink, in_state: Duration, in_change: Duration) -> Option<LinkState> {
    let is_over = in_change > CHANGE_LIMIT || !link.stopped.is_empty();
    match link.state {
        LinkState::Fencing | LinkState::Draining if is_over => Some(LinkState::Following),
        LinkState::Reverting if is_over => Some(LinkState::KeepingCurrent),
        LinkState::Draining if in_state > DRAIN_LIMIT => Some(LinkState::Fencing),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use aquifer_image::LinkState::{Draining, Fencing, Following, KeepingCurrent, Promoted, Reverting};
    use aquifer_image::LinkStop;
    use aquifer_runtime::Random;
    use aquifer_types::{LeaderEpoch, LogIndex, TopicId};

    use super::*;

    /// A topic with two partitions, of which the first is always ready.
    struct Case {
        link: TopicLink,
        source: SourceTopic,
        reports: Vec<PartitionProgress>,
        is_forwarding: bool,
        source_end: Option<i64>,
    }

    type Change = fn(&mut Case);

    fn id(seed: u64) -> TopicId {
        TopicId(Random::seeded(seed).uuid())
    }

    impl Case {
        fn new(state: LinkState, change: Change) -> Self {
            let link = TopicLink {
                link: "old".into(),
                source_id: id(1),
                state,
                since: LogIndex(1),
                first_epoch: LeaderEpoch(1),
                demoted_epoch: None,
                keeps_current: false,
                fenced: true,
                reverts: 0,
                identical_ends: Vec::new(),
                promoted_ends: Vec::new(),
                synced_ms: 0,
                resumed_ms: 0,
                stopped: std::iter::empty::<(i32, LinkStop)>().collect(),
            };
            let source =
                SourceTopic { id: id(1), is_internal: false, replicas: 1, leaders: vec![(None, 0); 2] };
            let report = |end| PartitionProgress {
                state: Some(state),
                end,
                source_end: Some(end),
                is_durable: true,
                is_current: true,
                ..PartitionProgress::default()
            };
            let mut case = Self {
                link,
                source,
                reports: vec![report(3), report(7)],
                is_forwarding: false,
                source_end: Some(7),
            };
            change(&mut case);
            case
        }

        fn facts(&self) -> Facts<'_> {
            let partitions = vec![self.reports.first(), self.reports.get(1)];
            Facts {
                link: &self.link,
                source: Some(&self.source),
                partitions,
                is_forwarding: self.is_forwarding,
            }
        }

        fn hand_over(&self) -> Result<(LinkState, Vec<i64>), Wait> {
            self.facts().hand_over(|index| if index == 0 { Some(3) } else { self.source_end })
        }
    }

    const STOP: Change = |it| _ = it.link.stopped.insert(1, LinkStop::Overdue);
    const GROW: Change = |it| it.source.leaders.push((None, 0));
    const OF_EVERY_STEP: [(Change, Wait); 4] = [
        (STOP, Wait::Stopped),
        (|it| it.source.id = id(2), Wait::Partitions),
        (|it| it.reports.truncate(1), Wait::Leader),
        (|it| it.reports[1].open_producer = Some(5), Wait::Transaction),
    ];

    #[test]
    fn each_condition_keeps_producers_from_being_held() {
        let own: [(Change, Wait); 2] =
            [(GROW, Wait::Partitions), (|it| it.reports[1].is_current = false, Wait::Records)];
        for (change, wait) in OF_EVERY_STEP.into_iter().chain(own) {
            assert_eq!(Case::new(Fencing, change).facts().may_drain(false), Err(wait));
        }
        let busy = Case::new(Fencing, |it| it.is_forwarding = true);
        assert_eq!(
            [false, true].map(|marker| busy.facts().may_drain(marker)),
            [Ok(()), Err(Wait::Transaction)]
        );
    }

    #[test]
    fn each_condition_keeps_the_writer_from_changing() {
        let own: [(Change, Wait); 7] = [
            (|it| it.reports[1].state = Some(Fencing), Wait::Leader),
            (|it| it.is_forwarding = true, Wait::Forwarding),
            (|it| it.reports[1].is_durable = false, Wait::Records),
            (|it| it.reports[1].source_end = None, Wait::Records),
            (|it| it.source_end = Some(6), Wait::Records),
            (|it| it.source_end = Some(8), Wait::Records),
            (|it| it.source_end = None, Wait::Source),
        ];
        for (change, wait) in OF_EVERY_STEP.into_iter().chain(own) {
            assert_eq!(Case::new(Draining, change).hand_over(), Err(wait));
            assert_eq!(Case::new(Reverting, change).hand_over(), Err(wait));
        }
        assert_eq!(Case::new(Draining, GROW).hand_over(), Err(Wait::Partitions));
    }

    #[test]
    fn equal_ends_change_the_writer() {
        assert_eq!(Case::new(Draining, |_| ()).hand_over(), Ok((Promoted, vec![3, 7])));
        assert_eq!(
            Case::new(Draining, |it| it.link.keeps_current = true).hand_over(),
            Ok((KeepingCurrent, vec![3, 7]))
        );
        assert_eq!(Case::new(Reverting, GROW).hand_over(), Ok((Following, vec![3, 7])));
    }

    #[test]
    fn no_fence_and_no_hold_lasts() {
        let after = |change, in_state, in_change| {
            let [in_state, in_change] = [in_state, in_change].map(Duration::from_secs);
            [Fencing, Draining, Reverting]
                .map(|state| retreat(&Case::new(state, change).link, in_state, in_change))
        };
        assert_eq!(after((|_| ()) as Change, 9, 59), [None; 3]);
        assert_eq!(after(|_| (), 11, 59), [None, Some(Fencing), None]);
        assert_eq!(after(|_| (), 0, 61), [Following, Following, KeepingCurrent].map(Some));
        assert_eq!(after(STOP, 0, 0), [Following, Following, KeepingCurrent].map(Some));
    }
}
