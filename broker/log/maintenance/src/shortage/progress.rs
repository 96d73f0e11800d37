//! One broker's view of a shortage: how long it has lasted, and whether an earlier step is still taking effect. Pure.
//!
//! The effects are read from the image, so a broker also waits for the steps of other brokers, and for those before its own start.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_image::{Image, ObjectState, Point};
use aquifer_types::{ObjectId, StreamId};
use tokio::time::Instant;

use super::order::Waited;

/// A full store may accept a small object, or the writes that freed space has made possible. Its shortage ends only after this long
/// without a rejection, unless the cluster has caught up.
const LONGEST_RELIEF: Duration = Duration::from_secs(60);

/// Where space is lacking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Store,
    /// The spool or the WAL, while the store is unavailable.
    Spool,
}

#[derive(Debug)]
pub(super) struct Progress {
    pub(super) place: Place,
    period: Duration,
    /// How long the shortage had lasted when this broker recognized it, and when that was.
    began: (Duration, Instant),
    confirmed_at: Instant,
    /// When space was last freed or about to be freed. `None` if not since the shortage was recognized.
    changed_at: Option<Instant>,
    /// The objects whose deletion the next step waits for. The set is fixed at each step, so that a steady trickle of expiring
    /// records cannot postpone the next step forever.
    awaited: BTreeSet<ObjectId>,
    /// The awaited objects that should be gone by now. They delay the next step by one period, as the store may never delete them.
    due: BTreeSet<ObjectId>,
    /// How many objects were still due at the last step. 0 if an object has been deleted since.
    passed_over: usize,
    /// Whether the next step has already waited for deletions that began after the last one.
    has_yielded: bool,
    /// Whether objects without live records are given up as they appear. A purge frees nothing without that.
    pub(super) frees_deleted_records: bool,
    /// A stream of each deleted topic, with the end of the topic's grace period.
    deleted_topics: Vec<(StreamId, i64)>,
    /// See [`Image::given_up_points`].
    given_up_points: u64,
    running_restores: usize,
    point: Option<Point>,
    has_backlog: bool,
}

impl Progress {
    /// A shortage that has already `lasted` for some time.
    pub(super) fn new(place: Place, period: Duration, lasted: Duration, image: &Image, now: Instant) -> Self {
        Self {
            place,
            period,
            began: (lasted, now),
            confirmed_at: now,
            changed_at: None,
            awaited: released(image).collect(),
            due: BTreeSet::new(),
            passed_over: 0,
            has_yielded: false,
            frees_deleted_records: false,
            deleted_topics: Vec::new(),
            given_up_points: image.given_up_points(),
            running_restores: image.running_restores().count(),
            point: image.restore_point(),
            has_backlog: false,
        }
    }

    /// Notes where space is lacking `now`, and returns whether this shortage continues.
    pub(super) fn continues(&mut self, lacking: Option<Place>, image: &Image, now: Instant) -> bool {
        let had_backlog = std::mem::replace(&mut self.has_backlog, image.backlog().next().is_some());
        let has_caught_up = image.restore_point() != self.point || (had_backlog && !self.has_backlog);
        if lacking == Some(self.place) {
            self.confirmed_at = now;
        }
        match self.place {
            Place::Store => !has_caught_up && now - self.confirmed_at < LONGEST_RELIEF,
            Place::Spool => lacking == Some(Place::Spool),
        }
    }

    /// Follows the purges and deletions of all brokers. The objects that were released until `due_until_ms` are due for deletion.
    pub(super) fn observe(
        &mut self,
        image: &Image,
        given_up: &BTreeSet<ObjectId>,
        now: Instant,
        now_ms: i64,
        due_until_ms: i64,
    ) {
        let was_purged_early = |&(stream, purge_ms): &_| image.stream(stream).is_none() && purge_ms > now_ms;
        if self.deleted_topics.iter().any(was_purged_early) {
            self.frees_deleted_records = true;
            self.await_step(image, &[], now);
        }
        let (given_up_points, running_restores) = (image.given_up_points(), image.running_restores().count());
        if given_up_points > self.given_up_points || running_restores < self.running_restores {
            self.await_step(image, &[], now);
        }
        (self.given_up_points, self.running_restores) = (given_up_points, running_restores);
        let topics = image.deleted_topics();
        self.deleted_topics =
            topics.filter_map(|it| Some((it.partitions.first()?.data, it.purge_ms))).collect();

        // An unavailable store deletes nothing.
        if self.place == Place::Store && self.must_await_deletions(image, given_up, due_until_ms) {
            self.changed_at = Some(now);
        }
    }

