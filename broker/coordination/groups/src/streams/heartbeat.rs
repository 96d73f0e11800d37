//! The heartbeat of a member that joins or stays. All checks come before the first record is written.

use std::sync::Arc;

use aquifer_group_configs::StreamsSettings;

use super::{
    StatusCode, StreamsHeartbeat, StreamsHeartbeatRequest, StreamsStatus, Task, Tasks,
    group::{STANDBY_REPLICAS, StreamsGroup},
    reconcile::next_assignment,
    records::{Endpoint, KeyValue, MemberMetadata, NOT_VALIDATED, StreamsModel, topology_record},
    topology::{Layout, Topology},
};
use crate::{
    DetailedError, GroupError,
    epochs::{Deadline, MemberId, MemberState, STATIC_LEAVE_EPOCH, Step},
};

/// The name of the assignment config that has the keys of the expected client tags.
const RACK_AWARE_TAGS: &str = "rack.aware.assignment.tags";

impl StreamsGroup {
    /// Handles a heartbeat whose epoch is not negative, and that has passed the checks in [`Groups`](crate::Groups).
    pub(crate) fn heartbeat(
        &mut self,
        mut request: StreamsHeartbeatRequest,
        step: &mut Step<'_>,
    ) -> Result<StreamsHeartbeat, DetailedError> {
        let settings = step.config.options.streams_group(step.image, step.group_id);
        let previous = self.admit(&request, settings.max_size)?;
        let before = previous.as_ref().map(|id| &self.core.members()[id].metadata);
        let metadata = updated_metadata(before, &request);
        let affects_assignment = before.is_none_or(|before| affects_assignment(before, &metadata));
        let endpoint_changed =
            before.and_then(|it| it.user_endpoint.as_ref()) != metadata.user_endpoint.as_ref();
        let is_new_group = self.topology.is_none();
        self.adopt_topology(request.topology.take().map(Topology::new), step)?;
        self.refresh_topics(step.image);
        self.check_owned(&request)?;

        let member_id = request.member_id.as_str();
        if self.core.members().is_empty() && settings.initial_rebalance_delay_ms > 0 {
            self.delayed_until_ms
                .get_or_insert(step.now.timer_ms + i64::from(settings.initial_rebalance_delay_ms));
        }
        self.update_epoch(affects_assignment, &settings, step);
        if let Some(old_id) = previous.filter(|id| &**id != member_id) {
            self.offsets.remove(&old_id);
            self.core.replace_member(&old_id, member_id, step);
        }
        self.core.set_metadata(member_id, metadata, step);
        self.core.set_deadline(Deadline::Session, member_id, settings.session_timeout_ms.into(), step.now);
        if request.task_offsets.is_some() || request.task_end_offsets.is_some() {
            let known = self.offsets.entry(member_id.into()).or_default();
            known.positions = request.task_offsets.take().unwrap_or(std::mem::take(&mut known.positions));
            known.ends = request.task_end_offsets.take().unwrap_or(std::mem::take(&mut known.ends));
        }
        if request.shutdown_application {
            self.request_shutdown(member_id, step);
        }
        let delay = self.assign_if_due(&settings, step);
        let tasks_changed = self.reconcile(member_id, request.owned.as_ref(), step);
        let has_endpoint = self.core.members()[member_id].metadata.user_endpoint.is_some();
        let endpoints_changed = endpoint_changed || (tasks_changed && has_endpoint);
        // The first endpoint information of a group has epoch 0, as in Kafka.
        if endpoints_changed && !is_new_group {
            self.endpoints.invalidate();
        }
        let mut response = self.respond(&request, tasks_changed, delay, &settings, step);
        if let Some(view) = &self.topics
            && (endpoints_changed || request.endpoint_epoch != response.endpoint_epoch)
        {
            response.endpoints = Some(self.endpoints.get(&self.core, &view.layout));
        }
        Ok(response)
    }

    /// Returns the id under which the group knows the sender. It differs from the request's if a static member returns.
    fn admit(
        &self,
        request: &StreamsHeartbeatRequest,
        max_size: usize,
    ) -> Result<Option<MemberId>, DetailedError> {
        let (member_id, instance_id) = (request.member_id.as_str(), request.instance_id.as_deref());
        if request.member_epoch != 0 {
            let member = self.core.identify(member_id, instance_id)?;
            member.current.check_epoch(request.member_epoch, request.owned.as_ref())?;
            return Ok(Some(Arc::clone(&member.id)));
        }
        self.core.check_capacity(member_id, instance_id, max_size)?;
        match instance_id.and_then(|id| self.core.static_member(id)) {
            // The same member joins again if it was fenced, or if the response to its join was lost.
            Some(member) if member.current.epoch == STATIC_LEAVE_EPOCH || &*member.id == member_id => {
                Ok(Some(Arc::clone(&member.id)))
            }
            Some(member) => Err(GroupError::UnreleasedInstanceId
                .with(format!("Member {} uses the same instance id and has not left the group.", member.id))),
            None => Ok(self.core.members().get(member_id).map(|member| Arc::clone(&member.id))),
        }
    }

