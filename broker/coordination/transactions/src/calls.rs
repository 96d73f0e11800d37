//! What brokers ask each other about transactions: over the internal port, or in the process where a broker asks itself.

use std::time::Duration;

use aquifer_partition::ProducerView;
use aquifer_peer::{Caller, Channel, Class, Declined, Listener, Peers};
use aquifer_types::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Partitions, TransactionError,
    marker_writer::{MarkerRequest, MarkerResults, MarkerWriter},
    owners::Owners,
    transaction::{Producer, Protocol},
};

/// Carries markers from a coordinator to the leaders of partitions.
const MARKERS: Channel = Channel {
    id: 28,
    name: "transaction-markers",
    class: Class::Control,
    max_bytes: 4 << 20,
    in_flight_bytes: 16 << 20,
    in_flight_calls: 1_024,
};
/// Asks a coordinator whether partitions belong to a transaction.
const MEMBERSHIP: Channel = Channel {
    id: 29,
    name: "transaction-partitions",
    class: Class::Control,
    max_bytes: 4 << 20,
    in_flight_bytes: 16 << 20,
    in_flight_calls: 1_024,
};
/// Queries the leader of a partition for its producers. The largest reply has `MAX_PRODUCERS` entries of about 200 bytes.
const PRODUCERS: Channel = Channel {
    id: 57,
    name: "partition-producers",
    class: Class::Bulk,
    max_bytes: 24 << 20,
    in_flight_bytes: 48 << 20,
    in_flight_calls: 64,
};

/// All channels of this crate, to be declared to [`Peers::new`]. Their ids are 28, 29 and 57.
pub const CHANNELS: [Channel; 3] = [MARKERS, MEMBERSHIP, PRODUCERS];

/// How long a call may take. What was not answered is asked again, as nothing is done twice.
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

/// The ways to the other brokers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Calls {
    pub(crate) node: NodeId,
    /// Absent where there are no others.
    pub(crate) peers: Option<Peers>,
    pub(crate) writer: MarkerWriter,
    pub(crate) owners: Owners,
}

impl Calls {
    /// Answers the other brokers from now on.
    pub(crate) fn serve(&self, listener: &Listener) {
        let writer = self.writer.clone();
        listener.serve(&MARKERS, move |_: Caller, request: Bytes| {
            let writer = writer.clone();
            async move { Ok(encode(&writer.end(decode(&request).map_err(Declined)?).await)) }
        });
        let owners = self.owners.clone();
        listener.serve(&MEMBERSHIP, move |_: Caller, request: Bytes| {
            let owners = owners.clone();
            async move { Ok(encode(&owners.member(decode(&request).map_err(Declined)?).await)) }
        });
        let partitions = self.writer.partitions.clone();
        listener.serve(&PRODUCERS, move |_: Caller, request: Bytes| {
            let partitions = partitions.clone();
            async move {
                let (topic, index): (String, i32) = decode(&request).map_err(Declined)?;
                let partition =
                    partitions.get_by_name(&topic, index).map_err(|error| Declined(error.to_string()))?;
                Ok(encode(&partition.producers()))
            }
        });
    }

    /// The producers of a partition that `node` leads.
    pub(crate) async fn producers(
        &self,
        node: NodeId,
        topic: &str,
        index: i32,
    ) -> Result<Vec<ProducerView>, String> {
        self.call(node, &PRODUCERS, &(topic, index)).await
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

    /// Asks the coordinator on `node`.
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

    async fn call<A: DeserializeOwned>(
        &self,
        node: NodeId,
        channel: &Channel,
        request: &impl Serialize,
    ) -> Result<A, String> {
        let peers = self.peers.as_ref().ok_or("this node has no internal port")?;
        let answer = peers.call(node, channel, encode(request), CALL_LIMIT).await;
        decode(&answer.map_err(|error| error.to_string())?)
    }
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("messages of numbers and texts always encode").into()
}

fn decode<M: DeserializeOwned>(bytes: &[u8]) -> Result<M, String> {
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}
