use std::sync::Arc;

use aquifer_image::{Command, Level};
use aquifer_quorum::{
    Committed, Described, FeedChunk, FeedEnded, Proposal, ProposeError, Quorum, ReadIndexError, RemoteQuorum,
};
use aquifer_types::LogIndex;
use futures::future::BoxFuture;

/// Where a broker's metadata comes from.
#[derive(Clone, Debug)]
pub enum Source {
    /// The member in this process.
    Member(Quorum),
    /// Controllers in other processes.
    Remote(RemoteQuorum),
}

impl From<Quorum> for Source {
    fn from(quorum: Quorum) -> Self {
        Self::Member(quorum)
    }
}

impl From<RemoteQuorum> for Source {
    fn from(quorum: RemoteQuorum) -> Self {
        Self::Remote(quorum)
    }
}

impl Source {
    pub(crate) fn pull(&self, after: LogIndex) -> BoxFuture<'_, Result<FeedChunk, FeedEnded>> {
        match self {
            // Applying the entries a second time would gradually build a second copy of the member's image.
            Self::Member(quorum) => Box::pin(async move {
                let image = Box::new(quorum.image_after(after).await?);
                Ok(FeedChunk::Snapshot { index: image.applied(), image })
            }),
            Self::Remote(quorum) => quorum.pull(after),
        }
    }

    pub(crate) fn propose(
        &self,
        command: Arc<Command>,
        level: Level,
    ) -> BoxFuture<'_, Result<Committed, ProposeError>> {
        match self {
            Self::Member(quorum) => Box::pin(quorum.propose(command)),
            Self::Remote(quorum) => quorum.propose(Proposal::at(command, level)),
        }
    }

    pub(crate) fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, ReadIndexError>> {
        match self {
            Self::Member(quorum) => quorum.read_index(),
            Self::Remote(quorum) => quorum.read_index(),
        }
    }

    pub(crate) fn describe(&self) -> BoxFuture<'_, Result<Described, ReadIndexError>> {
        match self {
            Self::Member(quorum) => quorum.describe(),
            Self::Remote(quorum) => quorum.describe(),
        }
    }
}
