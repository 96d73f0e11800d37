//! The state of a streams group, and everything that happens to it apart from heartbeats.

use std::{collections::BTreeMap, sync::Arc};

use aquifer_image::Image;
use aquifer_types::LogIndex;

use super::{
    StreamsGroupDescription, StreamsMemberDescription, Task, TaskOffsets, TaskRole, Tasks,
    assignor::{self, Candidate},
    endpoints::{self, Endpoints},
    records::{self, StreamsModel},
    topology::{Layout, Topology},
};
use crate::{
    CommitRequest, DetailedError, FetchingMember, GroupError, GroupKind, GroupPhase, LeaveHeartbeat,
    epochs::{EpochGroup, EpochKind, Member, MemberId, STATIC_LEAVE_EPOCH, Step, StoredRecords, topics_hash},
};

/// The name of the assignment config that has the number of standby replicas.
pub(super) const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// A streams group.
#[derive(Debug)]
pub(crate) struct StreamsGroup {
    pub(super) core: EpochGroup<StreamsModel>,
    /// The topology of the first member. It does not change until the group is deleted.
    pub(super) topology: Option<Topology>,
    /// `None` until the first heartbeat after a load.
    pub(super) topics: Option<TopicsView>,
    pub(super) offsets: BTreeMap<MemberId, ReportedOffsets>,
    pub(super) endpoints: Endpoints,
    /// The end of the initial rebalance delay, on the monotonic clock.
    pub(super) delayed_until_ms: Option<i64>,
    /// The member that has requested a shutdown. The request holds until the group is empty.
    pub(super) shutdown_requested_by: Option<String>,
    pub(super) creation: TopicCreation,
}

/// The topics of the topology at one point of the cluster's metadata.
#[derive(Debug)]
pub(super) struct TopicsView {
    /// The last change to any topic of the cluster that has been examined.
    checked: LogIndex,
    pub(super) hash: i64,
    pub(super) layout: Layout,
}

#[derive(Debug, Default)]
pub(super) struct ReportedOffsets {
    pub(super) positions: TaskOffsets,
    pub(super) ends: TaskOffsets,
}

/// Lets only one heartbeat at a time create internal topics, and spaces out the attempts that fail.
#[derive(Debug, Default)]
pub(super) struct TopicCreation {
    /// The earliest time of the next attempt, on the monotonic clock.
    pub(super) retry_at_ms: Option<i64>,
    pub(super) failure: Option<String>,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        Self {
            core: EpochGroup::new(StreamsModel::default()),
            topology: None,
            topics: None,
            offsets: BTreeMap::new(),
            endpoints: Endpoints::default(),
            delayed_until_ms: None,
            shutdown_requested_by: None,
            creation: TopicCreation::default(),
        }
    }
}

impl StreamsGroup {
    pub(crate) fn load(stored: &StoredRecords, step: &Step<'_>) -> Self {
        let (mut core, topology) = records::load(stored);
        let session_ms = step.config.options.streams_group(step.image, step.group_id).session_timeout_ms;
        core.start_deadlines(step.now, |member| (session_ms.into(), member.rebalance_timeout_ms.into()));
        Self { endpoints: Endpoints::after_load(&core, stored, step.now), core, topology, ..Self::default() }
    }

    /// An attempt to create internal topics has ended.
    pub(crate) fn topics_created(&mut self, failure: Option<String>) {
        self.creation.retry_at_ms.take_if(|_| failure.is_none());
        self.creation.failure = failure;
    }

    pub(crate) fn describe(&self, image: &Image) -> StreamsGroupDescription {
        let topology = self.topology.as_ref().map(|topology| match self.is_ready() {
            true => topology.with_counts(&|topic| partition_count(image, topic)),
            false => topology.spec().clone(),
        });
        StreamsGroupDescription {
            state: self.phase(),
            group_epoch: self.core.epoch(),
            assignment_epoch: self.core.assignment_epoch(),
            assignor: assignor::NAME,
            topology,
            members: self.core.members().values().map(|member| self.describe_member(member)).collect(),
        }
    }

    fn describe_member(&self, member: &Member<StreamsModel>) -> StreamsMemberDescription {
        let (metadata, offsets) = (&member.metadata, self.offsets.get(&member.id));
        StreamsMemberDescription {
            member_id: member.id.to_string(),
            member_epoch: member.current.epoch,
            instance_id: metadata.instance_id.clone(),
            rack_id: metadata.rack_id.clone(),
            client_id: metadata.client_id.clone(),
            client_host: metadata.client_host.clone(),
            topology_epoch: metadata.topology_epoch,
            process_id: metadata.process_id.clone(),
            user_endpoint: endpoints::endpoint_of(metadata),
            client_tags: metadata
                .client_tags
                .iter()
                .map(|tag| (tag.key.clone(), tag.value.clone()))
                .collect(),
            task_offsets: offsets.map(|it| it.positions.clone()).unwrap_or_default(),
            task_end_offsets: offsets.map(|it| it.ends.clone()).unwrap_or_default(),
            assignment: member.current.assigned.keys().cloned().collect(),
            target_assignment: member.target.clone(),
        }
    }

    fn is_ready(&self) -> bool {
        self.topology.as_ref().is_some_and(|it| it.epoch() == self.core.model.validated_topology_epoch)
    }

