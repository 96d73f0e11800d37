//! A model of one mirrored segment, from its first frame until its end is decided.
//!
//! ```text
//!   owner ── frames, in order ──> copy 0 (its own disk), copies 1.. (mirrors)
//!     │ commit: on `needed` copies            │ sealed for recovery r, then answer: final
//!     v                                       v
//!   acknowledged                       recovery r ── close(end, sealed by r) ──> quorum <── roll ── owner
//! ```

mod bugs;
mod rules;
mod runs;
mod state;
mod step;

use stateright::{Model, Property};

pub use self::bugs::Bug;
pub use self::runs::{holding, limit_of_a_damaged_last_frame, limits_of_two_acknowledging_copies, planted};
pub use self::state::{Answer, Copy, Meta, Roll, Segment, Standing};
pub use self::step::Action;
use crate::check::{Verdict, check_all};

/// The maximum number of copies of a segment.
pub const MOST_COPIES: usize = 3;
/// The maximum number of recoveries. They start in sequence, but may run concurrently.
pub const RECOVERIES: usize = 2;

/// The bounds of the model: which events can occur, and how often.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentModel {
    /// Copies, the owner's included (W).
    pub copies: usize,
    /// Copies that must hold a record before it is acknowledged (A).
    pub needed: usize,
    /// Records that the owner writes.
    pub records: u8,
    /// Processes that die, the owner's included. Mirrors may come back.
    pub crashes: u8,
    /// Disks that are lost or replaced.
    pub losses: u8,
    /// The number of records that may become corrupted on a disk.
    pub rots: u8,
    /// Whether a copy's last frame may be corrupted before the idle WAL appends an empty frame after it. Such
    /// damage looks like a torn write.
    pub last_frame_rots: bool,
    /// Whether one node's copy may be shortened, reverted or forgotten without any evidence, while its process is down.
    pub shortens: bool,
    /// Whether a node may stay unavailable until a recovery stops waiting for it.
    pub times_out: bool,
    /// The number of recoveries, at most [`RECOVERIES`].
    pub recoveries: u8,
    /// Whether the owner may roll.
    pub rolls: bool,
    /// The planted bug, if any.
    pub bug: Option<Bug>,
}

impl SegmentModel {
    /// Explores all states. Test programs are not optimized, so their own instance of the checker is much slower.
    #[inline(never)]
    pub fn check(self) -> Verdict {
        check_all(self)
    }

    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// The number of trustworthy responses that determine an end, as in `aquifer_wal::choose`.
    fn answers(&self) -> usize {
        if self.has(Bug::TooFewAnswers) {
            return (self.copies - self.needed).max(1);
        }
        self.copies - self.needed + 1
    }
}

impl Model for SegmentModel {
    type State = Segment;
    type Action = Action;

    fn init_states(&self) -> Vec<Segment> {
        vec![Segment::opened()]
    }

    fn actions(&self, state: &Segment, actions: &mut Vec<Action>) {
        step::possible(self, state, actions);
    }

    fn next_state(&self, state: &Segment, action: Action) -> Option<Segment> {
        step::after(self, state, action).filter(|next| next != state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        rules::properties(self)
    }
}
