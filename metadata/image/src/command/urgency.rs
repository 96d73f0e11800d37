//! Which commands other nodes may be waiting for.

use crate::{Command, PointStep, Stage, TakePoint};

impl Command {
    /// Whether brokers other than the proposer may receive this command a little later. Moves, takeovers and the pause of a restore
    /// point depend on such commands too, but each of them ends with a command that is not routine.
    pub fn is_routine(&self) -> bool {
        matches!(
            self,
            Self::PrepareObjects(_)
                | Self::CommitObject(_)
                | Self::MergeRanges(_)
                | Self::MarkCompacted(_)
                | Self::SealRanges(_)
                | Self::UnsealRanges(_)
                | Self::TrimStreams(_)
                | Self::RemoveObjects(_)
                | Self::TakePoint(TakePoint { step: PointStep::Reached(_, Stage::Uploaded(_)), .. })
        )
    }
}
