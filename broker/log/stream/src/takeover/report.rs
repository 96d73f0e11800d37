//! The reports of takeovers for operators.

use std::fmt;

use aquifer_client::ProposeError;
use aquifer_image::{Image, Level, Segment};
use aquifer_objects::StoreError;
use aquifer_tier::UnusableStore;
use aquifer_tier::marker::CheckError;
use aquifer_types::{NodeId, SegmentId};
use aquifer_wal::{Lsn, Member, Undecided};

/// Maximum number of partitions that a report names. The others are counted.
const NAMED: usize = 8;

/// Why a takeover did not happen.
#[derive(Debug, thiserror::Error)]
pub enum TakeOverError {
    /// Too few copies answer: acknowledged records might be lost.
    #[error("{0}")]
    Blocked(Box<Blocked>),
    /// Another broker finished first, or the owner is alive again. The caller should check the metadata
    /// again.
    #[error("the takeover of broker {owner} was superseded: {reason}")]
    Overtaken {
        /// The owner of the segments.
        owner: NodeId,
        /// The quorum's rejection.
        reason: String,
    },
    /// The copies contradict the metadata.
    #[error(
        "the records recovered from the WAL of broker {owner} are inconsistent with the metadata: {reason}"
    )]
    Contradiction {
        /// The owner of the segments.
        owner: NodeId,
        /// A description of the inconsistency.
        reason: String,
    },
    /// The takeover needs several metadata entries, which the cluster's feature level does not allow.
    #[error(
        "the WAL of broker {owner} has records of {partitions} partitions, which are too many for a takeover below \
         aquifer.version {level}; upgrade all nodes, and run `aquifer feature upgrade \
         --feature aquifer.version={level}`",
        level = Level::SCALE.0
    )]
    TooLarge {
        /// The owner of the segments.
        owner: NodeId,
        /// Number of partitions with records that were not uploaded.
        partitions: usize,
    },
    /// The upload of the recovered records failed. Retriable.
    #[error("could not upload the records recovered from a failed broker: {0}")]
    Store(#[from] StoreError),
    /// The store belongs to another cluster.
    #[error(transparent)]
    NotOurs(UnusableStore),
    /// The metadata quorum did not respond, or rejected this broker's proposal.
    #[error("could not commit a takeover to the metadata: {0}")]
    Metadata(#[from] ProposeError),
}

impl From<CheckError> for TakeOverError {
    fn from(error: CheckError) -> Self {
        match error {
            CheckError::Store(error) => Self::Store(error),
            CheckError::NotOurs(error) => Self::NotOurs(error),
            CheckError::Metadata(error) => Self::Metadata(error),
        }
    }
}

/// A takeover that waits for copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blocked {
    /// The owner of the segment.
    pub owner: NodeId,
    /// The segment.
    pub segment: SegmentId,
    /// Why the segment's end cannot be determined.
    pub undecided: Undecided,
    /// The copies without an answer, each with the reason.
    pub silent: Vec<(Member, String)>,
    /// The partitions, each with the first offset that may be missing.
    pub from: Vec<(String, i32, u64)>,
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, segment, undecided, silent, from } = self;
        write!(f, "broker {owner} cannot be taken over: for its WAL segment {segment}, {undecided}")?;
        for (member, reason) in silent {
            write!(f, "; {member}: {reason}")?;
        }
        match undecided {
            Undecided::Unconfirmed { dispensable: true } => {
                return f.write_str(". If no other copy responds, the takeover soon continues automatically");
            }
            Undecided::Unconfirmed { dispensable: false } => {
                return write!(
                    f,
                    ". Start one of these nodes. If they are lost permanently, continue with the available copy by running `aquifer recover {owner} --accept-loss`"
                );
            }
            Undecided::TooFew { .. } | Undecided::Short { .. } => {}
        }
        if from.is_empty() {
            f.write_str(". The broker leads no partitions")?;
        } else {
            f.write_str(". The affected records are in")?;
            for (topic, partition, offset) in from.iter().take(NAMED) {
                write!(f, " {topic}-{partition} from offset {offset},")?;
            }
            if from.len() > NAMED {
                write!(f, " and {} more partitions,", from.len() - NAMED)?;
            }
            f.write_str(" at most")?;
        }
        write!(
            f,
            ". Start a node that has not responded, restore the disk of one of these nodes, or accept the loss with `aquifer recover {owner} --accept-loss`"
        )
    }
}

impl Blocked {
    pub(super) fn error(
        image: &Image,
        segment: &Segment,
        undecided: Undecided,
        silent: Vec<(Member, String)>,
    ) -> TakeOverError {
        let waits = |(topic, index)| {
            let end = image.stream(image.partition(topic, index)?.data)?.end;
            Some((image.topic(topic)?.name.to_string(), index, end))
        };
        let (owner, segment) = (segment.owner, segment.id);
        let from = image.led_by(owner).filter_map(waits).collect();
        TakeOverError::Blocked(Box::new(Self { owner, segment, undecided, silent, from }))
    }
}

/// A segment whose possible loss of records an operator has accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscardedTail {
    /// The segment.
    pub segment: SegmentId,
    /// The segment's new end, which is that of the longest copy that responded.
    pub end: Lsn,
    /// Why its true end is not known.
    pub undecided: Undecided,
}

impl DiscardedTail {
    /// Whether the copies looked complete, so that records are lost only if a disk has lost them unnoticed.
    pub fn is_only_unconfirmed(&self) -> bool {
        matches!(self.undecided, Undecided::Unconfirmed { .. })
    }
}

impl fmt::Display for DiscardedTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { segment, end, undecided } = self;
        write!(f, "WAL segment {segment} from LSN {end} onward: {undecided}")
    }
}
