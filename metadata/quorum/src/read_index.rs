//! Linearizable reads (Raft thesis, 6.4): the index that an image must reach to contain all committed
//! changes.

use std::time::Duration;

use aquifer_types::LogIndex;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use tokio::time::timeout;

use crate::error::ReadIndexError;
use crate::network::{Request, Response};
use crate::quorum::Quorum;

/// How long a leader may take to hear from a majority. After this time, it may have been replaced.
const MAJORITY_LIMIT: Duration = Duration::from_millis(400);

impl Quorum {
    /// The last entry that was committed when this was called, or a later one. Costs the leader one round to a majority, and
    /// nothing is written.
    ///
    /// # Errors
    /// No leader that a majority follows was reached. Ends within a second.
    pub fn read_index(&self) -> BoxFuture<'_, Result<LogIndex, ReadIndexError>> {
        Box::pin(async move {
            let Some(leader) = self.leader() else {
                return Err(ReadIndexError("the quorum leader is unknown".to_owned()));
            };
            if leader.node == self.node() {
                return self.read_index_here().await;
            }
            match self.inner().network.call(&leader, Request::ReadIndex, MAJORITY_LIMIT * 2).await {
                Ok(Response::ReadIndex(answer)) => answer,
                Ok(_) => {
                    Err(ReadIndexError(format!("node {} returned an unexpected response type", leader.node)))
                }
                Err(error) => Err(ReadIndexError(format!("node {}: {error}", leader.node))),
            }
        })
    }

    pub(crate) async fn read_index_here(&self) -> Result<LogIndex, ReadIndexError> {
        let asked = self.inner().raft.get_read_log_id(ReadPolicy::ReadIndex);
        match timeout(MAJORITY_LIMIT, asked).await {
            Ok(Ok((read, _))) => Ok(LogIndex(read.log_id().index)),
            Ok(Err(error)) => Err(ReadIndexError(error.to_string())),
            Err(_) => {
                Err(ReadIndexError(format!("node {} cannot reach a majority of the voters", self.node())))
            }
        }
    }
}
