//! The pure state of one partition of `__share_group_state`.
//!
//! A request is decided against the state, and changes the state only after the log has accepted its record. The writes of one turn
//! share a batch and do not see each other, which is safe because they commute. Snapshots are written by initializations and
//! checkpoints only.

#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, convert::Infallible, ops::Bound, sync::Arc};

use aquifer_coordinator::{
    Effect, Effects, Event, LogRecord, Now, Refusal, Replayed, ReplyId, SchemaError, Shard, Slice,
};
use aquifer_image::Image;

use crate::operation::{Operation, Outcome, Request, Response};
use crate::state::{Change, NOT_READ, State, Update};
use crate::{MAX_BATCHES, ShareKey, ShareStateError, StateWrite};

#[derive(Debug, Default)]
pub(crate) struct ShareStateShard {
    states: BTreeMap<ShareKey, State>,
    topics: Arc<Image>,
}

/// A request whose record is being appended.
#[derive(Debug, PartialEq)]
pub(crate) struct Pending {
    key: ShareKey,
    change: Change,
    reply: ReplyId,
    outcome: Outcome,
}

/// The record to write, if there is any, and the response.
type Decision = Result<(Option<Change>, Outcome), ShareStateError>;

impl ShareStateShard {
    fn decide(&self, key: &ShareKey, operation: Operation, now: Now) -> Decision {
        let state = self.states.get(key);
        // A read or a write needs a state, which only a partition that exists has.
        let needs_state =
            matches!(operation, Operation::Read { .. } | Operation::Write(_) | Operation::WriteExternal(_));
        let is_known = match key.is_retained_in(&self.topics) {
            true => matches!(operation, Operation::Delete),
            false => needs_state || key.exists_in(&self.topics),
        };
        if !is_known {
            return Err(ShareStateError::UnknownPartition);
        }
        let initialized = state.ok_or(ShareStateError::Uninitialized);
        let change = match operation {
            Operation::Create { state_epoch, start_offset } => state
                .is_none()
                .then(|| Change::Snapshot(State::new(0, state_epoch, start_offset, now.wall_ms))),
            Operation::Initialize { state_epoch, start_offset } => match state {
                Some(state) if state.state_epoch > state_epoch => {
                    return Err(ShareStateError::FencedStateEpoch);
                }
                // A repeated call must not discard the acknowledgements since the first call.
                Some(state) if state.state_epoch == state_epoch => None,
                _ => {
                    let snapshot_epoch = state.map_or(0, |state| state.snapshot_epoch.saturating_add(1));
                    Some(Change::Snapshot(State::new(snapshot_epoch, state_epoch, start_offset, now.wall_ms)))
                }
            },
            Operation::Read { leader_epoch } => return read(initialized?, leader_epoch),
            Operation::Write(write) => {
                let state = initialized?;
                // The epochs start again if a group is deleted and created again. A leader that still has the old group's state is
                // recognized by not having read the new state.
                if state.leader_epoch == NOT_READ || state.state_epoch < write.state_epoch {
                    return Err(ShareStateError::FencedStateEpoch);
                }
                Some(update(state, write)?)
            }
            Operation::WriteExternal(write) => Some(update(initialized?, write)?),
            Operation::Summary => return Ok((None, Outcome::Summary(state.map(State::summary)))),
            Operation::Delete => state.map(|_| Change::Tombstone),
        };
        Ok((change, Outcome::Done))
    }

    fn change(&mut self, key: ShareKey, change: Change) {
        match change {
            Change::Snapshot(state) => drop(self.states.insert(key, state)),
            Change::Tombstone => drop(self.states.remove(&key)),
            // After a checkpoint, the log can begin with updates. The snapshot that follows them contains them.
            Change::Update(update) => {
                if let Some(state) = self.states.get_mut(&key) {
                    state.apply(&update);
                }
            }
        }
    }

    /// Deletes the state of topics that neither exist nor can be undeleted. If the log rejects the tombstones, the next load repeats
    /// the deletion.
    fn follow(&mut self, topics: &Arc<Image>) -> Effects<Self> {
        self.topics = Arc::clone(topics);
        let mut records = Vec::new();
        self.states.retain(|key, _| {
            let exists = topics.topic_with_any_id(key.topic_id).is_some();
            if !exists {
                records.push(Change::Tombstone.record(key));
            }
            exists
        });
        if records.is_empty() { Vec::new() } else { vec![Effect::Write { records, after: None }] }
    }
}