    /// Follows the awaited objects, and returns whether the wait for the next step begins again.
    fn must_await_deletions(
        &mut self,
        image: &Image,
        given_up: &BTreeSet<ObjectId>,
        due_until_ms: i64,
    ) -> bool {
        let before = self.awaited.len();
        self.awaited.retain(|object| image.object(*object).is_some());
        let has_deleted = self.awaited.len() < before;
        if has_deleted {
            self.passed_over = 0;
        }
        let is_due = |object: &ObjectId| matches!(image.object(*object), Some(ObjectState::Marked { at_ms, .. }) if *at_ms <= due_until_ms);
        let pending = self.awaited.iter().copied().filter(|object| will_be_deleted(image, given_up, *object));
        let (due, delayed): (BTreeSet<_>, BTreeSet<_>) = pending.partition(is_due);
        let has_become_due = !due.is_subset(&self.due);
        self.due = due;
        // If the objects of the following step stay too, the store deletes nothing, and further steps would be wasted.
        let is_futile = self.passed_over > 0 && self.due.len() > self.passed_over;
        has_deleted || !delayed.is_empty() || has_become_due || is_futile
    }

    /// Whether the store has failed to delete an object for a period, and nothing else delays the next step.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        !self.due.is_empty() && self.waited(now).settled >= self.period
    }

    /// Makes the next step wait for the effect of one that has been taken.
    pub(super) fn await_step(&mut self, image: &Image, objects: &[ObjectId], now: Instant) {
        self.awaited.extend(released(image).chain(objects.iter().copied()));
        (self.changed_at, self.has_yielded, self.passed_over) = (Some(now), false, self.due.len());
    }

    /// Makes the next step wait, once, if deletions of at least `bytes` are under way. Returns whether it must wait.
    pub(super) fn yield_to_deletions(
        &mut self,
        image: &Image,
        given_up: &BTreeSet<ObjectId>,
        bytes: u64,
        now: Instant,
    ) -> bool {
        let size = |object| match image.object(object) {
            Some(ObjectState::Marked { commit: Some(commit), .. }) => commit.size_bytes,
            _ => 0,
        };
        let pending = released(image).filter(|object| will_be_deleted(image, given_up, *object));
        let pending = pending.filter(|object| !self.due.contains(object));
        let must_wait =
            self.place == Place::Store && !self.has_yielded && pending.map(size).sum::<u64>() >= bytes;
        if must_wait {
            self.await_step(image, &[], now);
            self.has_yielded = true;
        }
        must_wait
    }

    pub(super) fn waited(&self, now: Instant) -> Waited {
        let lasted = self.began.0 + (now - self.began.1);
        Waited { period: self.period, lasted, settled: self.changed_at.map_or(lasted, |at| now - at) }
    }
}

/// The unreferenced objects that take space in the store.
fn released(image: &Image) -> impl Iterator<Item = ObjectId> {
    image.marked_until(i64::MAX).filter(|object| {
        let Some(ObjectState::Marked { at_ms, commit: Some(_) }) = image.object(*object) else {
            return false;
        };
        // The point protects all objects that were released after it, except those that were only in the spool.
        image.is_protected(*object) || image.restore_point().is_none_or(|point| *at_ms <= point.at_ms)
    })
}

fn will_be_deleted(image: &Image, given_up: &BTreeSet<ObjectId>, object: ObjectId) -> bool {
    let is_marked = matches!(image.object(object), Some(ObjectState::Marked { .. }));
    is_marked && (!image.is_protected(object) || given_up.contains(&object))
}
