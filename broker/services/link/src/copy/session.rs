//! A lane's fetch session (KIP-227), with which a fetch costs nothing for the partitions that are idle.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use aquifer_types::TopicId;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse};
use tokio::time::Instant;

use super::{LARGE_FETCH_BYTES, WAIT};
use crate::broker::Broker;
use crate::tracked::{Priority, Tracked};
use crate::view::topic_name;
use crate::{Key, LinkError, other};

/// This version reports a diverging epoch, and the next one names topics by id.
const EPOCH_VERSION: i16 = 12;
/// A partition that has not been current for this time is copying history.
const HISTORY_MS: i64 = 60_000;
/// A busy lane visits its idle partitions only this often.
const NOTE_INTERVAL_MS: u64 = 250;

#[derive(Default)]
pub(super) struct Session {
    /// The source's id of the session, or 0 if the next fetch lists all partitions.
    id: i32,
    epoch: i32,
    members: BTreeMap<Key, Member>,
    /// The members whose position may differ from the one that the source knows.
    changed: BTreeSet<Key>,
    /// The local ids of topics by their ids on the source, and by their names.
    by_id: BTreeMap<TopicId, TopicId>,
    by_name: BTreeMap<String, TopicId>,
    /// Rotates the partitions of full fetches, because the first ones fill the response.
    turn: usize,
    /// When [`Session::review_members`] last visited the members.
    noted_ms: i64,
}

struct Member {
    tracked: Arc<Tracked>,
    source_id: TopicId,
    /// The offset that the source has in the session.
    sent: Option<i64>,
}

/// The response for one partition.
pub(super) struct Fetched {
    pub(super) tracked: Arc<Tracked>,
    pub(super) offset: i64,
    pub(super) data: PartitionData,
}