fn read(state: &State, leader_epoch: i32) -> Decision {
    if state.leader_epoch > leader_epoch {
        return Err(ShareStateError::FencedLeaderEpoch);
    }
    let fence = Update {
        snapshot_epoch: state.snapshot_epoch,
        leader_epoch,
        start_offset: state.start_offset,
        delivery_complete_count: state.delivery_complete_count,
        batches: Vec::new(),
    };
    Ok(((state.leader_epoch < leader_epoch).then_some(Change::Update(fence)), Outcome::State(state.view())))
}

fn update(state: &State, write: StateWrite) -> Result<Change, ShareStateError> {
    if state.leader_epoch > write.leader_epoch {
        return Err(ShareStateError::FencedLeaderEpoch);
    }
    if state.state_epoch > write.state_epoch {
        return Err(ShareStateError::FencedStateEpoch);
    }
    let (start_offset, delivery_complete_count) =
        state.progress().max((write.start_offset, write.delivery_complete_count));
    let mut batches = write.batches;
    batches.retain(|batch| batch.last_offset >= start_offset);
    // A batch adds at most two boundaries, so only a nearly full state needs the exact count.
    if state.batches.as_slice().len() + 2 * batches.len() > MAX_BATCHES {
        let mut merged = state.batches.clone();
        merged.merge(start_offset, &batches);
        if merged.as_slice().len() > MAX_BATCHES.max(state.batches.as_slice().len()) {
            return Err(ShareStateError::TooLarge);
        }
    }
    let (snapshot_epoch, leader_epoch) = (state.snapshot_epoch, state.leader_epoch);
    Ok(Change::Update(Update {
        snapshot_epoch,
        leader_epoch,
        start_offset,
        delivery_complete_count,
        batches,
    }))
}

impl Shard for ShareStateShard {
    type Request = Request;
    type Response = Response;
    type Query = Infallible;
    type View = Infallible;
    type After = Option<Pending>;

    fn replay(&mut self, record: &LogRecord, _: Now) -> Result<Replayed, SchemaError> {
        let Some((key, change)) = Change::decode(record)? else { return Ok(Replayed::Unknown) };
        self.change(key, change);
        Ok(Replayed::Known)
    }

    fn loaded(&mut self, topics: &Arc<Image>, _: Now) -> Effects<Self> {
        self.follow(topics)
    }

    fn topics_changed(&mut self, _: &Arc<Image>, topics: &Arc<Image>, _: Now) -> Effects<Self> {
        self.follow(topics)
    }

    fn apply(&mut self, event: Event<Request>, now: Now) -> Effects<Self> {
        let Event { request: Request { key, operation }, reply, .. } = event;
        vec![match self.decide(&key, operation, now) {
            Ok((Some(change), outcome)) => Effect::Write {
                records: vec![change.record(&key)],
                after: Some(Pending { key, change, reply, outcome }),
            },
            Ok((None, outcome)) => Effect::Reply { to: reply, response: Ok(outcome) },
            Err(error) => Effect::Reply { to: reply, response: Err(error) },
        }]
    }

    fn run_query(&self, query: Infallible, _: Now) -> Infallible {
        query
    }

    /// Only small writes share a batch, which bounds how far one turn can exceed [`MAX_BATCHES`].
    fn shares_batch(request: &Request) -> bool {
        matches!(request.operation, Operation::Write(_) | Operation::Summary) && request.is_small()
    }

    fn written(&mut self, after: Option<Pending>, taken: Result<i64, Refusal>, _: Now) -> Effects<Self> {
        let Some(Pending { key, change, reply, outcome }) = after else { return Vec::new() };
        if taken.is_ok() {
            self.change(key, change);
        }
        vec![Effect::Reply { to: reply, response: taken.map(|_| outcome).map_err(ShareStateError::from) }]
    }

    fn next_ms(&self) -> Option<i64> {
        None
    }

    fn tick(&mut self, _: Now) -> Effects<Self> {
        Vec::new()
    }

    fn live_bytes(&self) -> usize {
        self.states.iter().map(|(key, state)| state.record_bytes(key)).sum()
    }

    fn slice(&self, after: Option<&str>, max_bytes: usize) -> Slice {
        let after = after.map(|key| key.parse::<ShareKey>().expect("the previous slice returned this key"));
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut records, mut bytes, mut last) = (Vec::new(), 0, None);
        for (key, state) in self.states.range((from, Bound::Unbounded)) {
            let record = state.record(key);
            bytes += record.size();
            records.push(record);
            last = Some(key);
            if bytes >= max_bytes {
                break;
            }
        }
        Slice { records, last: last.map(ShareKey::to_string) }
    }
}
