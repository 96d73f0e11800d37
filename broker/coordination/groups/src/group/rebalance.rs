//! Rebalances: waiting for members, choosing the leader and the protocol, and handling timeouts.

use bytes::Bytes;
use tracing::info;

use super::{GroupState, JoinWait, StepContext, Timer, refused};
use crate::{
    GroupError, GroupPhase,
    event::{After, Effect, Response},
};

/// The minimum interval between checks of a group that no member rejoins, however short the rebalance
/// timeouts are.
const LEAST_WAIT_MS: i64 = 1_000;

/// Pause before a record that the log refused is written again.
const WRITE_AGAIN_AFTER_MS: i64 = 1_000;

/// The minimum interval between records of the remaining members. Members often leave together, and each
/// record lists all that remain.
const WRITE_LEFT_EVERY_MS: i64 = 100;

impl GroupState {
    /// Fires all timers that are due at `cx.now`.
    pub(crate) fn tick(&mut self, cx: &mut StepContext<'_>) {
        while let Some(timer) = self.timers.pop_due(cx.now.timer_ms) {
            match timer {
                Timer::Session(member_id) => self.session_expired(&member_id, cx),
                Timer::Join => self.on_join_timeout(cx),
                Timer::Sync => self.on_sync_timeout(cx),
                Timer::Record => self.write_left_again(cx),
            }
        }
    }

    pub(super) fn rebalance_or_complete(&mut self, cx: &mut StepContext<'_>, reason: &str) {
        match self.phase {
            GroupPhase::Empty | GroupPhase::CompletingRebalance | GroupPhase::Stable => {
                self.prepare_rebalance(cx, reason);
            }
            GroupPhase::PreparingRebalance => self.maybe_complete_join(cx),
            _ => {}
        }
    }

    pub(super) fn prepare_rebalance(&mut self, cx: &mut StepContext<'_>, reason: &str) {
        if self.phase == GroupPhase::CompletingRebalance {
            self.end_syncs(GroupError::RebalanceInProgress, cx);
        }
        self.pending_sync.clear();
        self.timers.cancel(&Timer::Sync);
        let initial = self.phase == GroupPhase::Empty;
        self.transition(GroupPhase::PreparingRebalance, cx.now);
        info!(group = self.group_id, generation = self.generation_id, reason, "preparing to rebalance");
        cx.rebalances.begin(reason, cx.now.wall_ms);
        if initial {
            let delay_ms = cx.config.initial_rebalance_delay_ms;
            let remaining_ms = (self.rebalance_timeout_ms() - delay_ms).max(0);
            self.wait_for_joins(JoinWait::Initial { delay_ms, remaining_ms }, delay_ms, cx);
        } else if self.all_joined() {
            self.complete_join(cx);
        } else {
            self.wait_for_joins(JoinWait::Members, self.rebalance_timeout_ms(), cx);
        }
    }

    /// Ends the join phase if all members have joined and the initial delay has passed.
    pub(super) fn maybe_complete_join(&mut self, cx: &mut StepContext<'_>) {
        let delayed = matches!(self.join_wait, JoinWait::Initial { .. });
        if self.phase == GroupPhase::PreparingRebalance && self.all_joined() && !delayed {
            self.complete_join(cx);
        }
    }

    fn wait_for_joins(&mut self, wait: JoinWait, delay_ms: i64, cx: &StepContext<'_>) {
        self.join_wait = wait;
        self.timers.set(Timer::Join, cx.now.timer_ms + delay_ms);
    }

    fn on_join_timeout(&mut self, cx: &mut StepContext<'_>) {
        if let JoinWait::Initial { delay_ms, remaining_ms } = self.join_wait
            && self.new_member_added
            && remaining_ms != 0
        {
            // A member joined during the last delay, so wait again, up to the rebalance timeout in total.
            self.new_member_added = false;
            let next_ms = cx.config.initial_rebalance_delay_ms.min(remaining_ms);
            let remaining_ms = (remaining_ms - delay_ms).max(0);
            return self.wait_for_joins(JoinWait::Initial { delay_ms: next_ms, remaining_ms }, next_ms, cx);
        }
        self.complete_join(cx);
    }

