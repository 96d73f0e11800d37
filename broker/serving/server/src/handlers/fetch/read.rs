//! One pass over the partitions of a fetch: those that this broker leads, and those that it relays.

use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_partition::{LongPoll, LookupError, Partition, Subscription};
use aquifer_types::TopicId;
use tokio::time::Instant;

use super::local::{LocalRead, Reader};
use super::outcome::{Limits, Outcome, PartitionFailure, bytes_of, is_early};
use super::relay::{self, Relayed};
use crate::arrival;
use crate::budget::Claim;
use crate::call::Call;
use crate::errors::ApiError;
use crate::fetch_turns::{Source, Turn};
use crate::sessions::{RequestedPartition, TopicKey};

/// The fetch waits for its early partitions or omits them, so that their client stays with this broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub(super) until: Instant,
    /// All partitions of the fetch are early.
    pub(super) is_complete: bool,
}

/// The outcomes of all partitions, in the requested order.
pub(super) struct ReadPass {
    pub(super) outcomes: Vec<Outcome>,
    /// Bytes of records.
    pub(super) bytes: usize,
    /// The response must be sent without waiting for more bytes.
    pub(super) settled: bool,
    /// A partition does not exist or is denied. Every response repeats that error, so it must not end the wait by itself: the client would
    /// fetch in a busy loop.
    pub(super) unknown: bool,
    pub(super) hold: Option<Hold>,
    /// The memory of the unsent records: one claim for cached records, and one for records from the object store
    /// or from other brokers.
    pub(super) claims: [Claim; 2],
    pub(super) partitions: Vec<Option<Arc<Partition>>>,
    /// The source of each partition, and whether it was late.
    pub(super) sources: Vec<(Source, bool)>,
    /// The position and the topic of each partition that was read from its leader.
    pub(super) relayed: Vec<(usize, Arc<str>)>,
}

impl ReadPass {
    /// Reads the cached records, and the records that the store returns within a short wait. Later results are cached for the next
    /// fetch, so an unavailable store blocks only the records that must be read from it.
    ///
    /// `has_quiet` is true if the fetch has further partitions, which have neither records nor errors.
    pub(super) async fn read(
        call: &Call,
        wanted: &[RequestedPartition],
        has_quiet: bool,
        limits: Limits,
    ) -> Self {
        let reader =
            Reader { context: &call.context, rounds: call.peer.fetch_rounds(), peer: Some(&call.peer) };
        let LocalRead { mut outcomes, partitions, sources, claims: [cached, mut cold], is_late } =
            reader.read(wanted, limits, |wanted| find(call, wanted)).await;
        let Relayed { partitions: relayed, claim } =
            relay::complete(call, wanted, limits, &mut outcomes).await;
        cold.merge(claim);
        let held_until = call.peer.hold_fetch(outcomes.iter().any(is_early));
        let hold =
            held_until.map(|until| Hold { until, is_complete: !has_quiet && outcomes.iter().all(is_early) });
        let bytes = bytes_of(outcomes.iter());
        // If a limit has truncated the response, the consumer is behind and must not wait for new records.
        let behind = bytes > 0 && outcomes.iter().flatten().any(|result| result.more);
        let settled = behind
            || is_late
            || (hold.is_none() && !has_quiet && outcomes.iter().all(Result::is_err))
            || outcomes.iter().any(|outcome| match outcome {
                Ok(result) => result.diverging_epoch.is_some(),
                Err(refused) if refused.is_early => hold.is_none(),
                Err(refused) => !refused.is_unknown(),
            });
        let unknown =
            outcomes.iter().flat_map(|outcome| outcome.as_ref().err()).any(PartitionFailure::is_unknown);
        Self { outcomes, bytes, settled, unknown, hold, claims: [cached, cold], partitions, sources, relayed }
    }

    /// Lets the partitions that this response omits come first in the connection's next fetch.
    pub(super) fn record_turns(&self, call: &Call) {
        let (mut rounds, now) = (call.peer.fetch_rounds().lock(), Instant::now());
        for source in Source::ALL {
            let positions = (0..self.sources.len()).filter(|position| self.sources[*position].0 == source);
            let turns = positions.filter_map(|position| {
                let turn = match &self.outcomes[position] {
                    _ if self.sources[position].1 => Turn::Late,
                    Ok(result) if result.bytes == 0 && result.more => Turn::Waiting,
                    _ => Turn::Served,
                };
                Some((self.partitions[position].as_ref()?.stream_id(), turn))
            });
            rounds[source as usize].record(turns, now);
        }
    }

    /// Waits for more than this pass has read.
    pub(super) fn into_poll(self, subscription: &Subscription, limits: Limits) -> LongPoll {
        let mut poll = subscription.long_poll(limits.min_bytes.saturating_sub(self.bytes));
        for (partition, outcome) in self.partitions.iter().zip(&self.outcomes) {
            if let (Some(partition), Ok(result)) = (partition, outcome) {
                let committed = limits.read_committed;
                let seen = if committed { result.last_stable_offset } else { result.high_watermark };
                poll.watch(partition, seen, committed);
            }
        }
        poll
    }
}

fn find(call: &Call, wanted: &RequestedPartition) -> Result<Arc<Partition>, PartitionFailure> {
    let partitions = &call.context.services.partitions;
    // Each pass authorizes again, because permissions may have been revoked since the session began.
    let found = match &wanted.topic {
        TopicKey::Name(name) => {
            call.allow(Operation::Read, Resource::Topic(name))?;
            partitions.get_by_name(name, wanted.index)
        }
        TopicKey::Id(id) => {
            call.allow_topic_id(TopicId(*id), Operation::Read)?;
            partitions.get(TopicId(*id), wanted.index)
        }
    };
    if let Ok(partition) = &found {
        call.require_audit(&partition.id().topic)?;
    }
    found.map_err(|error| {
        let leader = match &error {
            LookupError::NotLeader { leader: Some(leader), leader_epoch } => Some((*leader, leader_epoch.0)),
            _ => None,
        };
        let is_early = match &error {
            LookupError::Opening => true,
            LookupError::NotLeader { .. } => is_moving_here(call, wanted),
            _ => false,
        };
        PartitionFailure { leader, is_early, ..ApiError::from(error).into() }
    })
}

/// Whether a partition that this broker did not lead a moment ago is expected here.
fn is_moving_here(call: &Call, wanted: &RequestedPartition) -> bool {
    let image = call.image();
    wanted.topic.find(&image).map(|topic| topic.id).is_some_and(|topic| {
        let leader = image.partition(topic, wanted.index).and_then(|partition| partition.leader);
        leader == Some(call.context.config.node)
            || arrival::image_is_behind(
                &call.context,
                &image,
                (topic, wanted.index),
                wanted.current_leader_epoch,
            )
    })
}
