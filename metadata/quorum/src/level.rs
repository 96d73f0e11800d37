//! Keeps commands out of the log if a member could not read them.

use aquifer_image::{Command, Rejection};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use tokio::time::timeout;

use crate::quorum::Quorum;

impl Quorum {
    /// Runs on the leader before it appends a command. A member of an older release would reject an unknown
    /// command and all later entries.
    pub(crate) async fn check_level(&self, command: &Command) -> Result<(), Rejection> {
        if command.level() <= self.inner().machine.level() {
            return Ok(());
        }
        match self.image().check_level(command) {
            Ok(()) => Ok(()),
            Err(refused) => self.check_level_again(command, refused).await,
        }
    }

    /// A new leader may have yet to apply that the level was raised.
    fn check_level_again<'a>(
        &'a self,
        command: &'a Command,
        refused: Rejection,
    ) -> BoxFuture<'a, Result<(), Rejection>> {
        async move {
            let current = self.inner().raft.ensure_linearizable(ReadPolicy::ReadIndex);
            match timeout(self.inner().propose_limit, current).await {
                Ok(Ok(_)) => self.image().check_level(command),
                Ok(Err(_)) | Err(_) => Err(refused),
            }
        }
        .boxed()
    }
}
