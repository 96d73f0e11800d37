//! The objects that kept points hold.
//!
//! An unreferenced object that is held is not in the index of marked objects, so the searches for deletions do not visit it.

use std::sync::Arc;

use aquifer_types::{LogIndex, ObjectId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Claim, Image, KeptPoint, ObjectState};

/// The claims of a point for which it holds an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Scope {
    Cluster,
    Topics,
}

/// A point, and an object that it holds.
pub(crate) type Hold = (LogIndex, Scope, ObjectId);

/// The index of the holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// The number of holds of each object that has some.
    pub(crate) counts: OrdMap<ObjectId, u32>,
    /// The number of unreferenced objects among them.
    pub(crate) marked: usize,
    /// The size of these.
    pub(crate) bytes: u64,
}

impl Scope {
    pub(crate) const ALL: [Self; 2] = [Self::Cluster, Self::Topics];

    pub(crate) fn of(claim: &Claim) -> Self {
        if claim.topic.is_some() { Self::Topics } else { Self::Cluster }
    }
}

impl KeptPoint {
    pub(crate) fn has_scope(&self, scope: Scope) -> bool {
        self.claims.iter().any(|claim| Scope::of(claim) == scope)
    }
}

impl Image {
    /// The objects that a kept point has recorded. It also needs some of those of newer points.
    pub fn objects_held_by(&self, point: LogIndex) -> impl Iterator<Item = ObjectId> {
        Scope::ALL.into_iter().flat_map(move |scope| self.holds_of(point, scope))
    }

    fn holds_of(&self, point: LogIndex, scope: Scope) -> impl Iterator<Item = ObjectId> {
        let rows = (point, scope, ObjectId(0))..=(point, scope, ObjectId(u64::MAX));
        self.recovery.kept.holds.range(rows).map(|((.., object), ())| *object)
    }

    /// The kept points that may need a held object, newest first.
    pub fn points_holding(&self, object: ObjectId) -> Vec<LogIndex> {
        let mut is_held_for_cluster = false;
        let mut points = Vec::new();
        for kept in self.kept_points().rev().take_while(|kept| object < kept.below) {
            let holds = |scope| self.recovery.kept.holds.contains_key(&(kept.point.id, scope, object));
            is_held_for_cluster |= holds(Scope::Cluster);
            if holds(Scope::Topics) || (is_held_for_cluster && kept.is_whole()) {
                points.push(kept.point.id);
            }
        }
        points
    }

    pub(crate) fn hold(&mut self, hold @ (.., object): Hold) {
        if self.recovery.kept.holds.insert(hold, ()).is_none() {
            self.unindex_marked(object);
            *self.held.counts.entry(object).or_default() += 1;
            self.index_marked(object);
        }
    }

    pub(crate) fn let_go(&mut self, hold @ (.., object): Hold) {
        if self.recovery.kept.holds.remove(&hold).is_some() {
            self.unindex_marked(object);
            match self.held.counts[&object] {
                1 => self.held.counts.remove(&object),
                count => self.held.counts.insert(object, count - 1),
            };
            self.index_marked(object);
        }
    }

    /// Adds an object to the index of marked objects or to the totals of the held ones, if it is marked.
    pub(crate) fn index_marked(&mut self, object: ObjectId) {
        let Some(&ObjectState::Marked { at_ms, commit }) = self.object(object) else { return };
        if self.is_held(object) {
            self.held.marked += 1;
            self.held.bytes += commit.map_or(0, |commit| commit.size_bytes);
        } else {
            self.marked.insert((at_ms, object));
        }
    }

    /// The inverse of [`index_marked`](Self::index_marked).
    pub(crate) fn unindex_marked(&mut self, object: ObjectId) {
        let Some(&ObjectState::Marked { at_ms, commit }) = self.object(object) else { return };
        if self.is_held(object) {
            self.held.marked -= 1;
            self.held.bytes -= commit.map_or(0, |commit| commit.size_bytes);
        } else {
            self.marked.remove(&(at_ms, object));
        }
    }

    /// Makes the newest whole point before `before` hold an unreferenced object, unless the object is newer than that point.
    pub(crate) fn hold_for_cluster(&mut self, object: ObjectId, before: LogIndex) {
        let older = self.recovery.kept.points.range(..before).rev().map(|(_, kept)| kept);
        let holder = older.take_while(|kept| object < kept.below).find(|kept| kept.is_whole());
        if let Some(point) = holder.map(|kept| kept.point.id) {
            self.hold((point, Scope::Cluster, object));
        }
    }

    /// Ends the selected claims of a point, and the holds that no other claim needs.
    pub(crate) fn end_claims(&mut self, point: LogIndex, is_ended: impl Fn(&Claim) -> bool) {
        let Some(kept) = self.recovery.kept.points.get_mut(&point).map(Arc::make_mut) else { return };
        kept.claims.retain(|claim| !is_ended(claim));
        let unclaimed: Vec<_> = Scope::ALL.into_iter().filter(|scope| !kept.has_scope(*scope)).collect();
        if kept.claims.is_empty() {
            self.recovery.kept.points.remove(&point);
        }
        for scope in unclaimed {
            for object in self.holds_of(point, scope).collect::<Vec<_>>() {
                if scope == Scope::Cluster {
                    self.hold_for_cluster(object, point);
                }
                self.let_go((point, scope, object));
            }
        }
    }

    /// Stops keeping a point in the first image of a restored cluster, because the store no longer has all of it.
    pub fn forget_kept_point(&mut self, point: LogIndex) {
        self.end_claims(point, |_| true);
    }
}
