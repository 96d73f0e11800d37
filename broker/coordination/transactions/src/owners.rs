//! Requests to the owner tasks of this node's `__transaction_state` partitions.

use std::time::Duration;

use aquifer_coordinator::Coordinator;
use tokio::time::timeout;

use crate::{
    TransactionError,
    calls::VerifyRequest,
    event::{Query, Request, Response, View},
    shard::TransactionShard,
};

/// How long a response may wait for its state to become durable.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

/// Sends requests to owners, with a timeout. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Owners(pub(crate) Coordinator<TransactionShard>);

impl Owners {
    /// Sends a request to the owner of a transactional id. After a timeout, the outcome is unknown and the
    /// client retries.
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

    /// Handles the verification request of a partition leader that has received a transactional batch.
    pub(crate) async fn member(&self, request: VerifyRequest) -> Result<(), TransactionError> {
        let VerifyRequest { id, producer, partitions, join } = request;
        if let Some(protocol) = join {
            return self.join(Request::Join { id, producer, partitions, protocol }).await;
        }
        let query = Query::Verify { id: id.clone(), producer, partitions: partitions.clone() };
        match self.0.run_query(&id, query).await? {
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
