//! Transaction requests between brokers. They use the internal port, or a direct call if the target is this
//! broker.

use std::time::Duration;

use aquifer_partition::ProducerView;
use aquifer_peer::codec::{Codec, Json};
use aquifer_peer::{Declined, Listener, Peers, Rpc, channels};
use aquifer_types::NodeId;
use serde::{Deserialize, Serialize};

use crate::{
    Partitions, TransactionError,
    marker_writer::{MarkerRequest, MarkerResults, MarkerWriter},
    owners::Owners,
    transaction::{Producer, Protocol},
};

const MARKERS: Rpc<Json<MarkerRequest>, Json<MarkerResults>> = Rpc::on(&channels::TRANSACTION_MARKERS);
const MEMBERSHIP: Rpc<Json<VerifyRequest>, Json<Result<(), TransactionError>>> =
    Rpc::on(&channels::TRANSACTION_PARTITIONS);
/// The largest response has `MAX_PRODUCERS` entries of about 200 bytes.
const PRODUCERS: Rpc<Json<(String, i32)>, Json<Vec<ProducerView>>> = Rpc::on(&channels::PARTITION_PRODUCERS);

/// The timeout of a call. Calls are idempotent, so an unanswered call is retried.
const CALL_LIMIT: Duration = Duration::from_secs(10);

/// A partition leader's query to the coordinator before it appends the first batch of a transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct VerifyRequest {
    /// The transactional id.
    pub(crate) id: String,
    pub(crate) producer: Producer,
    pub(crate) partitions: Partitions,
    /// Whether partitions that are not in the transaction join it, and with which protocol.
    pub(crate) join: Option<Protocol>,
}

/// The client for transaction requests to brokers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Calls {
    pub(crate) node: NodeId,
    /// A standalone node has none.
    pub(crate) peers: Option<Peers>,
    pub(crate) writer: MarkerWriter,
    pub(crate) owners: Owners,
}

impl Calls {
    /// Starts to serve the requests of other brokers.
    pub(crate) fn serve(&self, listener: &Listener) {
        MARKERS.serve(listener, self.writer.clone(), |writer, _, request| async move {
            Ok(writer.end(request).await)
        });
        MEMBERSHIP.serve(listener, self.owners.clone(), |owners, _, request| async move {
            Ok(owners.member(request).await)
        });
        let partitions = self.writer.partitions.clone();
        PRODUCERS.serve(listener, partitions, |partitions, _, (topic, index)| async move {
            let partition =
                partitions.get_by_name(&topic, index).map_err(|error| Declined(error.to_string()))?;
            Ok(partition.producers())
        });
    }

    /// The producers of a partition that `node` leads.
    pub(crate) async fn producers(
        &self,
        node: NodeId,
        topic: &str,
        index: i32,
    ) -> Result<Vec<ProducerView>, String> {
        self.call(node, &PRODUCERS, &(topic.to_owned(), index)).await
    }

    /// Sends markers to partitions that `node` leads. Without a response, no marker counts as written.
    pub(crate) async fn end(&self, node: NodeId, end: MarkerRequest) -> MarkerResults {
        if node == self.node {
            return self.writer.end(end).await;
        }
        self.call(node, &MARKERS, &end).await.unwrap_or_else(|reason| {
            tracing::debug!(%node, reason, "could not send transaction markers, will retry");
            MarkerResults::default()
        })
    }

    /// Sends a verification to the coordinator on `node`.
    pub(crate) async fn member(&self, node: NodeId, request: VerifyRequest) -> Result<(), TransactionError> {
        if node == self.node {
            return self.owners.member(request).await;
        }
        let answer = self.call(node, &MEMBERSHIP, &request).await;
        answer.unwrap_or_else(|reason| {
            tracing::debug!(%node, reason, "the transaction coordinator did not respond");
            Err(TransactionError::NotAvailable)
        })
    }

    async fn call<Q: Codec, R: Codec>(
        &self,
        node: NodeId,
        rpc: &Rpc<Q, R>,
        request: &Q::Message,
    ) -> Result<R::Message, String> {
        let peers = self.peers.as_ref().ok_or("this node has no internal port")?;
        rpc.call(peers, node, request, CALL_LIMIT).await.map_err(|error| error.to_string())
    }
}
