//! Decides which cluster owns a group, and each of its positions.

use aquifer_image::{Image, Link, LinkState};
use aquifer_kafka_client::TopicPartition;

use super::positions::Positions;
use crate::topics::{had_earlier_link, is_selected};
use crate::view::View;

/// How far a partition has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Unrelated,
    /// The link will create it.
    Coming,
    Following,
    /// It is promoted, and the source is kept current.
    KeepingCurrent,
    /// Its promotion is final.
    Promoted,
    Detached,
    /// It belongs to no link, and the source is not known to lack it, so an earlier link may have moved it.
    Earlier,
}

impl Stage {
    pub(super) fn of(image: &Image, link: &Link, view: Option<&View>, place: &TopicPartition) -> Self {
        let name = &place.topic;
        let Some(topic) = image.topic_by_name(name) else {
            let found = view.and_then(|view| view.topics.get(name));
            return if found.is_some_and(|it| is_selected(link, name, it)) {
                Self::Coming
            } else {
                Self::Unrelated
            };
        };
        let exists = place.partition < topic.partition_count;
        match &topic.link {
            Some(it) if it.link != link.name => Self::Unrelated,
            Some(it) if it.state.follows() => {
                if exists {
                    Self::Following
                } else {
                    Self::Coming
                }
            }
            Some(it) if exists && it.state == LinkState::Promoted => Self::Promoted,
            Some(_) if exists => Self::KeepingCurrent,
            None if link.skipped.contains(name) => Self::Detached,
            None if had_earlier_link(link) && view.is_none_or(|it| it.topics.contains_key(name)) => {
                Self::Earlier
            }
            _ => Self::Unrelated,
        }
    }

    /// Whether both clusters get its new records.
    pub(super) fn is_shared(self) -> bool {
        matches!(self, Self::Following | Self::KeepingCurrent)
    }

    /// Whether the source gets none of its new records, so that its consumers cannot return.
    pub(super) fn is_final(self) -> bool {
        matches!(self, Self::Promoted | Self::Detached | Self::Earlier)
    }
}

/// Where a group has members.
#[derive(Clone, Copy, Debug)]
pub(super) struct Members {
    pub(super) here: bool,
    pub(super) on_source: bool,
}

/// A group's positions on both clusters.
pub(super) struct Comparison<'a> {
    pub(super) ours: &'a Positions,
    pub(super) theirs: &'a Positions,
    pub(super) stage: &'a (dyn Fn(&TopicPartition) -> Stage + Sync),
}

/// The copies that make the positions of a moved group equal.
#[derive(Debug, Default)]
pub(super) struct Merge {
    pub(super) take: Positions,
    pub(super) give: Positions,
    /// The partitions in `give` whose position another client may have changed on the source.
    pub(super) overruled: Vec<TopicPartition>,
}

impl Comparison<'_> {
    /// Whether a group that the link does not list as moved has consumed a final topic here. Copied positions alone do not show that.
    pub(super) fn has_moved_before(&self, had_members: bool) -> bool {
        self.ours.iter().any(|(place, ours)| {
            let is_ahead = self.theirs.get(place).is_some_and(|theirs| ours.0 > theirs.0);
            match (self.stage)(place) {
                Stage::Earlier => had_members || is_ahead,
                // The group may have returned to the source before the promotion.
                stage => stage.is_final() && had_members && is_ahead,
            }
        })
    }

    /// Whether a moved group stays here, whatever happens on the source.
    pub(super) fn is_settled(&self) -> bool {
        self.ours.keys().chain(self.theirs.keys()).any(|place| (self.stage)(place).is_final())
    }

    /// The positions to copy for a group that has not moved.
    pub(super) fn follow(&self) -> Positions {
        let mut take = self.theirs.clone();
        take.retain(|place, theirs| match ((self.stage)(place), self.ours.get(place)) {
            // The source has none of the records since the promotion.
            (Stage::Promoted, ours) => ours.is_none_or(|ours| theirs.0 > ours.0),
            (stage, ours) => stage.is_shared() && ours != Some(theirs),
        });
        take
    }

    /// A position belongs to the cluster that has changed it since both had the `agreed` one. A new coordinator knows no agreed ones.
    pub(super) fn merge(&self, agreed: &Positions, members: Members) -> Merge {
        let mut merge = Merge { take: self.theirs.clone(), ..Merge::default() };
        merge
            .take
            .retain(|place, _| !self.ours.contains_key(place) && (self.stage)(place) == Stage::Following);
        for (place, ours) in self.ours {
            let (stage, theirs, agreed) = ((self.stage)(place), self.theirs.get(place), agreed.get(place));
            if !stage.is_shared() || theirs == Some(ours) {
                continue;
            }
            let changed = theirs.filter(|_| theirs != agreed);
            let taken = changed.filter(|theirs| {
                let is_ahead = theirs.0 > ours.0 && agreed.is_none_or(|agreed| theirs.0 > agreed.0);
                if members.here {
                    // The members on the two clusters may consume different topics.
                    is_ahead && stage == Stage::Following && agreed.map_or(members.on_source, |it| it == ours)
                } else {
                    is_ahead || agreed == Some(ours)
                }
            });
            if let Some(theirs) = taken {
                merge.take.insert(place.clone(), theirs.clone());
            } else if !members.on_source {
                merge.give.insert(place.clone(), ours.clone());
                if changed.is_some_and(|theirs| agreed.is_some() || !members.here || theirs.0 > ours.0) {
                    merge.overruled.push(place.clone());
                }
            }
        }
        merge
    }
}

