//! Keeps a member out of the quorum after other members have shown that its metadata is wrong.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::StartError;
use crate::quorum::Quorum;

/// Why a member must neither vote nor count towards commits. It is stored, because the evidence may be gone at the next start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exclusion {
    /// The member has lost state. It repairs itself when the other voters have a majority.
    Damaged(String),
    /// The member has committed entries that the quorum lacks. It may have their only copy, so an operator must decide.
    Diverged(String),
}

impl Exclusion {
    pub(crate) fn lost_entry(index: u64) -> Self {
        Self::Damaged(format!(
            "it lacks entry {index}, which this controller had acknowledged, so it is an older copy or the disk has dropped writes"
        ))
    }

    pub(crate) fn diverged_at(index: u64) -> Self {
        Self::Diverged(format!("committed entry {index} is not the same"))
    }

    pub(crate) fn into_error(self, dir: &Path) -> StartError {
        match self {
            Self::Damaged(reason) => StartError::Damaged { path: dir.to_owned(), reason },
            Self::Diverged(reason) => StartError::Diverged { dir: dir.to_owned(), reason },
        }
    }
}

/// Where an exclusion is stored.
pub(crate) trait ExclusionPlace: Send + Sync + 'static {
    /// Stores the exclusion durably. Blocks.
    fn exclude(&self, exclusion: &Exclusion) -> io::Result<()>;
}

impl Quorum {
    /// Stops this member and its node. From now on, the member rejects all requests.
    pub(crate) fn exclude(&self, exclusion: Exclusion) {
        let inner = self.inner();
        if inner.exclusion.set(exclusion.clone()).is_err() {
            return;
        }
        inner.raft.runtime_config().tick(false);
        if let Err(error) = aquifer_runtime::in_place(|| inner.exclusions.exclude(&exclusion)) {
            tracing::error!(%error, "could not record in metadata.dir that its metadata must not be used");
        }
        inner.excluded.notify_one();
    }
}
