//! Two streams that share objects, from their uploads until the last object is deleted.
//!
//! ```text
//!   upload ──> listed range ── SealRanges ──> manifest ── SealRanges ──> larger manifest
//!               │  ^   ^                         │
//!   MergeRanges └──┘   └────── UnsealRanges ─────┤ windows remain before and after the unsealed ranges
//!                                                v
//!   trim, topic deletion ──────────────> range released ──> object marked ──> object deleted
//! ```
//!
//! Each of two brokers has one pending proposal, which may take effect at any later time, repeatedly, or never. A job
//! reads the image and the store in one step. This covers brokers with stale images: objects are immutable, so a job
//! that starts from an old image either fails, or proposes the same command as an earlier job whose proposal is late.
//!
//! The model allows more than the code does: any broker merges, compacts, seals and unseals any ranges at any time.
//! It assumes that a PUT request does not take effect after its object has expired.

mod broker;
mod bugs;
mod metadata;
mod reader;
mod rules;
mod runs;
mod state;

use stateright::{Model, Property};

pub use self::broker::{Job, Span};
pub use self::bugs::Bug;
pub use self::runs::{holding, planted};
pub use self::state::Cluster;
use self::state::{Reader, Status};

/// The number of streams.
pub const STREAMS: usize = 2;
/// The maximum number of offsets in a stream.
pub const MAX_OFFSETS: usize = 3;

/// How often each event may happen. Unsealing, expiry and repeated proposals are not limited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Limits {
    /// Uploads. The initial state contains all offsets except for those that these uploads can add.
    pub uploads: u8,
    /// Merges, including the vacuum.
    pub merges: u8,
    /// Compactions of a range of the first stream.
    pub compactions: u8,
    /// Manifest objects that are written.
    pub seals: u8,
    /// Trims of the first stream.
    pub trims: u8,
    /// Topic deletions.
    pub deletions: u8,
}

/// A configuration of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ManifestModel {
    /// The number of offsets in each stream. The first stream is the longer one.
    pub offsets: [u8; STREAMS],
    /// How often each event may happen.
    pub limits: Limits,
    /// Whether a reader takes an image at some time, and reads from that image later.
    pub reader: bool,
    /// Whether deletion is a separate step. Otherwise an object is deleted as soon as it is marked.
    pub delete_delay: bool,
    /// The rule that is switched off.
    pub bug: Option<Bug>,
}

impl ManifestModel {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}

/// One step of the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// This broker runs a job and proposes its command. The broker's previous proposal can no longer take effect.
    Propose(usize, Job),
    /// The metadata applies this broker's proposal, possibly not for the first time.
    Apply(usize),
    /// The metadata raises the start of the first stream to this offset.
    Trim(u8),
    /// The metadata deletes the topic of this stream.
    DeleteTopic(usize),
    /// The metadata marks this prepared object, because its deadline has passed.
    Expire(u8),
    /// A broker deletes the marked objects.
    Sweep,
    /// The reader takes the current image.
    TakeImage,
    /// The reader reads this offset of the first stream.
    Read(u8),
}

impl Model for ManifestModel {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        let mut state = Cluster::empty(self.limits);
        for _ in self.limits.uploads..self.offsets[0] {
            let upload = broker::upload(self, &mut state);
            metadata::apply(self, &mut state, &upload);
        }
        vec![state]
    }

    fn actions(&self, state: &Cluster, actions: &mut Vec<Action>) {
        match &state.reader {
            Reader::Idle => actions.extend(self.reader.then_some(Action::TakeImage)),
            Reader::Holding(image, _) => actions.extend(image.live_offsets().map(Action::Read)),
            // A read changes nothing else, so the histories without it cover all later states.
            Reader::Served { .. } | Reader::Failed => return,
        }
        for job in broker::possible(self, state) {
            actions.push(Action::Propose(0, job));
            // An idle broker sorts first. Replacing the other broker's proposal instead would add no history.
            actions.extend(state.proposals[0].is_some().then_some(Action::Propose(1, job)));
        }
        actions.extend((0..2).filter(|&broker| state.proposals[broker].is_some()).map(Action::Apply));
        if state.left.trims > 0 {
            actions.extend(state.streams[0].live_offsets().map(|offset| Action::Trim(offset + 1)));
        }
        if state.left.deletions > 0 {
            let exists = |&stream: &usize| self.offsets[stream] > 0 && !state.streams[stream].deleted;
            actions.extend((0..STREAMS).filter(exists).map(Action::DeleteTopic));
        }
        let prepared = (0..).zip(&state.objects).filter(|(_, object)| object.status == Status::Prepared);
        actions.extend(prepared.map(|(id, _)| Action::Expire(id)));
        actions.extend(self.delete_delay.then_some(Action::Sweep));
    }

    fn next_state(&self, state: &Cluster, action: Action) -> Option<Cluster> {
        let mut next = state.clone();
        match action {
            Action::Propose(by, job) => next.proposals[by] = Some(broker::run(self, &mut next, job)?),
            Action::Apply(by) => metadata::apply(self, &mut next, state.proposals[by].as_ref()?),
            Action::Trim(start) => {
                next.left.trims -= 1;
                metadata::trim(self, &mut next, 0, start);
            }
            Action::DeleteTopic(stream) => {
                next.left.deletions -= 1;
                metadata::delete(self, &mut next, stream);
            }
            Action::Expire(object) => *next.status_mut(object) = Status::Expired,
            Action::Sweep => {}
            Action::TakeImage => next.reader = Reader::Holding(state.streams[0].clone(), state.versions[0]),
            Action::Read(offset) => next.reader = reader::read(self, state, offset)?,
        }
        if action == Action::Sweep || !self.delete_delay {
            broker::sweep(self, &mut next);
        }
        next.proposals.sort();
        Some(next).filter(|next| next != state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        rules::properties()
    }
}
