//! Restore points: states of the whole cluster in which no transaction is torn, and whose records are all in the object store.
//!
//! ```text
//!   Begin ──> Held ──────────────> Cut ─────────────────> Uploaded ───────────> Publish
//!             every broker pauses  every broker starts    every broker has      the journal
//!             its coordinators     an upload of its WAL   committed that upload has the point
//!                  \______ no coordinator writes ______/
//! ```
//!
//! Brokers continue to commit later uploads meanwhile, so no image of the running cluster is the point. [`Image::at_point`] computes it
//! by leaving these commits out.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{Command, Image, Stream};

/// The name and the time of a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The entry that began it.
    pub id: LogIndex,
    /// When it began, by the proposer's clock. It contains all writes that were acknowledged before.
    pub at_ms: i64,
}

/// How far a broker is with its part of a restore point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// It has not responded yet.
    Asked,
    /// Its coordinators write nothing.
    Held,
    /// It has fixed the offsets at which its streams end in the point.
    Cut,
    /// All its records before these offsets are in committed objects.
    Uploaded(Boundary),
}

/// Separates a broker's entries that belong to a restore point from its later ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Boundary {
    /// Its trims up to this entry belong to the point.
    pub trims: LogIndex,
    /// Its commits up to this entry belong to the point.
    pub commits: LogIndex,
}

/// A restore point that is not in the journal yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenPoint {
    /// Its name and time.
    pub point: Point,
    /// The broker that began it.
    pub writer: NodeId,
    /// The processes that take part: all brokers that were serving at its beginning.
    pub brokers: BTreeMap<NodeId, (BrokerEpoch, Stage)>,
}

impl OpenPoint {
    /// Whether all brokers have reached `stage`.
    pub fn has_reached(&self, stage: Stage) -> bool {
        self.brokers.values().all(|(_, reached)| *reached >= stage)
    }

    /// Whether all brokers have uploaded their parts.
    pub fn is_complete(&self) -> bool {
        self.has_reached(Stage::Uploaded(Boundary::default()))
    }

    fn boundary(&self, node: NodeId) -> Boundary {
        match self.brokers.get(&node) {
            Some((_, Stage::Uploaded(boundary))) => *boundary,
            _ => Boundary::default(),
        }
    }

    /// Whether the entry at `index` is part of the point.
    fn includes(&self, index: LogIndex, command: &Command) -> bool {
        match command {
            _ if index <= self.point.id => true,
            Command::CommitObject(commit) => index <= self.boundary(commit.node).commits,
            Command::TrimStreams(trim) => index <= self.boundary(trim.node).trims,
            // These may depend on records after the cut.
            Command::MergeRanges(_)
            | Command::MarkCompacted(_)
            | Command::SealRanges(_)
            | Command::UnsealRanges(_)
            | Command::HandOver(_)
            | Command::TakeOver(_)
            | Command::CommitRecovered(_) => false,
            _ => true,
        }
    }
}

/// What the image records about restore points.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Points {
    pub(crate) open: Option<OpenPoint>,
    pub(crate) published: Option<Point>,
    /// Unreferenced objects that the open or the published point may need, each with the entry that released it.
    pub(crate) protected: OrdMap<ObjectId, LogIndex>,
}

impl Points {
    /// The beginning of the oldest point whose objects must not be deleted.
    fn protects_from(&self) -> Option<LogIndex> {
        self.published.or(self.open.as_ref().map(|open| open.point)).map(|point| point.id)
    }

    /// Notes that the entry `at` has released a committed object.
    pub(crate) fn protect(&mut self, object: ObjectId, at: LogIndex) {
        if self.protects_from().is_some() {
            self.protected.insert(object, at);
        }
    }

    /// Replaces both points, and ends the protection of objects that neither of them needs.
    pub(crate) fn replace(&mut self, open: Option<OpenPoint>, published: Option<Point>) {
        let before = self.protects_from();
        (self.open, self.published) = (open, published);
        let from = self.protects_from();
        if from != before {
            let needed = self.protected.iter().filter(|(_, at)| from.is_some_and(|from| **at >= from));
            self.protected = needed.map(|(object, at)| (*object, *at)).collect();
        }
    }

    pub(crate) fn abandon(&mut self) {
        self.replace(None, self.published);
    }

    /// A partition that changes its leader before all brokers have cut might be cut by neither leader.
    pub(crate) fn leader_changed(&mut self) {
        if self.open.as_ref().is_some_and(|open| !open.has_reached(Stage::Cut)) {
            self.abandon();
        }
    }
}

impl Image {
    /// The restore point that is being taken.
    pub fn open_point(&self) -> Option<&OpenPoint> {
        self.recovery.points.open.as_ref()
    }

    /// The newest restore point that the journal is known to have.
    pub fn restore_point(&self) -> Option<Point> {
        self.recovery.points.published
    }

    /// Whether an unreferenced object must stay in the store, because a restore point may need it.
    pub fn is_protected(&self, object: ObjectId) -> bool {
        self.recovery.points.protected.contains_key(&object)
    }

    /// The cluster's state at the complete point `open`. `self` is an image from before the point, and `entries` are all later commands
    /// up to the one that completed the point.
    ///
    /// # Errors
    /// The point is unusable, for the given reason.
    pub fn at_point(&self, open: &OpenPoint, entries: &[(LogIndex, Arc<Command>)]) -> Result<Image, String> {
        let (mut running, mut point) = (self.clone(), self.clone());
        for (index, command) in entries {
            if running.apply(*index, command).is_ok()
                && open.includes(*index, command)
                && let Err(rejection) = point.apply(*index, command)
                && matches!(**command, Command::CommitObject(_) | Command::PrepareObjects(_))
            {
                return Err(format!("entry {index} does not apply to the restore point: {rejection}"));
            }
        }
        if point.backlog().next().is_some() {
            return Err("some records are only in the spool".to_owned());
        }
        let is_overtaken = |stream: &Stream| stream.start > stream.end && !stream.deleted;
        if point.stream_changes(self).filter_map(|id| point.stream(id)).any(is_overtaken) {
            return Err("records were deleted that are later than the point".to_owned());
        }
        point.recovery.points = Points { published: Some(open.point), ..Points::default() };
        Ok(point)
    }
}
