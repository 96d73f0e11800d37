//! Which commands other nodes may be waiting for.

use super::Command;

impl Command {
    /// Whether only the proposer waits for this command, so that the other brokers may receive it a little later. A move, a takeover
    /// and a restore point depend on such commands too, but each of them ends with a command that is not routine.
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
        )
    }
}
