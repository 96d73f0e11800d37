use super::{MOST_COPIES, RECOVERIES};

/// The segment's state in the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Meta {
    /// The owner is writing to the segment.
    Open,
    /// The entry with this number fenced the owner or registered its next process.
    Sealing(u8),
    /// The segment ends at this LSN.
    Closed(u8),
}

/// Whether a copy accepts frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Standing {
    /// No frame has arrived yet. The first frame opens the copy.
    Absent,
    /// The copy accepts the next frame.
    Open,
    /// The process has restarted, and a copy is never continued after a restart.
    Shut,
}

/// One copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Copy {
    /// Its process runs.
    pub up: bool,
    /// Whether the copy accepts frames.
    pub standing: Standing,
    /// Records received, a bit for each.
    pub received: u8,
    /// Records synced, a bit for each.
    pub synced: u8,
    /// The newest recovery that it is sealed for; 0: none.
    pub sealed: u8,
    /// Its disk is gone or was replaced.
    pub lost: bool,
    /// A record that is corrupted on the disk. The process detects it when it restarts.
    pub rot: Option<u8>,
    /// The disk has silently lost synced frames or a seal.
    pub shortened: bool,
    /// The process restarted since the segment began: it answers from its disk.
    pub reread: bool,
    /// The length of the prefix that the owner has seen acknowledged.
    pub acknowledged: u8,
    /// History: the longest prefix that ever was synced.
    pub reached: u8,
}

impl Copy {
    /// Records of its synced prefix.
    pub(super) fn prefix(&self) -> u8 {
        prefix(self.synced)
    }
}

/// The length of the prefix without a gap.
pub(super) fn prefix(records: u8) -> u8 {
    records.trailing_ones() as u8
}

/// A copy's response to a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Answer {
    /// The reported end.
    pub said: u8,
    /// Whether the copy may have been longer, because its last bytes are damaged.
    pub doubtful: bool,
    /// Whether the copy was read from its disk, so that no process knows that it is complete.
    pub restarted: bool,
    /// History: the prefix that the copy had synced by then.
    pub had: u8,
}

/// The progress of the owner's roll.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Roll {
    /// No roll is pending.
    Steady,
    /// The owner has proposed to close the segment at this LSN. The quorum may apply that at any time.
    Asked(u8),
}

/// The state of the segment, its copies and its recoveries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Segment {
    /// The segment's state in the metadata.
    pub meta: Meta,
    /// History: the end that was decided first.
    pub decided: Option<u8>,
    /// The owner's process runs. It may be fenced and not know it.
    pub owner_runs: bool,
    /// Nothing more is acknowledged.
    pub frozen: bool,
    /// The owner's roll.
    pub roll: Roll,
    /// Records that the owner wrote.
    pub written: u8,
    /// Records acknowledged to producers and shown to consumers. Never goes back.
    pub commit: u8,
    /// The copies; the first is the owner's own.
    pub copies: [Copy; MOST_COPIES],
    /// Recoveries begun.
    pub recoveries: u8,
    /// The response of each copy to each recovery.
    pub answers: [[Option<Answer>; MOST_COPIES]; RECOVERIES],
    /// Crashes so far.
    pub crashes: u8,
    /// Disks lost so far.
    pub losses: u8,
    /// Records corrupted so far.
    pub rots: u8,
}

impl Segment {
    /// A segment that was just opened.
    pub fn opened() -> Self {
        let copy = Copy {
            up: true,
            standing: Standing::Absent,
            received: 0,
            synced: 0,
            sealed: 0,
            lost: false,
            rot: None,
            shortened: false,
            reread: false,
            acknowledged: 0,
            reached: 0,
        };
        Self {
            meta: Meta::Open,
            decided: None,
            owner_runs: true,
            frozen: false,
            roll: Roll::Steady,
            written: 0,
            commit: 0,
            copies: [copy; MOST_COPIES],
            recoveries: 0,
            answers: [[None; MOST_COPIES]; RECOVERIES],
            crashes: 0,
            losses: 0,
            rots: 0,
        }
    }
}
