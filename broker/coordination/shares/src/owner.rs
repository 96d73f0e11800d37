//! The task that owns a share partition: it loads the window, stores its changes, expires its locks, and closes it.

use std::time::Duration;

use aquifer_group_configs::AutoOffsetReset;
use aquifer_partition::OffsetSpec;
use aquifer_share_state::{DeliveryState, ShareKey, ShareStateError, StateWrite};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, warn};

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

/// Runs until the share partition must be closed, and returns the reason.
pub(crate) async fn run(shares: &Inner, share: &SharePartition) -> ShareError {
    let id = share.partition.id();
    let key = ShareKey::new(share.group_id.clone(), id.topic_id, id.index);
    let owner = Owner { shares, share, key, leader_epoch: share.partition.leader_epoch() };
    let serving = async {
        let stored = match owner.load().await {
            Ok(stored) => stored,
            Err(reason) => return reason,
        };
        tokio::select! {
            biased;
            reason = owner.store(stored) => reason,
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

/// What the share coordinator has, apart from the batches.
#[derive(Clone, Copy)]
struct Stored {
    state_epoch: i32,
    start_offset: i64,
}

/// A write that has become durable.
struct Written {
    revision: u64,
    start_offset: i64,
    /// The number of joins before the write was sent.
    joins: u64,
}

impl Owner<'_> {
    async fn load(&self) -> Result<Stored, ShareError> {
        let joins = self.share.state.lock().joins;
        let read = self.call(|| self.shares.states.read(&self.key, self.leader_epoch)).await;
        let state = read.map_err(|error| match error {
            ShareStateError::Uninitialized => ShareError::NotInitialized,
            error => self.closed_by(error),
        })?;
        let mut start_offset = state.start_offset;
        if start_offset < 0 {
            start_offset = self.reset_offset().await?;
            // Otherwise the next leader would apply `latest` again, and skip the records in between.
            let changes = Changes { revision: 0, start_offset, complete_count: 0, batches: Vec::new() };
            self.write(state.state_epoch, changes, joins).await?;
        }
        let window = Window::restore(start_offset, &state.batches, &self.shares.rules(&self.key.group_id));
        self.share.state.lock().phase = Phase::Open(window);
        self.confirm(joins);
        Ok(Stored { state_epoch: state.state_epoch, start_offset })
    }

    /// Applies `share.auto.offset.reset`.
    async fn reset_offset(&self) -> Result<i64, ShareError> {
        let partition = &self.share.partition;
        let end = partition.high_watermark();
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

    /// Stores the window's changes as they occur, and has the window confirmed when a fetch needs that.
    async fn store(&self, mut stored: Stored) -> ShareError {
        let share = self.share;
        let mut writes = FuturesOrdered::new();
        loop {
            let (changes, joins, wants_confirmation) = {
                let mut state = share.state.lock();
                let changes = match &mut state.phase {
                    Phase::Open(window) if writes.len() < MAX_WRITES => window.take_changes(),
                    _ => None,
                };
                (changes, state.joins, state.awaited_since.is_some())
            };
            if let Some(changes) = changes {
                if changes.batches.iter().any(|batch| batch.state == DeliveryState::Archiving) {
                    share.archiving.notify_one();
                }
                writes.push_back(self.write(stored.state_epoch, changes, joins));
            }
            // The last acknowledgements are still stored after a handover, unless the next leader has read the state first.
            if writes.is_empty() && share.partition.is_closed() {
                return ShareError::NotLeader;
            }
            if writes.is_empty() && wants_confirmation {
                match self.check(stored).await {
                    Ok(()) => self.confirm(joins),
                    Err(reason) => return reason,
                }
                continue;
            }
            tokio::select! {
                biased;
                Some(written) = writes.next() => match written {
                    Ok(Written { revision, start_offset, joins }) => {
                        stored.start_offset = start_offset;
                        share.progress.send_modify(|progress| progress.revision = revision);
                        self.confirm(joins);
                    }
                    Err(reason) => return reason,
                },
                () = share.storing.notified() => {}
            }
        }
    }

    async fn write(&self, state_epoch: i32, changes: Changes, joins: u64) -> Result<Written, ShareError> {
        let Changes { revision, start_offset, complete_count, batches } = changes;
        let write = StateWrite {
            state_epoch,
            leader_epoch: self.leader_epoch,
            start_offset,
            delivery_complete_count: complete_count,
            batches,
        };
        let written = self.call(|| self.shares.states.write(&self.key, write.clone())).await;
        written.map(|()| Written { revision, start_offset, joins }).map_err(|error| self.closed_by(error))
    }

    /// Checks that neither another leader nor an administrator has touched the stored state.
    async fn check(&self, stored: Stored) -> Result<(), ShareError> {
        let summary = self.call(|| self.shares.states.summary(&self.key)).await;
        match summary.map_err(|error| self.closed_by(error))? {
            Some(now) if now.leader_epoch > self.leader_epoch => Err(ShareError::NotLeader),
            Some(now) if (now.state_epoch, now.start_offset) == (stored.state_epoch, stored.start_offset) => {
                Ok(())
            }
            Some(_) | None => Err(ShareError::Outdated),
        }
    }

    /// Notes a confirmation that was requested after so many joins.
    fn confirm(&self, joins: u64) {
        let mut state = self.share.state.lock();
        let was_awaited = state.awaited_since.is_some();
        if state.joins == joins {
            (state.confirmed_at, state.awaited_since) = (Some(Instant::now()), None);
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