    /// Stores the topology of the first member, and compares the topologies of later members with it.
    fn adopt_topology(&mut self, sent: Option<Topology>, step: &mut Step<'_>) -> Result<(), DetailedError> {
        match (&self.topology, sent) {
            (None, None) => Err(GroupError::FencedMemberEpoch.with("The group has no topology. The member must rejoin.")),
            (None, Some(sent)) => {
                step.write(topology_record(step.group_id, &sent));
                self.topology = Some(sent);
                Ok(())
            }
            (Some(known), Some(sent)) if sent.epoch() >= known.epoch() && sent != *known => {
                Err(GroupError::InvalidRequest.with(
                    "The member's topology differs from the group's, and a streams group cannot change its topology. \
                     Use a new application.id, or stop the application and delete the group.",
                ))
            }
            (Some(_), _) => Ok(()),
        }
    }

    /// A member may report only tasks that exist, or that existed when it received them.
    fn check_owned(&self, request: &StreamsHeartbeatRequest) -> Result<(), DetailedError> {
        let Some(Layout::Ready(subtopologies)) = self.topics.as_ref().map(|view| &view.layout) else {
            return Ok(());
        };
        let member = self.core.members().get(request.member_id.as_str());
        let is_valid = |task: &Task| {
            subtopologies
                .get(&task.id.subtopology)
                .is_some_and(|it| (0..it.count).contains(&task.id.partition))
                || member.is_some_and(|member| member.current.holds(task))
        };
        match request.owned.iter().flatten().find(|task| !is_valid(task)) {
            Some(Task { id, .. }) => Err(GroupError::InvalidRequest
                .with(format!("The topology has no task {}_{}.", id.subtopology, id.partition))),
            None => Ok(()),
        }
    }

    /// Raises the group epoch if the member, the topics or the configs call for a new assignment.
    fn update_epoch(&mut self, member_changed: bool, settings: &StreamsSettings, step: &mut Step<'_>) {
        let (Some(topology), Some(view)) = (&self.topology, &self.topics) else { return };
        let mut assignment_configs =
            vec![(STANDBY_REPLICAS.to_owned(), settings.num_standby_replicas.to_string())];
        if !settings.rack_aware_assignment_tags.is_empty() {
            assignment_configs
                .push((RACK_AWARE_TAGS.to_owned(), settings.rack_aware_assignment_tags.join(",")));
        }
        let is_ready = matches!(view.layout, Layout::Ready(_));
        let validated_topology_epoch = if is_ready { topology.epoch() } else { NOT_VALIDATED };
        let model = StreamsModel { validated_topology_epoch, assignment_configs };
        if member_changed || view.hash != self.core.metadata_hash() || model != self.core.model {
            self.core.model = model;
            self.core.raise_epoch(view.hash, step);
        }
    }