    /// Forms the next generation. Dynamic members that did not rejoin are removed, but static members stay.
    fn complete_join(&mut self, cx: &mut StepContext<'_>) {
        self.timers.cancel(&Timer::Join);
        self.join_wait = JoinWait::Members;
        self.new_member_added = false;
        let missing: Vec<_> = self
            .members
            .iter()
            .filter(|member| member.awaiting_join.is_none() && member.instance_id.is_none())
            .map(|member| member.member_id.clone())
            .collect();
        for member_id in &missing {
            info!(
                group = self.group_id,
                member_id, "removed a member that did not rejoin within the rebalance timeout"
            );
            self.remove(member_id, cx);
            cx.rebalances.begin("a member did not rejoin within the rebalance timeout", cx.now.wall_ms);
        }
        if !self.members.is_empty() && !self.elect_leader() {
            // Only static members are left, and none joined: the group waits for one.
            let delay_ms = self.rebalance_timeout_ms().max(LEAST_WAIT_MS);
            return self.wait_for_joins(JoinWait::Members, delay_ms, cx);
        }
        self.generation_id += 1;
        self.pending_sync.clear();
        if self.members.is_empty() {
            self.become_empty(cx);
        } else {
            self.form_generation(cx);
        }
    }

    fn become_empty(&mut self, cx: &mut StepContext<'_>) {
        self.protocol_name = None;
        self.subscribed_topics = self.compute_subscribed_topics();
        self.transition(GroupPhase::Empty, cx.now);
        info!(group = self.group_id, generation = self.generation_id, "the group is now empty");
        self.write_ended(cx);
    }

    /// Handles the removal of members from a generation. Without a record of it, the next coordinator would
    /// wait for their sessions to expire.
    pub(super) fn write_left(&mut self, cx: &mut StepContext<'_>) {
        // Without a protocol there was no generation yet. Without members the group is about to become empty, which is written too.
        if self.protocol_name.is_none() || self.members.is_empty() || !cx.knows_ended {
            return;
        }
        self.has_unwritten_losses = true;
        if !self.timers.has(&Timer::Record) {
            self.write_ended(cx);
            self.timers.set(Timer::Record, cx.now.timer_ms + WRITE_LEFT_EVERY_MS);
        }
    }

    pub(super) fn write_left_again(&mut self, cx: &mut StepContext<'_>) {
        if self.has_unwritten_losses && (self.is_empty() || cx.knows_ended) {
            self.write_ended(cx);
        }
    }

    /// Writes that the generation has ended, with the members that may join the next one.
    fn write_ended(&mut self, cx: &mut StepContext<'_>) {
        self.has_unwritten_losses = false;
        let (record, value) = self.ended_record();
        let after = After::Generation { group_id: self.group_id.clone(), value };
        cx.effects.push(Effect::Write { records: vec![record], after });
    }

    /// Handles the result of writing an ended generation. A rejected record is retried after a delay.
    pub(crate) fn ended_written(
        &mut self,
        value: Bytes,
        taken: Result<(), GroupError>,
        cx: &StepContext<'_>,
    ) {
        match taken {
            Ok(()) => self.written = Some(value),
            Err(_) => {
                self.has_unwritten_losses = true;
                self.timers.set(Timer::Record, cx.now.timer_ms + WRITE_AGAIN_AFTER_MS);
            }
        }
    }

