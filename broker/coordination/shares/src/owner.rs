//! The task that owns a share partition: it loads the window, stores its changes, expires its locks, and closes it.

use std::time::Duration;

use aquifer_group_configs::AutoOffsetReset;
use aquifer_partition::OffsetSpec;
use aquifer_share_state::{DeliveryState, ShareKey, ShareStateError, StateWrite};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, warn};

use crate::fetch::CONFIRMATION_LIFETIME;
use crate::share_partition::Phase;
use crate::shares::Inner;
use crate::window::{Changes, Window};
use crate::{ShareError, SharePartition, dead_letters};

/// Writes of one share partition that may be in flight. Changes that arrive beyond that share the next write.
const MAX_WRITES: usize = 4;
/// The pause before a request is repeated. The share coordinator's client has already retried it.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// How often a paused share partition checks whether its handover was withdrawn.
const HELD_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// For how long one response of the metadata quorum serves all share partitions of a broker.
const LEADERSHIP_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Runs until the share partition must be closed, and returns the reason.
pub(crate) async fn run(shares: &Inner, share: &SharePartition) -> ShareError {
    let id = share.partition.id();
    let key = ShareKey::new(share.group_id.clone(), id.topic_id, id.index);
    let owner = Owner { shares, share, key, leader_epoch: share.partition.leader_epoch() };
    let serving = async {
        let state_epoch = match owner.load().await {
            Ok(state_epoch) => state_epoch,
            Err(reason) => return reason,
        };
        tokio::select! {
            biased;
            reason = owner.store(state_epoch) => reason,
            reason = owner.confirm_on_request(state_epoch) => reason,
            never = dead_letters::run(shares, share) => match never {},
        }
    };
    let reason = tokio::select! {
        biased;
        reason = serving => reason,
        () = owner.keep_time() => ShareError::Outdated,
    };
    debug!(key = %owner.key, %reason, "closing a share partition");
    reason
}

struct Owner<'a> {
    shares: &'a Inner,
    share: &'a SharePartition,
    key: ShareKey,
    leader_epoch: i32,
}

/// A write that has become durable.
struct Written {
    revision: u64,
    sent: Sent,
}

/// The moment before a request was sent. Its response confirms the window only as of then, because it may have been delayed.
#[derive(Clone, Copy)]
struct Sent {
    at: Instant,
    /// The number of joins until then.
    joins: u64,
}

