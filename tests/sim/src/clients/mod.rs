//! The simulated clients: producers, consumers and group members, whose transport loses requests and
//! responses.

mod archivist;
mod auditor;
mod consumer;
mod coordinator;
mod member;
mod producer;
mod transactional;
mod transactional_offsets;
mod upserter;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use aquifer_partition::LookupError;
use aquifer_types::{NodeId, TopicId};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

pub(crate) use archivist::{Archive, Archivist, check_expired};
pub(crate) use auditor::{Auditor, BatchKind, audit, classify};
pub(crate) use consumer::{Consumer, read_all, read_range};
pub(crate) use coordinator::{CoordinatorClient, coordinator, offsets_partition};
pub(crate) use member::{Member, offsets_topic, read_offsets};
pub(crate) use producer::Producer;
pub(crate) use transactional::{TRANSFERS, TRANSFERS_PARTITIONS, TransactionalProducer, transaction_topics};
pub(crate) use transactional_offsets::fetch_transactional_offsets;
pub(crate) use upserter::{PRICES, Upserter, prices_topic, read_prices};

use crate::process::Process;
use crate::world::World;

/// The name of the main topic.
pub(crate) const TOPIC: &str = "orders";

/// The id of the main topic.
pub(crate) fn topic_id(world: &World) -> TopicId {
    TopicId(Uuid::from_u128(world.scenario.seed.into()))
}

/// How long a client waits for an answer.
pub(crate) const REQUEST_LIMIT: Duration = Duration::from_secs(4);
/// How long a connection to an unavailable node takes to fail.
const REFUSAL: Duration = Duration::from_millis(20);
/// The loss rate per 1000, for requests and for responses.
const LOST_PER_MILLE: u64 = 4;
/// The pause before a request is sent again.
const BACK_OFF_MS: u64 = 150;

/// Identifies a record by its producer and its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct RecordId {
    /// The producer in this run, not its Kafka id.
    pub(crate) producer: u64,
    /// The record's number within its producer, from 0.
    pub(crate) number: u64,
}

impl RecordId {
    /// Builds the record's value: its id, followed by padding that is derived from the id.
    pub(crate) fn value(self, filling: usize) -> Vec<u8> {
        let mut value = vec![self.filler(); 16 + filling];
        value[..8].copy_from_slice(&self.producer.to_be_bytes());
        value[8..16].copy_from_slice(&self.number.to_be_bytes());
        value
    }

    /// Parses the id from a record's value. Returns `None` if the value is corrupted.
    pub(crate) fn parse(value: &[u8]) -> Option<Self> {
        let (producer, rest) = value.split_first_chunk::<8>()?;
        let (number, filling) = rest.split_first_chunk::<8>()?;
        let id = Self { producer: u64::from_be_bytes(*producer), number: u64::from_be_bytes(*number) };
        // Comparing slices is much faster than comparing each byte.
        let expected = [id.filler(); 1024];
        filling.chunks(expected.len()).all(|chunk| *chunk == expected[..chunk.len()]).then_some(id)
    }

    fn filler(self) -> u8 {
        self.number.to_le_bytes()[0] ^ self.producer.to_le_bytes()[0]
    }
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.producer, self.number)
    }
}

/// Why a request received no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NoAnswer {
    /// The request did not arrive.
    Undelivered,
    /// The request may have arrived.
    Lost,
}

/// Sends a request to a node, with latency and occasional loss in both directions.
pub(crate) async fn call<T, F: Future<Output = T>>(
    world: &World,
    node: NodeId,
    ask: impl FnOnce(Arc<Process>) -> F,
) -> Result<T, NoAnswer> {
    call_within(world, REQUEST_LIMIT, node, ask).await
}

/// Like [`call`], with a custom timeout for slow requests.
pub(crate) async fn call_within<T, F: Future<Output = T>>(
    world: &World,
    limit: Duration,
    node: NodeId,
    ask: impl FnOnce(Arc<Process>) -> F,
) -> Result<T, NoAnswer> {
    way(world).await;
    let reached = world.process(node).filter(|_| !world.unreachable().contains(&node));
    let Some(process) = reached else {
        sleep(REFUSAL).await;
        return Err(NoAnswer::Undelivered);
    };
    if is_lost(world) {
        sleep(REQUEST_LIMIT).await;
        return Err(NoAnswer::Undelivered);
    }
    let dead = process.body.dead.clone();
    let answer = tokio::select! {
        biased;
        () = dead.cancelled() => return Err(NoAnswer::Lost),
        answer = timeout(limit, ask(process)) => answer.map_err(|_| NoAnswer::Lost)?,
    };
    if is_lost(world) {
        sleep(REQUEST_LIMIT).await;
        return Err(NoAnswer::Lost);
    }
    way(world).await;
    match world.unreachable().contains(&node) {
        true => Err(NoAnswer::Lost),
        false => Ok(answer),
    }
}

/// A balancing run loses nothing, because the pause after a loss would be a change of the traffic. Nor does any run while it checks
/// that its group stays settled.
fn is_lost(world: &World) -> bool {
    world.scenario.pattern.is_none()
        && !world.roster().is_quiet()
        && world.random.below(1000) < LOST_PER_MILLE
}

async fn way(world: &World) {
    sleep(Duration::from_micros(100 + world.random.below(3_000))).await;
}

pub(crate) async fn back_off(world: &World) {
    sleep(Duration::from_millis(10 + world.random.below(BACK_OFF_MS))).await;
}

/// The node that a client assumes to lead a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Guess(pub(crate) NodeId);

impl Guess {
    /// Updates the guess after an error or a lost connection. Follows a leader hint, stays with a leader that
    /// is still opening the partition, and otherwise picks a random node.
    pub(crate) fn after(&mut self, world: &World, refusal: Option<&LookupError>) {
        *self = match refusal {
            Some(LookupError::NotLeader { leader: Some(leader), .. }) => Self(*leader),
            Some(LookupError::Opening | LookupError::Failed { .. }) => *self,
            _ => Self(world.any_node()),
        };
    }
}