    /// Updates [`topics`](Self::topics). This takes constant time unless a topic of the cluster has changed.
    pub(super) fn refresh_topics(&mut self, image: &Image) {
        let checked = image.changed().topics;
        let Some(topology) = &self.topology else { return };
        if self.topics.as_ref().is_some_and(|view| view.checked == checked) {
            return;
        }
        let hash = topics_hash(image, topology.required_topics());
        if let Some(view) = self.topics.as_mut().filter(|view| view.hash == hash) {
            view.checked = checked;
            return;
        }
        let layout = topology.layout(&|topic| partition_count(image, topic));
        if self.topics.replace(TopicsView { checked, hash, layout }).is_some()
            && endpoints::has_endpoints(&self.core)
        {
            self.endpoints.invalidate();
        }
    }

    /// Computes the target assignment for the group epoch. While topics are missing, no member has any task.
    pub(super) fn assign(&mut self, step: &mut Step<'_>) {
        let Some(view) = &self.topics else { return };
        let members = self.core.members();
        let targets = match &view.layout {
            Layout::Ready(subtopologies) => {
                let candidates = members.values().map(|member| Candidate {
                    process_id: &member.metadata.process_id,
                    assigned: member.current.assigned.keys().collect(),
                    target: member.target.iter().collect(),
                    offsets: self.offsets.get(&member.id).map_or(&[], |it| it.positions.as_slice()),
                });
                let replicas = self.core.model.assignment_configs.iter().find(|it| it.0 == STANDBY_REPLICAS);
                let replicas = replicas.and_then(|(_, value)| value.parse().ok()).unwrap_or(0);
                assignor::assign(subtopologies, &candidates.collect::<Vec<_>>(), replicas)
            }
            Layout::NotReady { .. } => vec![Tasks::new(); members.len()],
        };
        self.core.set_targets(targets, step);
    }

    pub(super) fn request_shutdown(&mut self, member_id: &str, step: &Step<'_>) {
        if self.shutdown_requested_by.is_none() && !self.core.members().is_empty() {
            tracing::info!(
                group = step.group_id,
                member_id,
                "a member requested the shutdown of its application"
            );
            self.shutdown_requested_by = Some(member_id.to_owned());
        }
    }

    fn remove(&mut self, member_ids: &[MemberId], step: &mut Step<'_>) {
        for member_id in member_ids {
            self.offsets.remove(member_id);
            if self.core.members().get(member_id).is_some_and(|it| it.metadata.user_endpoint.is_some()) {
                self.endpoints.invalidate();
            }
        }
        self.core.remove_members(member_ids, step);
        if self.core.members().is_empty() {
            self.shutdown_requested_by = None;
        }
    }
}

impl EpochKind for StreamsGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Streams
    }

    fn phase(&self) -> GroupPhase {
        if self.is_ready() || self.core.members().is_empty() {
            self.core.phase()
        } else {
            GroupPhase::NotReady
        }
    }

    fn member_count(&self) -> usize {
        self.core.members().len()
    }

    fn next_ms(&self) -> Option<i64> {
        self.core.next_ms().into_iter().chain(self.delayed_until_ms).min()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        let expired = self.core.take_expired(step);
        if !expired.is_empty() {
            self.remove(&expired, step);
        }
        let delay_ended = self.delayed_until_ms.take_if(|until_ms| *until_ms <= step.now.timer_ms).is_some();
        if delay_ended && self.core.is_assignment_due(0, step.now) {
            self.assign(step);
        }
    }

    fn skip_lost_epochs(&mut self, step: &mut Step<'_>) {
        self.core.skip_lost_epochs(step);
    }

    fn leave(&mut self, request: &LeaveHeartbeat, step: &mut Step<'_>) -> Result<(), DetailedError> {
        // A member that has been removed can still stop the application, as in Kafka.
        if request.shutdown_application {
            self.request_shutdown(&request.member_id, step);
        }
        let member_id =
            Arc::clone(&self.core.identify(&request.member_id, request.instance_id.as_deref())?.id);
        if request.epoch == STATIC_LEAVE_EPOCH {
            self.core.suspend(&member_id, step);
        } else {
            self.remove(&[member_id], step);
        }
        Ok(())
    }

    fn is_subscribed_to(&self, topic: &str) -> bool {
        !self.core.members().is_empty()
            && self.topology.as_ref().is_some_and(|it| it.reader_of(topic).is_some())
    }

    fn check_commit(&self, request: &CommitRequest) -> Result<(), GroupError> {
        let (epoch, is_transactional) = (request.generation_id, request.transaction.is_some());
        let is_anonymous = epoch == -1 && request.member_id.is_empty() && request.instance_id.is_none();
        if (epoch < 0 && self.core.members().is_empty()) || (is_transactional && is_anonymous) {
            return Ok(());
        }
        let member = self.core.identify(&request.member_id, None)?;
        if !is_transactional && !request.understands_group_id_not_found {
            return Err(GroupError::UnsupportedVersion);
        }
        if epoch == member.current.epoch {
            return Ok(());
        }
        let tasks = request.offsets.iter().map(|(partition, _)| {
            let subtopology = self.topology.as_ref()?.reader_of(&partition.topic)?;
            Some(Task::new(TaskRole::Active, subtopology, partition.partition))
        });
        match tasks.collect::<Option<Vec<_>>>() {
            Some(tasks) if member.current.may_commit(epoch, tasks.iter().cloned()) => Ok(()),
            _ => Err(GroupError::StaleMemberEpoch),
        }
    }

    fn check_fetch(&self, member: &FetchingMember) -> Result<(), GroupError> {
        let epoch = self.core.identify(&member.member_id, None)?.current.epoch;
        if member.epoch == epoch { Ok(()) } else { Err(GroupError::StaleMemberEpoch) }
    }
}

fn partition_count(image: &Image, topic: &str) -> Option<i32> {
    image.topic_by_name(topic).map(|topic| topic.partition_count)
}