    /// Returns the reason if a new assignment is postponed.
    fn assign_if_due(&mut self, settings: &StreamsSettings, step: &mut Step<'_>) -> Option<&'static str> {
        self.delayed_until_ms.take_if(|until_ms| *until_ms <= step.now.timer_ms);
        if self.delayed_until_ms.is_some() {
            return Some("The coordinator waits for more members (streams.initial.rebalance.delay.ms).");
        }
        if self.core.is_assignment_due(settings.assignment_interval_ms.into(), step.now) {
            self.assign(step);
        }
        let is_outdated = self.core.epoch() > self.core.assignment_epoch();
        is_outdated.then_some("The previous assignment is too recent (streams.assignment.interval.ms).")
    }

    /// Returns whether the member's tasks have changed.
    fn reconcile(&mut self, member_id: &str, owned: Option<&Tasks>, step: &mut Step<'_>) -> bool {
        let member = &self.core.members()[member_id];
        let Some(next) = next_assignment(&self.core, member, owned) else { return false };
        let (must_revoke, timeout_ms) =
            (next.state == MemberState::Unrevoked, member.metadata.rebalance_timeout_ms);
        let changed = self.core.set_current(member_id, next, step);
        if must_revoke {
            self.core.set_deadline(Deadline::Revocation, member_id, timeout_ms.into(), step.now);
        }
        changed
    }

    fn respond(
        &mut self,
        request: &StreamsHeartbeatRequest,
        tasks_changed: bool,
        delay: Option<&str>,
        settings: &StreamsSettings,
        step: &Step<'_>,
    ) -> StreamsHeartbeat {
        let member = &self.core.members()[request.member_id.as_str()];
        let layout = &self.topics.as_ref().expect("a heartbeat has examined the topics").layout;
        let assigned = || member.current.assigned.keys();
        // After a failed heartbeat a client reports its tasks again. The lost response may have had a new assignment.
        let is_behind = request.owned.as_ref().is_some_and(|owned| !assigned().eq(owned));
        let needs_tasks = request.member_epoch == 0 || tasks_changed || is_behind;
        let mut response = StreamsHeartbeat {
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            task_offset_interval_ms: settings.task_offset_interval_ms,
            acceptable_recovery_lag: Some(settings.acceptable_recovery_lag),
            assignment: needs_tasks.then(|| assigned().cloned().collect()),
            endpoint_epoch: self.endpoints.epoch(),
            ..StreamsHeartbeat::default()
        };
        let mut report = |code, detail| response.statuses.push(StreamsStatus { code, detail });
        let (own_epoch, group_epoch) =
            (member.metadata.topology_epoch, self.topology.as_ref().map_or(0, Topology::epoch));
        if own_epoch < group_epoch {
            let detail =
                format!("The member has topology epoch {own_epoch}, but the group has {group_epoch}.");
            report(StatusCode::StaleTopology, detail);
        }
        if let Some(reason) = delay {
            report(StatusCode::AssignmentDelayed, reason.to_owned());
        }
        if let Layout::NotReady { status, missing } = layout {
            let creation = &mut self.creation;
            if !missing.is_empty() && creation.retry_at_ms.is_none_or(|at_ms| at_ms <= step.now.timer_ms) {
                creation.retry_at_ms =
                    Some(step.now.timer_ms + 2 * i64::from(settings.heartbeat_interval_ms));
                creation.failure = None;
                response.create_topics.clone_from(missing);
            }
            match creation.failure.as_ref().filter(|_| !missing.is_empty()) {
                Some(failure) => report(status.code, format!("{} {failure}", status.detail)),
                None => report(status.code, status.detail.clone()),
            }
        }
        if let Some(requester) = &self.shutdown_requested_by {
            let detail =
                format!("Member {requester} has failed and requested the shutdown of the application.");
            report(StatusCode::ShutdownApplication, detail);
        }
        let has_tag = |key: &str| member.metadata.client_tags.iter().any(|tag| tag.key == key);
        let expected = settings.rack_aware_assignment_tags.iter().map(String::as_str);
        let missing: Vec<_> = expected.filter(|key| !has_tag(key)).collect();
        if !missing.is_empty() {
            let detail = format!(
                "The member lacks these client tags: {}. Set them with client.tag.KEY.",
                missing.join(", ")
            );
            report(StatusCode::MissingClientTags, detail);
        }
        response
    }
}

fn updated_metadata(before: Option<&MemberMetadata>, request: &StreamsHeartbeatRequest) -> MemberMetadata {
    let new = || MemberMetadata { instance_id: None, rack_id: None, ..MemberMetadata::default() };
    let before = before.cloned().unwrap_or_else(new);
    let endpoint = request.user_endpoint.as_ref().map(|it| Endpoint { host: it.host.clone(), port: it.port });
    let tags = request
        .client_tags
        .as_ref()
        .map(|tags| tags.iter().cloned().map(|(key, value)| KeyValue { key, value }));
    MemberMetadata {
        instance_id: request.instance_id.clone().or(before.instance_id),
        rack_id: request.rack_id.clone().or(before.rack_id),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
        topology_epoch: request.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
        process_id: request.process_id.clone().unwrap_or(before.process_id),
        // A member that joins without an endpoint has none, even if its predecessor had one.
        user_endpoint: endpoint.or(before.user_endpoint.filter(|_| request.member_epoch != 0)),
        client_tags: tags.map_or(before.client_tags, Iterator::collect),
    }
}

/// A static member that returns with another address or client id causes no rebalance.
fn affects_assignment(before: &MemberMetadata, after: &MemberMetadata) -> bool {
    if after.instance_id.is_none() {
        return before != after;
    }
    (before.topology_epoch, &before.rack_id, &before.client_tags, &before.process_id)
        != (after.topology_epoch, &after.rack_id, &after.client_tags, &after.process_id)
}
