//! What brokers ask each other about transactions: over the internal port, or in the process where a broker asks itself.

use std::time::Duration;

use aquifer_partition::ProducerView;
use aquifer_peer::{Caller, Channel, Class, Declined, Listener, Peers};
use aquifer_types::NodeId;
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{
    Partitions, TransactionError,
    leader::{End, Leader, Told},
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

/// A leader's question before it appends a batch of a transaction.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Membership {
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
    pub(crate) leader: Leader,
    pub(crate) owners: Owners,
}

impl Calls {
    /// Answers the other brokers from now on.
    pub(crate) fn serve(&self, listener: &Listener) {
        let leader = self.leader.clone();
        listener.serve(&MARKERS, move |_: Caller, asked: Bytes| {
            let leader = leader.clone();
            async move { Ok(encode(&leader.end(decode(&asked).map_err(Declined)?).await)) }
        });
        let owners = self.owners.clone();
        listener.serve(&MEMBERSHIP, move |_: Caller, asked: Bytes| {
            let owners = owners.clone();
            async move { Ok(encode(&owners.member(decode(&asked).map_err(Declined)?).await)) }
        });
        let partitions = self.leader.partitions.clone();
        listener.serve(&PRODUCERS, move |_: Caller, asked: Bytes| {
            let partitions = partitions.clone();
            async move {
                let (topic, index): (String, i32) = decode(&asked).map_err(Declined)?;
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

    /// Tells partitions that `node` leads of the end of a transaction. Without an answer none of them counts as told.
    pub(crate) async fn end(&self, node: NodeId, end: End) -> Told {
        if node == self.node {
            return self.leader.end(end).await;
        }
        self.call(node, &MARKERS, &end).await.unwrap_or_else(|reason| {
            tracing::debug!(%node, reason, "the end of a transaction did not arrive, and is told again");
            Told::default()
        })
    }

    /// Asks the coordinator on `node`.
    pub(crate) async fn member(&self, node: NodeId, asked: Membership) -> Result<(), TransactionError> {
        if node == self.node {
            return self.owners.member(asked).await;
        }
        let answer = self.call(node, &MEMBERSHIP, &asked).await;
        answer.unwrap_or_else(|reason| {
            tracing::debug!(%node, reason, "a transaction coordinator did not answer");
            Err(TransactionError::NotAvailable)
        })
    }

    async fn call<A: DeserializeOwned>(
        &self,
        node: NodeId,
        channel: &Channel,
        asked: &impl Serialize,
    ) -> Result<A, String> {
        let peers = self.peers.as_ref().ok_or("this node has no internal port")?;
        let answer = peers.call(node, channel, encode(asked), CALL_LIMIT).await;
        decode(&answer.map_err(|error| error.to_string())?)
    }
}

fn encode(message: &impl Serialize) -> Bytes {
    serde_json::to_vec(message).expect("messages of numbers and texts always encode").into()
}

fn decode<M: DeserializeOwned>(bytes: &[u8]) -> Result<M, String> {
    serde_json::from_slice(bytes).map_err(|error| error.to_string())
}