#[cfg(test)]
mod tests {
    use super::Stage::{Detached, Earlier, Following, KeepingCurrent, Promoted, Unrelated};
    use super::*;

    const NONE: i64 = -1;
    const IDLE: Members = Members { here: false, on_source: false };
    const HERE: Members = Members { here: true, on_source: false };
    const BOTH: Members = Members { here: true, on_source: true };

    fn at(offset: i64) -> Positions {
        Positions::from_iter((offset != NONE).then(|| (TopicPartition::new("t", 0), (offset, String::new()))))
    }

    fn compare<T>(stage: Stage, ours: i64, theirs: i64, decide: impl Fn(&Comparison<'_>) -> T) -> T {
        decide(&Comparison { ours: &at(ours), theirs: &at(theirs), stage: &|_| stage })
    }

    #[test]
    fn a_position_belongs_to_the_cluster_that_has_changed_it() {
        for (case, stage, members, [agreed, ours, theirs], expected) in [
            ("a topic is linked later", Following, HERE, [NONE, NONE, 40], "take"),
            ("a topic is not linked", Unrelated, HERE, [NONE, 5, 40], ""),
            ("a commit here", KeepingCurrent, HERE, [40, 50, 40], "give"),
            ("a reset here", Following, IDLE, [40, 0, 40], "give"),
            ("a deletion here after the promotion", KeepingCurrent, IDLE, [40, NONE, 40], ""),
            ("an expiry on the source", Following, IDLE, [40, 40, NONE], "give"),
            ("a reset on the source", Following, IDLE, [40, 40, 10], "take"),
            ("a reset before the way back", KeepingCurrent, IDLE, [40, 40, 10], "take"),
            ("a reset of a running group", Following, HERE, [40, 40, 10], "overrule"),
            ("a lost response", Following, IDLE, [40, 60, 50], "overrule"),
            ("only the source consumes it", Following, BOTH, [40, 40, 50], "take"),
            ("both consume it", Following, BOTH, [40, 45, 50], ""),
            ("a forgotten member", KeepingCurrent, BOTH, [40, 40, 50], ""),
            ("a final promotion", Promoted, IDLE, [40, 40, 50], ""),
            ("a deletion after a final promotion", Promoted, IDLE, [NONE, NONE, 50], ""),
            ("a second link", Earlier, IDLE, [NONE, 10, 50], ""),
            ("a new coordinator", Following, HERE, [NONE, 50, 40], "give"),
            ("a return during a restart", Following, IDLE, [NONE, 40, 50], "take"),
            ("a reset during a restart", Following, IDLE, [NONE, 40, 10], "overrule"),
        ] {
            let merge = compare(stage, ours, theirs, |it| it.merge(&at(agreed), members));
            let expected = match expected {
                "take" => (at(theirs), at(NONE), 0),
                "" => (at(NONE), at(NONE), 0),
                _ => (at(NONE), at(ours), usize::from(expected == "overrule")),
            };
            assert_eq!((merge.take, merge.give, merge.overruled.len()), expected, "{case}");
        }
    }

    #[test]
    fn a_group_that_moves_late_gets_its_last_positions() {
        let follow = |stage, ours, theirs| compare(stage, ours, theirs, |it| it.follow().len());
        assert_eq!([follow(Promoted, 10, 40), follow(Promoted, NONE, 40), follow(Following, 50, 40)], [1; 3]);
        assert_eq!([follow(Promoted, 50, 40), follow(Detached, 10, 40), follow(Earlier, 10, 40)], [0; 3]);
    }

    #[test]
    fn a_group_may_return_to_the_source_until_its_topic_is_final() {
        let may_return = |stage| compare(stage, NONE, 5, |it| !it.is_settled());
        assert_eq!([Following, KeepingCurrent, Unrelated].map(may_return), [true; 3]);
        assert_eq!([Promoted, Detached, Earlier].map(may_return), [false; 3]);
    }

    #[test]
    fn copied_positions_alone_do_not_make_a_group_a_moved_one() {
        let moved =
            |stage, ours, had_members| compare(stage, ours, 40, |it| it.has_moved_before(had_members));
        assert!(moved(Earlier, 10, true) && moved(Earlier, 50, false) && moved(Promoted, 50, true));
        assert!(!moved(Earlier, 40, false) && !moved(Promoted, 40, true) && !moved(KeepingCurrent, 50, true));
    }
}
