//! A model of one object that is spooled (*parked*) during a store outage, from the allocation of its id
//! until its upload.
//!
//! ```text
//!   writer ── copies ──> holders ── repair ──> other brokers
//!     │  └──── PUT ────> store <── PUT ── movers: any holders, several at once
//!     v                                     │
//!   ParkObject, CommitObject ──> metadata <─┘ MarkStored, ParkObject, DropCopies
//! ```
//!
//! A PUT or a proposal may take effect at any later time, repeatedly, or never. An outage is modelled as
//! delayed PUTs.
//!
//! An object's entry records when a ParkObject or DropCopies last changed it. Each of these commands names
//! the image that its proposer had before it requested the copy or found it missing. If the entry is newer
//! than that image, the command has no effect.
//!
//! The model allows more than the code does, which reduces the number of states:
//!
//! - A holder acts on any past image, in any order.
//! - Any holder uploads and repairs, however many holders are listed. The writer sends copies to any number
//!   of brokers.
//! - Proposals of movers and repairers may be accepted even after they are fenced, and all listed holders
//!   count as live.

mod bugs;
mod faults;
mod holder;
mod metadata;
mod rules;
mod runs;
mod state;
mod writer;

use stateright::{Model, Property};

pub use self::bugs::Bug;
pub use self::runs::{holding, limit_of_forgetting_a_dead_holder, planted};
pub use self::state::{Brokers, Bytes, Meta, OnDisk, Proposals, Spool, View, Writer};

/// The maximum number of brokers in a configuration.
pub const MOST_BROKERS: usize = 4;
/// The number of confirmed copies that the writer needs to spool an object.
pub const MIN_COPIES: usize = 2;

/// The bounds of the model: which events can occur, and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpoolModel {
    /// Brokers with a spool.
    pub brokers: usize,
    /// The number of lost disks and corrupted copies. Each further loss occurs only after redundancy is
    /// restored.
    pub losses: u8,
    /// The number of brokers that are removed permanently.
    pub leaves: usize,
    /// Whether a dead holder may be removed whenever the metadata allows it. Otherwise its removal counts as
    /// a disk loss.
    pub hasty: bool,
    /// The planted bug, if any.
    pub bug: Option<Bug>,
}

impl SpoolModel {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The brokers that were not forgotten.
    fn present(&self, state: &Spool) -> impl Iterator<Item = usize> {
        (0..self.brokers).filter(|&broker| !state.forgotten.has(broker))
    }
}

/// One step of any participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The writer begins a PUT.
    Put,
    /// The writer's copy reaches this broker.
    Send(usize),
    /// This broker syncs its copy.
    Sync(usize),
    /// The writer gets this broker's answer.
    Answer(usize),
    /// The writer proposes ParkObject for the brokers that confirmed their copies.
    AskPark,
    /// The writer proposes CommitObject.
    AskCommit,
    /// A holder's copy reaches this broker.
    Repair(usize),
    /// ParkObject is proposed for this broker, by the holder that sent it the copy or by the broker itself.
    AskAdd(usize),
    /// This broker finds its copy damaged, and removes it.
    Notice(usize),
    /// This broker is listed, has no copy, and proposes DropCopies.
    AskDrop(usize),
    /// This broker deletes its copy, because its image shows the object in this state.
    Delete(usize, View),
    /// This broker reads its copy and begins a PUT.
    Move(usize),
    /// A mover proposes MarkStored.
    AskMarkStored,
    /// A PUT takes effect in the store, unless the key exists.
    Land(Bytes),
    /// The quorum applies the writer's ParkObject.
    Park,
    /// The quorum applies the CommitObject.
    Commit,
    /// The quorum applies a ParkObject for this broker.
    Add(usize),
    /// The quorum rejects a ParkObject for this broker, because its proposer was fenced.
    Refuse(usize),
    /// The quorum applies this broker's DropCopies.
    Drop(usize),
    /// The quorum applies a MarkStored.
    MarkStored,
    /// The metadata marks the object for deletion: it expired while prepared, or has no live range.
    Mark,
    /// The metadata fences the writer, or registers another process of its broker.
    Fence,
    /// The quorum removes this live broker.
    Forget(usize),
    /// The quorum removes this dead broker.
    ForgetDead(usize),
    /// This broker crashes, and starts again.
    Crash(usize),
    /// This broker restarts with an empty disk.
    LoseDisk(usize),
    /// This broker's copy is damaged.
    Rot(usize),
}

impl Model for SpoolModel {
    type State = Spool;
    type Action = Action;

    fn init_states(&self) -> Vec<Spool> {
        vec![Spool::prepared()]
    }

    fn actions(&self, state: &Spool, actions: &mut Vec<Action>) {
        writer::possible(self, state, actions);
        holder::possible(self, state, actions);
        metadata::possible(self, state, actions);
        faults::possible(self, state, actions);
    }

    fn next_state(&self, state: &Spool, action: Action) -> Option<Spool> {
        let mut next = state.clone();
        match action {
            Action::Put => next.writer.puts = true,
            Action::Send(to) => next.disks[to] = OnDisk::Unsynced,
            Action::Sync(broker) => next.disks[broker] = OnDisk::Intact,
            Action::Answer(from) => next.writer.answered = next.writer.answered.with(from),
            Action::AskPark => writer::propose_park(self, &mut next),
            Action::AskCommit => writer::propose_commit(&mut next),
            Action::Repair(to) => holder::repair(&mut next, to),
            Action::AskAdd(broker) => next.parks.current = next.parks.current.with(broker),
            Action::AskDrop(broker) => next.drops.current = next.drops.current.with(broker),
            Action::Notice(broker) | Action::Delete(broker, _) => next.disks[broker] = OnDisk::Nothing,
            Action::Move(by) => holder::begin_put(&mut next, by),
            Action::AskMarkStored => next.marks = true,
            Action::Land(bytes) => next.store = next.store.or(Some(bytes)),
            Action::Park => metadata::park(self, &mut next),
            Action::Commit => metadata::commit(&mut next),
            Action::Add(broker) => metadata::add(self, &mut next, broker),
            Action::Refuse(broker) => next.parks.current = next.parks.current.without(broker),
            Action::Drop(broker) => metadata::drop_copies(self, &mut next, broker),
            Action::MarkStored => metadata::mark_stored(self, &mut next),
            Action::Mark => metadata::mark(self, &mut next),
            Action::Fence => next.writer.fenced = true,
            Action::Forget(broker) => metadata::forget(&mut next, broker),
            Action::ForgetDead(broker) => faults::forget_dead(self, &mut next, broker),
            Action::Crash(broker) => faults::crash(&mut next, broker),
            Action::LoseDisk(broker) => faults::lose_disk(&mut next, broker),
            Action::Rot(broker) => faults::rot(&mut next, broker),
        }
        next.publish();
        Some(next).filter(|next| next != state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        rules::properties()
    }
}
