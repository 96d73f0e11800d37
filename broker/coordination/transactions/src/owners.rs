//! The owners of this node's partitions of `__transaction_state`, as they are asked.

use std::time::Duration;

use aquifer_coordinator::Coordinator;
use tokio::time::timeout;

use crate::{
    TransactionError,
    calls::VerifyRequest,
    event::{Query, Request, Response, View},
    shard::TransactionShard,
};

/// How long an answer may wait until what it tells of is durable.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Asks owners, within a time limit. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Owners(pub(crate) Coordinator<TransactionShard>);

impl Owners {
    /// Asks the owner of a transactional id. Past the time limit the outcome is unknown: clients ask again.
    pub(crate) async fn ask(&self, id: &str, request: Request) -> Result<Response, TransactionError> {
        let answer = timeout(ANSWER_LIMIT, self.0.ask(id, request)).await;
        Ok(answer.map_err(|_| TransactionError::NotAvailable)??)
    }

    /// Partitions join a transaction.
    pub(crate) async fn join(&self, request: Request) -> Result<(), TransactionError> {
        let Request::Join { id, .. } = &request else { unreachable!("only for requests to join") };
        match self.ask(&id.clone(), request).await? {
            Response::Join(joined) => joined,
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    /// Answers the leader of partitions that has a batch of the transaction.
    pub(crate) async fn member(&self, request: VerifyRequest) -> Result<(), TransactionError> {
        let VerifyRequest { id, producer, partitions, join } = request;
        if let Some(protocol) = join {
            return self.join(Request::Join { id, producer, partitions, protocol }).await;
        }
        let query = Query::Verify { id: id.clone(), producer, partitions: partitions.clone() };
        match self.0.look(&id, query).await? {
            View::Verify(Some(verified)) => return verified,
            View::Verify(None) => {}
            other => unreachable!("the response does not match the request: {other:?}"),
        }
        match self.ask(&id.clone(), Request::Verify { id, producer, partitions }).await? {
            Response::Verify(verified) => verified,
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }
}