impl Session {
    /// Replaces the partitions. If one of them leaves or has a failure, the session begins again.
    pub(super) fn assign(&mut self, partitions: &[Arc<Tracked>]) {
        let mut former = std::mem::take(&mut self.members);
        (self.by_id, self.by_name) = Default::default();
        for tracked in partitions {
            let (key, source_id) = (tracked.key, tracked.state.lock().link.source_id);
            let sent =
                former.remove(&key).filter(|it| Arc::ptr_eq(&it.tracked, tracked)).and_then(|it| it.sent);
            if sent.is_none() {
                self.changed.insert(key);
            }
            self.members.insert(key, Member { tracked: tracked.clone(), source_id, sent });
            self.by_id.insert(source_id, key.0);
            self.by_name.insert(tracked.place.topic.clone(), key.0);
        }
        if !former.is_empty() || partitions.iter().any(|it| it.state.lock().failure.is_some()) {
            self.reset();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Makes the next fetch a full one, which also closes the session on the source.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
        self.changed = self.members.keys().copied().collect();
        self.members.values_mut().for_each(|member| member.sent = None);
    }

    /// Records that a whole fetch has failed, in the partitions that still have the lane's priority.
    pub(super) fn fail(&mut self, reason: &LinkError, priority: Priority) {
        self.reset();
        for member in self.members.values() {
            let mut state = member.tracked.state.lock();
            if state.priority == priority {
                state.failure = Some(reason.clone());
            }
        }
    }

    /// Records how complete the copies are after a fetch that began at `asked_ms`. A response omits the partitions whose ends are the same.
    ///
    /// Only a response clears a failure. If an idle partition has one, the session therefore begins again. Such a failure comes from the
    /// partition's former lane, whose fetch can hang until long after the source has chosen another leader.
    pub(super) fn review_members(&mut self, asked_ms: i64) {
        if asked_ms.abs_diff(self.noted_ms) < NOTE_INTERVAL_MS {
            return;
        }
        self.noted_ms = asked_ms;
        let mut has_idle_failure = false;
        for (key, Member { tracked, .. }) in &self.members {
            let mut state = tracked.state.lock();
            has_idle_failure |= state.failure.is_some() && !self.changed.contains(key);
            if let Some(end) = state.source_end.filter(|_| state.failure.is_none() && !state.is_stopped) {
                state.complete.note(tracked.partition.log_end_offset(), end, asked_ms);
            }
        }
        if has_idle_failure {
            self.reset();
        }
    }

    /// The next request, and the versions that it may have. `None` if no partition may be fetched now.
    pub(super) fn request(
        &mut self,
        broker: &Broker,
        max_bytes: usize,
    ) -> Option<(FetchRequest, RangeInclusive<i16>)> {
        let mut request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(WAIT.as_millis() as i32)
            .with_min_bytes(1)
            .with_max_bytes(max_bytes as i32)
            .with_session_id(self.id)
            .with_session_epoch(self.epoch);
        let mut keys: Vec<_> = std::mem::take(&mut self.changed).into_iter().collect();
        if self.epoch == 0 && !keys.is_empty() {
            self.turn += 1;
            let first = self.turn % keys.len();
            keys.rotate_left(first);
        }
        for key in keys {
            let Some(member) = self.members.get_mut(&key) else { continue };
            match position(broker, &member.tracked) {
                Some(partition) => {
                    member.sent = Some(partition.fetch_offset);
                    member.add_to(&mut request, partition);
                }
                None => {
                    self.changed.insert(key);
                    if member.sent.take().is_some() {
                        member.remove_from(&mut request);
                    }
                }
            }
        }
        if self.changed.len() >= self.members.len() {
            self.reset();
            return None;
        }
        let has_ids = !self.by_id.contains_key(&TopicId::ZERO);
        Some((request, EPOCH_VERSION..=EPOCH_VERSION + i16::from(has_ids)))
    }

    /// Takes the partitions of a response without an error. The next request states their positions again.
    pub(super) fn accept(&mut self, response: FetchResponse) -> Vec<Fetched> {
        let mut fetched = Vec::new();
        for topic in response.responses {
            let local =
                self.by_name.get(topic.topic.as_str()).or_else(|| self.by_id.get(&TopicId(topic.topic_id)));
            for data in topic.partitions {
                let member = local.and_then(|id| self.members.get(&(*id, data.partition_index)));
                if let Some(Member { tracked, sent: Some(offset), .. }) = member {
                    self.changed.insert(tracked.key);
                    fetched.push(Fetched { tracked: tracked.clone(), offset: *offset, data });
                }
            }
        }
        self.id = response.session_id;
        match self.id {
            0 => self.reset(),
            _ => self.epoch = self.epoch.checked_add(1).unwrap_or(1),
        }
        fetched
    }
}

impl Member {
    fn add_to(&self, request: &mut FetchRequest, partition: FetchPartition) {
        let name = &self.tracked.place.topic;
        match request.topics.last_mut().filter(|last| last.topic.as_str() == name) {
            Some(topic) => topic.partitions.push(partition),
            None => {
                let topic =
                    FetchTopic::default().with_topic(topic_name(name)).with_topic_id(self.source_id.0);
                request.topics.push(topic.with_partitions(vec![partition]));
            }
        }
    }

    fn remove_from(&self, request: &mut FetchRequest) {
        let topic = ForgottenTopic::default().with_topic(topic_name(&self.tracked.place.topic));
        let topic = topic.with_topic_id(self.source_id.0).with_partitions(vec![self.tracked.key.1]);
        request.forgotten_topics_data.push(topic);
    }
}

/// Where a partition continues, unless it must wait.
fn position(broker: &Broker, tracked: &Tracked) -> Option<FetchPartition> {
    let mut state = tracked.state.lock();
    if state.is_stopped || state.not_before > Instant::now() {
        return None;
    }
    let end = tracked.partition.log_end_offset();
    let is_history = state.source_end.is_some_and(|source| source > end)
        && state.current_ms.is_none_or(|at_ms| broker.now_ms() - at_ms > HISTORY_MS);
    if is_history && broker.parts.streams.outage().is_some() {
        // The spool is left to the records that producers write now.
        state.failure = Some(other("the copy of old records waits for the object store"));
        return None;
    }
    let partition = FetchPartition::default()
        .with_partition(tracked.key.1)
        .with_fetch_offset(if end == 0 { state.source_start } else { end.max(state.skipped_to) })
        .with_last_fetched_epoch(state.last_epoch.unwrap_or(-1))
        .with_partition_max_bytes(LARGE_FETCH_BYTES as i32);
    Some(partition)
}
