//! A model of one partition across leader changes: consecutive segments, objects, trims, takeovers and
//! handovers.
//!
//! ```text
//!   owner ── records ──> segment 1 ── roll ──> segment 2 …      each on its own disk and on one mirror, both needed
//!     │ PUT                  └────── left by a dead process ──────┐
//!     v                                                           v
//!   object ── CommitObject ──> metadata <── TakeOver ── recoverers, two at once
//!                                 ^── HandOver ── owner, to the heir
//! ```
//!
//! There is one stream, whose offsets equal the LSNs. A proposal may take effect at any later time, or never,
//! and the owner repeats it while the outcome is unknown. Only processes fail here; [`crate::segment`] models
//! damaged and lost copies.
//!
//! In a large takeover, the stream's records may be committed before the entry that ends the segments, and its partition may be
//! assigned after that entry. A recoverer that dies is one that takes no further step.

mod bugs;
mod metadata;
mod owner;
mod recoverer;
mod rules;
mod runs;
mod state;

use stateright::{Model, Property};

pub use self::bugs::Bug;
pub use self::runs::{holding, planted};
pub use self::state::{Chain, HandOver, Leader, Meta, Object, Owner, Range, Segment, Tail};

/// Copies of each segment; both are needed for an acknowledgement.
pub const COPIES: usize = 2;
/// The number of concurrent recoverers.
pub const RECOVERERS: usize = 2;

/// The bounds of the model: which events can occur, and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChainModel {
    /// Records that producers send.
    pub records: u8,
    /// How often the owner may roll its segment.
    pub rolls: u8,
    /// How often the owner may be fenced, whether or not it is dead.
    pub fences: u8,
    /// How often the owner's process may restart.
    pub restarts: u8,
    /// How often an operator may request a move to the heir. Each request can be withdrawn.
    pub moves: u8,
    /// Whether takeovers are divided into several entries.
    pub parts: bool,
    /// The planted bug, if any.
    pub bug: Option<Bug>,
}

impl ChainModel {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }
}

/// One step of any participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The owner accepts a record from a producer.
    Append,
    /// This copy of the current segment stores one more record.
    Write(usize),
    /// The owner moves its high watermark; producers and consumers see it.
    Commit,
    /// The owner uploads the committed records that are not offloaded yet, and proposes the object's commit.
    Put,
    /// The quorum applies the owner's CommitObject.
    Offload,
    /// The owner learns the result of its CommitObject.
    Offloaded,
    /// The owner trims its WAL.
    Trim,
    /// The owner freezes its segment and asks for the next one.
    Roll,
    /// The quorum applies the RollSegment.
    Rolled,
    /// The owner continues in the next segment.
    Resume,
    /// An operator asks for a move.
    Move,
    /// An operator withdraws the move.
    Withdraw,
    /// The owner stops accepting records, to hand the partition over.
    Hold,
    /// The owner proposes the HandOver.
    AskHandOver,
    /// The owner postpones the handover, and accepts records again.
    GiveUp,
    /// The quorum applies the HandOver.
    HandOver,
    /// The heir appends, acknowledges and offloads a record.
    HeirAppends,
    /// The metadata fences the owner.
    Fence,
    /// The owner's process dies.
    Die,
    /// A new process of the owner's broker registers.
    Register,
    /// The new process starts to serve, once no segment of its predecessor remains.
    Serve,
    /// This recoverer seals and reads this copy of each abandoned segment.
    Find(usize, usize),
    /// The quorum applies this recoverer's TakeOver.
    TakeOver(usize),
    /// The metadata applies the CommitRecovered of this recoverer.
    CommitRecovered(usize),
    /// The metadata applies a TakeOver of this recoverer that leaves the partition to a later entry.
    EndSegments(usize),
}

impl Model for ChainModel {
    type State = Chain;
    type Action = Action;

    fn init_states(&self) -> Vec<Chain> {
        vec![Chain::registered()]
    }

    fn actions(&self, state: &Chain, actions: &mut Vec<Action>) {
        owner::possible(self, state, actions);
        metadata::possible(self, state, actions);
        recoverer::possible(state, actions);
    }

    fn next_state(&self, state: &Chain, action: Action) -> Option<Chain> {
        let mut next = state.clone();
        match action {
            Action::Fence => metadata::fence(self, &mut next),
            Action::Move => metadata::start_move(&mut next),
            Action::Withdraw => next.moving = 0,
            Action::Register => metadata::register(&mut next),
            Action::Offload => metadata::offload(self, &mut next),
            Action::Rolled => metadata::roll(self, &mut next),
            Action::HandOver => metadata::hand_over(self, &mut next),
            Action::HeirAppends => metadata::heir_appends(&mut next),
            Action::TakeOver(by) => metadata::take_over(self, &mut next, by),
            Action::CommitRecovered(by) => metadata::commit_recovered(self, &mut next, by),
            Action::EndSegments(by) => metadata::end_segments(self, &mut next, by),
            Action::Find(by, copy) => recoverer::find(self, &mut next, by, copy),
            action => owner::step(self, &mut next, action),
        }
        Some(next).filter(|next| next != state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        rules::properties()
    }
}