    fn form_generation(&mut self, cx: &mut StepContext<'_>) {
        self.protocol_name = self.members.preferred_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
        self.transition(GroupPhase::CompletingRebalance, cx.now);
        info!(
            group = self.group_id,
            generation = self.generation_id,
            members = self.members.len(),
            protocol = self.protocol_name,
            "all members joined the new generation"
        );
        let ids: Vec<_> = self.members.ids().cloned().collect();
        for member_id in ids {
            let joined = self.joined(&member_id);
            self.reply_join(&member_id, Ok(joined), cx);
            self.restart_session(&member_id, cx.now);
            self.members.update(&member_id, |member| member.is_new = false);
            self.pending_sync.insert(member_id);
        }
        self.timers.set(Timer::Sync, cx.now.timer_ms + self.rebalance_timeout_ms());
    }

    /// Removes the members that joined but never synced, so that they do not block the others.
    fn on_sync_timeout(&mut self, cx: &mut StepContext<'_>) {
        let forming = matches!(self.phase, GroupPhase::CompletingRebalance | GroupPhase::Stable);
        if !forming || self.pending_sync.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.pending_sync) {
            info!(
                group = self.group_id,
                member_id, "removed a member that did not send SyncGroup within the rebalance timeout"
            );
            self.remove(&member_id, cx);
        }
        self.prepare_rebalance(cx, "members did not send SyncGroup within the rebalance timeout");
    }

    fn session_expired(&mut self, member_id: &str, cx: &mut StepContext<'_>) {
        if self.pending_join.contains(member_id) {
            self.remove(member_id, cx);
            return self.maybe_complete_join(cx);
        }
        let Some(member) = self.members.get(member_id) else { return };
        if member.has_satisfied_heartbeat() {
            return;
        }
        info!(group = self.group_id, member_id, "removed a member whose session expired");
        self.remove(member_id, cx);
        self.write_left(cx);
        self.rebalance_or_complete(cx, "a member's session expired");
    }

    /// Removes a member, and answers its pending requests on all connections.
    pub(super) fn remove(&mut self, member_id: &str, cx: &mut StepContext<'_>) {
        if let Some(member) = self.members.remove(member_id) {
            if let Some(to) = member.awaiting_join {
                cx.reply(to, Response::Join(refused(GroupError::UnknownMemberId, "")));
            }
            if let Some(to) = member.awaiting_sync {
                cx.reply(to, Response::Sync(Err(GroupError::UnknownMemberId)));
            }
            if let Some(instance_id) = &member.instance_id {
                self.static_members.remove(instance_id);
            }
        }
        if self.is_leader(member_id) {
            self.leader = self.members.ids().next().cloned();
        }
        self.pending_join.remove(member_id);
        self.pending_sync.remove(member_id);
        self.timers.cancel_session(member_id);
    }

    /// Ensures that the leader is a member that has joined. Returns `false` if no member has joined.
    fn elect_leader(&mut self) -> bool {
        let joined =
            |member_id: &String| self.members.get(member_id).is_some_and(|m| m.awaiting_join.is_some());
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }
        let next = self.members.iter().find(|member| member.awaiting_join.is_some());
        let Some(next) = next else { return false };
        self.leader = Some(next.member_id.clone());
        true
    }

    fn all_joined(&self) -> bool {
        self.pending_join.is_empty() && self.members.joining() == self.members.len()
    }

    /// The longest rebalance timeout of any member.
    pub(super) fn rebalance_timeout_ms(&self) -> i64 {
        let timeouts = self.members.iter().map(|member| i64::from(member.subscription.rebalance_timeout_ms));
        timeouts.max().unwrap_or(0).max(0)
    }

    /// Fails all pending syncs, and clears the assignments.
    pub(super) fn end_syncs(&mut self, error: GroupError, cx: &mut StepContext<'_>) {
        let ids: Vec<_> = self.members.ids().cloned().collect();
        for member_id in ids {
            let waiting = self.members.update(&member_id, |member| {
                member.assignment.clear();
                member.awaiting_sync.take()
            });
            if let Some(to) = waiting.flatten() {
                cx.reply(to, Response::Sync(Err(error)));
                self.restart_session(&member_id, cx.now);
            }
        }
    }
}
