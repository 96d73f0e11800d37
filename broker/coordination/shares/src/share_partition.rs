//! The window of one group and partition, shared between requests and its owner task.

use std::sync::Arc;
use std::time::Duration;

use aquifer_partition::Partition;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use crate::metrics::Counters;
use crate::window::Window;
use crate::{Acknowledgement, DeliveryRules, ShareError};

/// How long an acknowledgement waits for the share coordinator. It covers a failover, and is below the clients' request timeout.
const STORE_LIMIT: Duration = Duration::from_secs(20);

/// The records in flight for one share group and one partition that this broker leads.
#[derive(Debug)]
pub struct SharePartition {
    pub(crate) group_id: Arc<str>,
    pub(crate) partition: Arc<Partition>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) state: Mutex<State>,
    /// Ticks when a waiting fetch should try again.
    pub(crate) fetches: watch::Sender<()>,
    pub(crate) progress: watch::Sender<Progress>,
    /// Wake the loops of the owner task.
    pub(crate) storing: Notify,
    pub(crate) confirming: Notify,
    pub(crate) timing: Notify,
    pub(crate) archiving: Notify,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) phase: Phase,
    /// When the latest request was sent whose response confirmed the window. `None` if a member has joined since.
    pub(crate) confirmed_at: Option<Instant>,
    /// Counts the joins, so that a confirmation that was requested before a join does not count for it.
    pub(crate) joins: u64,
    /// Since when a fetch has been waiting for the window to be loaded or confirmed.
    pub(crate) awaited_since: Option<Instant>,
    /// No records are acquired while the partition is about to move.
    pub(crate) paused_until: Option<Instant>,
    /// When the owner task next checks the locks.
    pub(crate) timer: Instant,
    pub(crate) used_at: Instant,
    /// The mean size of the records in the last read.
    pub(crate) record_bytes: Option<usize>,
}

#[derive(Debug)]
pub(crate) enum Phase {
    Loading,
    Open(Window),
    Closed(ShareError),
}

/// How far the window is stored.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) revision: u64,
    closed: Option<ShareError>,
}

/// An acknowledgement that has taken effect on this broker, and may not be durable yet.
#[derive(Debug)]
#[must_use = "an acknowledgement is answered only when it is durable"]
pub struct AckTicket {
    progress: watch::Receiver<Progress>,
    revision: u64,
    since: Instant,
}

impl AckTicket {
    /// Resolves when the acknowledgement is durable.
    ///
    /// # Errors
    /// It is unknown whether the acknowledgement is durable, so its records may be delivered again.
    pub async fn wait(mut self) -> Result<(), ShareError> {
        let limit = STORE_LIMIT.saturating_sub(self.since.elapsed());
        let revision = self.revision;
        let settled = self.progress.wait_for(|now| now.revision >= revision || now.closed.is_some());
        match timeout(limit, settled).await {
            Ok(Ok(now)) if now.revision >= revision => Ok(()),
            Ok(Ok(now)) => Err(now.closed.clone().unwrap_or(ShareError::NotStored)),
            Ok(Err(_)) | Err(_) => Err(ShareError::NotStored),
        }
    }
}

impl SharePartition {
    pub(crate) fn new(group_id: Arc<str>, partition: Arc<Partition>, counters: Arc<Counters>) -> Self {
        let now = Instant::now();
        let state = State {
            phase: Phase::Loading,
            confirmed_at: None,
            joins: 0,
            awaited_since: Some(now),
            paused_until: None,
            timer: now,
            used_at: now,
            record_bytes: None,
        };
        Self {
            group_id,
            partition,
            counters,
            state: Mutex::new(state),
            fetches: watch::Sender::new(()),
            progress: watch::Sender::default(),
            storing: Notify::new(),
            confirming: Notify::new(),
            timing: Notify::new(),
            archiving: Notify::new(),
        }
    }

    /// The partition whose records the group consumes.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// Ticks when records may have become available for another reason than an append, and when the share partition closes.
    /// Subscribe before calling [`position`](Self::position).
    pub fn changes(&self) -> watch::Receiver<()> {
        self.fetches.subscribe()
    }

