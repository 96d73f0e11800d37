//! Restore points: states of the whole cluster in which no transaction is torn, and whose records are all in the object store.
//!
//! ```text
//!   Begin ──> Ready ──────────> Held ───────────────┬──> Uploaded ─────────────────> Publish
//!             every broker      every broker pauses │    every broker has cut its    the journal
//!             has responded     its coordinators,   │    streams, continued, and     has the point
//!                               slow brokers first  │    committed that upload
//!                                                barrier
//! ```
//!
//! The *barrier* is the entry with which the last broker reports its pause. No broker cuts before it, so all earlier entries belong to
//! the point. Brokers continue to commit uploads after their cuts, so no image of the running cluster is the point. [`PointReplay`]
//! computes it by leaving these commits out.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::entities::is_default;
use crate::{Command, Image, Level, Stream};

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
    /// It has responded, and will pause after the brokers that are slower. From [`Level::THROUGHPUT`] on.
    Ready,
    /// Its coordinators write nothing.
    Held,
    /// It has fixed the offsets at which its streams end in the point. Reported only below [`Level::THROUGHPUT`].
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
            Some(_) => Boundary { trims: LogIndex(u64::MAX), commits: LogIndex(u64::MAX) },
            None => Boundary::default(),
        }
    }

    /// Whether an entry after the barrier is part of the point, as far as the brokers have reported their boundaries.
    fn includes(&self, index: LogIndex, command: &Command) -> bool {
        match command {
            Command::CommitObject(commit) => index <= self.boundary(commit.node).commits,
            Command::TrimStreams(trim) => index <= self.boundary(trim.node).trims,
            // These may depend on records after the cut.
            Command::MergeRanges(_)
            | Command::MarkCompacted(_)
            | Command::Erase(_)
            | Command::ChangeTable(_)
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
    /// Referenced objects that have lost ranges which these points may need, each with the last entry that released one. From
    /// [`Level::KEPT_POINTS`] on.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) reduced: OrdMap<ObjectId, LogIndex>,
    /// Whether the store lacks objects of the published point. From [`Level::STORE_SAFETY`] on.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_broken: bool,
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

    /// Notes that the entry `at` has released some of the ranges of an object.
    pub(crate) fn note_reduced(&mut self, object: ObjectId, at: LogIndex) {
        if self.protects_from().is_some() {
            self.reduced.insert(object, at);
        }
    }

    /// Replaces both points, and ends the protection of objects that neither of them needs.
    pub(crate) fn replace(&mut self, open: Option<OpenPoint>, published: Option<Point>) {
        let before = self.protects_from();
        self.is_broken &= published == self.published;
        (self.open, self.published) = (open, published);
        let from = self.protects_from();
        if from != before {
            for objects in [&mut self.protected, &mut self.reduced] {
                let needed = objects.iter().filter(|(_, at)| from.is_some_and(|from| **at >= from));
                *objects = needed.map(|(object, at)| (*object, *at)).collect();
            }
        }
    }

    pub(crate) fn abandon(&mut self) {
        self.replace(None, self.published);
    }

    /// Earlier releases leave all changes of leaders out of a point, so a partition might be cut by neither leader.
    pub(crate) fn leader_changed(&mut self, level: Level) {
        if level < Level::THROUGHPUT && self.open.as_ref().is_some_and(|open| !open.has_reached(Stage::Cut)) {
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

    /// Whether a broker has found that the store lacks objects of the newest restore point.
    pub fn is_point_broken(&self) -> bool {
        self.recovery.points.is_broken
    }

    /// Whether an unreferenced object must stay in the store, because a restore point may need it.
    pub fn is_protected(&self, object: ObjectId) -> bool {
        self.recovery.points.protected.contains_key(&object)
    }
}

/// Computes the cluster's state at the open point from the metadata log. It keeps only the entries that may belong to the point, so a
/// slow broker does not make it collect the uploads of all others.
#[derive(Debug)]
pub struct PointReplay {
    /// The state of the cluster after all entries so far.
    running: Image,
    /// The state at the barrier, once it has passed.
    barrier: Option<Image>,
    /// The accepted entries after the barrier that may belong to the point.
    entries: Vec<(LogIndex, Arc<Command>)>,
    id: LogIndex,
}

impl PointReplay {
    /// Starts with any image from before the barrier of the point `id`.
    pub fn new(id: LogIndex, before: Image) -> Self {
        Self { running: before, barrier: None, entries: Vec::new(), id }
    }

    /// The state of the running cluster after the entries so far.
    pub fn running(&self) -> &Image {
        &self.running
    }

    /// The point, unless it has not begun yet or was abandoned.
    fn open(&self) -> Option<&OpenPoint> {
        self.running.open_point().filter(|open| open.point.id == self.id)
    }

    /// Continues with the next entry of the log.
    pub fn push(&mut self, index: LogIndex, command: Arc<Command>) {
        let is_accepted = self.running.apply(index, &command).is_ok();
        let Some(open) = self.open().filter(|_| is_accepted) else { return };
        if self.barrier.is_none() {
            self.barrier = open.has_reached(Stage::Held).then(|| self.running.clone());
        } else if open.includes(index, &command) {
            self.entries.push((index, command));
        }
    }

    /// The cluster's state at the point.
    ///
    /// # Errors
    /// The point is unusable, for the given reason.
    pub fn finish(self) -> Result<Image, String> {
        let complete = self.open().filter(|open| open.is_complete()).zip(self.barrier.as_ref());
        let (open, barrier) = complete.ok_or("not all brokers have uploaded their WALs")?;
        let mut point = barrier.clone();
        for (index, command) in self.entries.iter().filter(|(index, it)| open.includes(*index, it)) {
            // This happens if a broker has written to a partition that it received between the barrier and its cut.
            if let Err(rejection) = point.apply(*index, command)
                && matches!(
                    **command,
                    Command::CommitObject(_) | Command::PrepareObjects(_) | Command::TrimStreams(_)
                )
            {
                return Err(format!("entry {index} does not apply to the restore point: {rejection}"));
            }
        }
        if point.backlog().next().is_some() {
            return Err("some records are only in the spool".to_owned());
        }
        let is_overtaken = |stream: &Stream| stream.start > stream.end && !stream.deleted;
        if point.stream_changes(barrier).filter_map(|id| point.stream(id)).any(is_overtaken) {
            return Err("records were deleted that are later than the point".to_owned());
        }
        point.recovery.points = Points { published: Some(open.point), ..Points::default() };
        Ok(point)
    }
}