impl Owner<'_> {
    /// Opens the window, and returns its state epoch.
    async fn load(&self) -> Result<i32, ShareError> {
        let sent = self.sending();
        let read = self.call(|| self.shares.states.read(&self.key, self.leader_epoch)).await;
        let state = read.map_err(|error| match error {
            ShareStateError::Uninitialized => {
                if let Some(topic) = self.shares.parts.metadata.image().topic(self.key.topic_id) {
                    self.shares.missing_state.log(&self.key, &topic.name);
                }
                ShareError::NotInitialized
            }
            error => self.closed_by(error),
        })?;
        let mut start_offset = state.start_offset;
        if start_offset < 0 {
            start_offset = self.reset_offset().await?;
            // Otherwise the next leader would apply `latest` again, and skip the records in between.
            self.write(state.state_epoch, Changes { start_offset, ..Changes::default() }).await?;
        }
        let window = Window::restore(start_offset, &state.batches, &self.shares.rules(&self.key.group_id));
        self.share.state.lock().phase = Phase::Open(window);
        if self.is_known_to_lead().await {
            self.confirm(sent);
        }
        Ok(state.state_epoch)
    }

    /// Applies `share.auto.offset.reset`.
    async fn reset_offset(&self) -> Result<i64, ShareError> {
        let partition = &self.share.partition;
        let end = partition.known_end();
        Ok(match self.shares.settings(&self.key.group_id).auto_offset_reset {
            AutoOffsetReset::Latest => end,
            AutoOffsetReset::Earliest => partition.log_start_offset(),
            AutoOffsetReset::ByDuration(age_ms) => {
                let since =
                    OffsetSpec::Timestamp(self.shares.parts.clock.wall_ms().saturating_sub(age_ms).max(0));
                let found = partition.list_offset(since, false, None).await?;
                if found.offset < 0 { end } else { found.offset }
            }
        })
    }

    /// Stores the window's changes as they occur.
    async fn store(&self, state_epoch: i32) -> ShareError {
        let share = self.share;
        let mut writes = FuturesOrdered::new();
        loop {
            let changes = match &mut share.state.lock().phase {
                Phase::Open(window) if writes.len() < MAX_WRITES => window.take_changes(),
                _ => None,
            };
            if let Some(changes) = changes {
                if changes.batches.iter().any(|batch| batch.state == DeliveryState::Archiving) {
                    share.archiving.notify_one();
                }
                writes.push_back(self.write(state_epoch, changes));
            }
            // The last acknowledgements are still stored after a handover, unless the next leader has read the state first.
            if writes.is_empty() && share.partition.is_closed() {
                return ShareError::NotLeader;
            }
            tokio::select! {
                biased;
                Some(written) = writes.next() => match written {
                    Ok(Written { revision, sent }) => {
                        share.progress.send_modify(|progress| progress.revision = revision);
                        self.confirm(sent);
                    }
                    Err(reason) => return reason,
                },
                () = share.storing.notified() => {}
            }
        }
    }

    async fn write(&self, state_epoch: i32, changes: Changes) -> Result<Written, ShareError> {
        let Changes { revision, start_offset, complete_count, batches } = changes;
        let write = StateWrite {
            state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset,
            delivery_complete_count: complete_count,
            batches,
        };
        let sent = self.sending();
        let written = self.call(|| self.shares.states.write(&self.key, write.clone())).await;
        written.map(|()| Written { revision, sent }).map_err(|error| self.closed_by(error))
    }

    /// Confirms the window whenever that is requested.
    async fn confirm_on_request(&self, state_epoch: i32) -> ShareError {
        loop {
            if self.share.state.lock().awaited_since.is_none() {
                self.share.confirming.notified().await;
                continue;
            }
            match self.check(state_epoch).await {
                Ok(sent) => self.confirm(sent),
                Err(reason) => return reason,
            }
        }
    }

    /// Checks that neither another leader nor an administrator has replaced the stored state.
    async fn check(&self, state_epoch: i32) -> Result<Sent, ShareError> {
        let sent = self.sending();
        if !self.is_known_to_lead().await {
            // The share coordinator may have been cut off and replaced together with this broker. It then still answers queries,
            // but cannot complete a write.
            return self.write(state_epoch, Changes::default()).await.map(|written| written.sent);
        }
        let summary = self.call(|| self.shares.states.summary(&self.key)).await;
        match summary.map_err(|error| self.closed_by(error))? {
            Some(now) if now.leader_epoch > self.leader_epoch => Err(ShareError::NotLeader),
            // A group that was deleted and created again can have the same state epoch, but no leader has read its state.
            Some(now) if (now.state_epoch, now.leader_epoch) == (state_epoch, self.leader_epoch) => Ok(sent),
            Some(_) | None => Err(ShareError::Outdated),
        }
    }

    /// Whether the metadata quorum has just confirmed that this broker was not replaced.
    async fn is_known_to_lead(&self) -> bool {
        let (now, last_check) = (Instant::now(), &self.shares.leadership_checked_at);
        if last_check.lock().is_some_and(|at| now < at + LEADERSHIP_CHECK_INTERVAL) {
            return true;
        }
        let leads = self.share.partition.confirm_leadership().await;
        if leads {
            *last_check.lock() = Some(now);
        }
        leads
    }

    fn sending(&self) -> Sent {
        Sent { at: Instant::now(), joins: self.share.state.lock().joins }
    }

    /// Notes a confirmation. It does not count for a member that has joined since its request was sent.
    fn confirm(&self, Sent { at, joins }: Sent) {
        let mut state = self.share.state.lock();
        let was_awaited = state.awaited_since.is_some();
        if state.joins == joins {
            state.confirmed_at = state.confirmed_at.max(Some(at));
            // If an expired confirmation ended the wait, fetches would expect each further one promptly, and delay their other partitions.
            if at.elapsed() < CONFIRMATION_LIFETIME {
                state.awaited_since = None;
            }
        }
        if was_awaited {
            self.share.fetches.send_replace(());
        }
    }

    /// Repeats a request while the share coordinator is unavailable and this broker leads the partition.
    async fn call<T, F>(&self, request: impl Fn() -> F) -> Result<T, ShareStateError>
    where
        F: Future<Output = Result<T, ShareStateError>>,
    {
        loop {
            match request().await {
                Err(error) if error.is_retriable() && !self.share.partition.is_closed() => {
                    self.shares.counters.coordinator_retries.add(1);
                    warn!(%error, "share groups are waiting for the share coordinator");
                }
                result => return result,
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn closed_by(&self, error: ShareStateError) -> ShareError {
        match error {
            _ if self.share.partition.is_closed() => ShareError::NotLeader,
            ShareStateError::FencedLeaderEpoch | ShareStateError::UnknownPartition => ShareError::NotLeader,
            ShareStateError::FencedStateEpoch | ShareStateError::Uninitialized => ShareError::Outdated,
            error => {
                warn!(key = %self.key, %error, "the share coordinator rejected a request");
                ShareError::Rejected(error.to_string())
            }
        }
    }

    /// Expires locks and pauses. Returns when it has closed the share partition for being idle.
    async fn keep_time(&self) {
        while let Some(next) = self.tick(Instant::now()) {
            // Either outcome leads to the next tick.
            let _ = timeout_at(next, self.share.timing.notified()).await;
        }
    }

    /// Returns the time of the next tick.
    fn tick(&self, now: Instant) -> Option<Instant> {
        let (share, rules) = (self.share, self.shares.rules(&self.key.group_id));
        let stored_revision = share.progress.borrow().revision;
        let mut state = share.state.lock();
        state.timer = now;
        let expired = share.change_locked(&mut state, &rules, |window| window.expire(&rules, now));
        share.counters.expired_locks.add(expired.unwrap_or(0));
        if state.paused_until.is_some_and(|until| until <= now) {
            state.paused_until = share.partition.is_held().then(|| now + HELD_CHECK_INTERVAL);
            if state.paused_until.is_none() {
                share.fetches.send_replace(());
            }
        }
        let (expiry, is_busy) = match &state.phase {
            Phase::Open(window) => (
                window.next_expiry(),
                window.revision() > stored_revision || window.dead_letters().next().is_some(),
            ),
            Phase::Loading | Phase::Closed(_) => (None, false),
        };
        let idle_limit = self.shares.config.idle_limit;
        if is_busy || expiry.is_some() {
            state.used_at = now;
        } else if now >= state.used_at + idle_limit {
            state.phase = Phase::Closed(ShareError::Outdated);
            return None;
        }
        state.timer =
            [expiry, state.paused_until].into_iter().flatten().fold(state.used_at + idle_limit, Instant::min);
        Some(state.timer)
    }
}