    /// Applies all of a member's acknowledgements, or none. Their offsets must ascend.
    ///
    /// # Errors
    /// The member does not hold one of the records, or the share partition is closed.
    pub fn acknowledge(
        &self,
        member: &str,
        acknowledgements: &[Acknowledgement],
        rules: &DeliveryRules,
    ) -> Result<AckTicket, ShareError> {
        let now = Instant::now();
        // The ticket covers earlier changes too, because the acknowledgement may repeat one that is not stored yet.
        let revision = self.change(rules, |window| {
            window.acknowledge(member, acknowledgements, rules, now).map(|()| window.revision())
        })??;
        for Acknowledgement { offsets, kind } in acknowledgements {
            self.counters.acknowledged(*kind).add(offsets.end.abs_diff(offsets.start));
        }
        Ok(AckTicket { progress: self.progress.subscribe(), revision, since: now })
    }

    /// Releases all records of a member, because its session has ended.
    pub fn release(&self, member: &str, rules: &DeliveryRules) {
        // A share partition that is not open has no locks.
        let _ = self.change(rules, |window| window.release(member, rules));
    }

    /// Whether the member has acquired records.
    pub fn has_locks_of(&self, member: &str) -> bool {
        self.inspect(|window| window.has_locks_of(member)).unwrap_or(false)
    }

    /// Whether the window is loaded and has not been discarded since.
    pub fn is_open(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Open(_))
    }

    /// `None` unless the window is open.
    pub(crate) fn inspect<T>(&self, inspect: impl FnOnce(&mut Window) -> T) -> Option<T> {
        match &mut self.state.lock().phase {
            Phase::Open(window) => Some(inspect(window)),
            Phase::Loading | Phase::Closed(_) => None,
        }
    }

    /// Changes the window, and wakes the tasks that the change concerns.
    pub(crate) fn change<T>(
        &self,
        rules: &DeliveryRules,
        change: impl FnOnce(&mut Window) -> T,
    ) -> Result<T, ShareError> {
        self.change_locked(&mut self.state.lock(), rules, change)
    }

    pub(crate) fn change_locked<T>(
        &self,
        state: &mut State,
        rules: &DeliveryRules,
        change: impl FnOnce(&mut Window) -> T,
    ) -> Result<T, ShareError> {
        let window = match &mut state.phase {
            Phase::Open(window) => window,
            Phase::Loading => return Err(ShareError::NotOpen),
            Phase::Closed(reason) => return Err(reason.clone()),
        };
        let (revision, next) = (window.revision(), window.next_offset(rules));
        let result = change(window);
        if window.revision() != revision {
            self.storing.notify_one();
            if window.next_offset(rules).is_some_and(|now| next.is_none_or(|before| now < before)) {
                self.fetches.send_replace(());
            }
        }
        if window.next_expiry().is_some_and(|expiry| expiry < state.timer) {
            self.timing.notify_one();
        }
        Ok(result)
    }

    /// Notes that a member begins to fetch. The group's offsets can only be reset while it has no members, so the window must be
    /// confirmed before it serves a new one. Returns `false` if the share partition is closed.
    pub(crate) fn join(&self) -> bool {
        let mut state = self.state.lock();
        state.joins += 1;
        (state.confirmed_at, state.used_at) = (None, Instant::now());
        !matches!(state.phase, Phase::Closed(_))
    }

    /// Makes the owner task check that the window is current. [`changes`](Self::changes) ticks afterwards.
    pub(crate) fn request_confirmation(&self, state: &mut State) {
        state.awaited_since.get_or_insert_with(Instant::now);
        self.confirming.notify_one();
    }

    /// Stops acquisitions until `until`, and beyond that for as long as a handover holds the partition.
    pub(crate) fn pause(&self, state: &mut State, until: Instant) {
        state.paused_until = Some(until);
        self.timing.notify_one();
    }

    /// Resolves when all changes so far are stored, or never will be.
    pub(crate) async fn stored(&self) {
        let Some(revision) = self.inspect(|window| window.revision()) else { return };
        let mut progress = self.progress.subscribe();
        // `self` has the sender.
        let _ = progress.wait_for(|now| now.revision >= revision || now.closed.is_some()).await;
    }

    /// Resolves when no record is acquired.
    pub(crate) async fn unlocked(&self) {
        let mut progress = self.progress.subscribe();
        // Every lock ends with a change that is stored.
        while self.inspect(|window| window.next_expiry()).flatten().is_some()
            && progress.changed().await.is_ok()
        {}
    }

    /// Drops the window, and fails the requests that wait for it.
    pub(crate) fn close(&self, reason: ShareError) {
        self.state.lock().phase = Phase::Closed(reason.clone());
        self.progress.send_modify(|progress| progress.closed = Some(reason));
        self.fetches.send_replace(());
    }
}
