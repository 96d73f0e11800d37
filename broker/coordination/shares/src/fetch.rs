//! The steps of a fetch from a share partition: find the position, read there without a lock, and acquire.

use std::sync::Arc;
use std::time::Duration;

use aquifer_partition::{LongPoll, ReadError, ReadRequest, ReadResult};
use bytes::Bytes;
use tokio::time::{Instant, sleep_until};

use crate::scan::scan;
use crate::share_partition::{Phase, SharePartition, State};
use crate::window::LogSlice;
use crate::{AcquireLimits, AcquiredRange, DeliveryRules, ShareError};

/// For how long records are acquired after the share coordinator has confirmed the window. Every stored acknowledgement is a
/// confirmation. A leader that is cut off thus stops delivering before another broker takes over.
pub(crate) const CONFIRMATION_LIFETIME: Duration = Duration::from_secs(1);
/// How often a window is confirmed while it has nothing to deliver to waiting members, so that they notice a reset of their offsets.
const IDLE_CONFIRMATION_INTERVAL: Duration = Duration::from_secs(10);
/// How long the share coordinator is expected to take for a load or a confirmation.
const EXPECTED_ROUND_TRIP: Duration = Duration::from_millis(250);
/// The size of the first read, before the size of the partition's records is known.
const FIRST_READ_BYTES: usize = 1 << 20;
/// Added to the estimated size of a read.
const SPARE_READ_BYTES: usize = 16 << 10;

/// Where a fetch can continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Position {
    /// Read with this request, and pass the result to [`SharePartition::offer`].
    Readable(ReadRequest),
    /// Wait for records beyond this offset, or for [`SharePartition::changes`].
    AtEnd(i64),
    /// The window is being loaded or confirmed, and [`SharePartition::changes`] is expected to tick before this time. Even a fetch
    /// that does not wait for records should wait for that, or a member that polls rarely would never receive any.
    Pending(Instant),
    /// Wait for [`SharePartition::changes`]: the window is full or about to move, or the share coordinator is slow.
    Blocked,
}

/// Batches that were read and that no member has acquired yet. Dropping an offer has no effect.
#[derive(Debug)]
pub struct Offer {
    read: ReadResult,
    log: LogSlice,
}

impl Offer {
    /// The batches, and the offsets of the partition at the time of the read.
    pub fn read(&self) -> &ReadResult {
        &self.read
    }

    /// The highest number of records that can be acquired from the offer.
    pub fn records(&self) -> i64 {
        self.log.runs.iter().map(|run| run.offsets.end - run.offsets.start).sum()
    }
}

/// The records that a member has acquired.
#[derive(Debug, Default)]
pub struct Delivered {
    /// The acquired offsets, in ascending order.
    pub ranges: Vec<AcquiredRange>,
    /// The batches that contain them. A batch can also contain records that the member has not acquired.
    pub batches: Vec<Bytes>,
    /// The partition's next records have failed so often that they need a response of their own. Either they are in `ranges`, or the
    /// partition must come first in the next response. In both cases, no further partition may add records.
    pub ends_response: bool,
}

impl Delivered {
    /// The number of acquired records.
    pub fn records(&self) -> i64 {
        self.ranges.iter().map(|range| range.offsets.end - range.offsets.start).sum()
    }

    /// The size of the batches.
    pub fn bytes(&self) -> usize {
        self.batches.iter().map(Bytes::len).sum()
    }
}

fn unconfirmed(state: &State, now: Instant) -> Position {
    let expected = state.awaited_since.map(|since| since + EXPECTED_ROUND_TRIP);
    expected.filter(|expected| now < *expected).map_or(Position::Blocked, Position::Pending)
}

impl SharePartition {
    /// Finds the first record that can be acquired, for a fetch of up to `max_records` and `max_bytes`.
    ///
    /// # Errors
    /// The share partition is closed. After [`ShareError::Outdated`], open it again.
    pub fn position(
        &self,
        max_records: i64,
        max_bytes: usize,
        rules: &DeliveryRules,
    ) -> Result<Position, ShareError> {
        let partition = &self.partition;
        if partition.is_closed() {
            return Err(ShareError::NotLeader);
        }
        let log_start = partition.log_start_offset();
        let end =
            if rules.read_committed { partition.last_stable_offset() } else { partition.high_watermark() };
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.used_at = now;
        if matches!(state.phase, Phase::Loading) {
            return Ok(unconfirmed(&state, now));
        }
        let next = self.change_locked(&mut state, rules, |window| {
            window.follow_log_start(log_start);
            window.next_offset(rules)
        })?;
        let has_records = next.is_some_and(|offset| offset < end);
        let lifetime = if has_records { CONFIRMATION_LIFETIME } else { IDLE_CONFIRMATION_INTERVAL };
        if !self.may_acquire(&mut state, lifetime, now) {
            return Ok(unconfirmed(&state, now));
        }
        let Some(offset) = next else { return Ok(Position::Blocked) };
        if offset >= end {
            return Ok(Position::AtEnd(end));
        }
        // Reading far more than the member acquires would make small records expensive.
        let records = usize::try_from(max_records.min(rules.max_locks)).unwrap_or(0);
        let estimate =
            |each: usize| each.saturating_mul(records + records / 4).saturating_add(SPARE_READ_BYTES);
        let max_bytes = state.record_bytes.map_or(FIRST_READ_BYTES, estimate).min(max_bytes);
        let read_committed = rules.read_committed;
        Ok(Position::Readable(ReadRequest { read_committed, ..ReadRequest::new(offset, max_bytes) }))
    }

    /// If this returns `false`, [`SharePartition::changes`] ticks when the reason has passed.
    fn may_acquire(&self, state: &mut State, lifetime: Duration, now: Instant) -> bool {
        // A held partition is closed before it is released, so this order of checks misses no handover.
        if state.paused_until.is_none() && self.partition.is_held() {
            self.pause(state, now);
        }
        if state.paused_until.is_some() || self.partition.is_closed() {
            return false;
        }
        let is_confirmed = state.confirmed_at.is_some_and(|at| now < at + lifetime);
        if !is_confirmed {
            self.request_confirmation(state);
        }
        is_confirmed
    }

    /// Examines the result of the request that [`position`](Self::position) has returned.
    ///
    /// # Errors
    /// The read has failed, or its first batch is unreadable.
    pub fn offer(
        &self,
        request: &ReadRequest,
        read: Result<ReadResult, ReadError>,
        max_records: i64,
    ) -> Result<Offer, ShareError> {
        let read = match read {
            // Retention has passed the position since it was found. The next position is at the new start of the log.
            Err(ReadError::OutOfRange { .. }) => ReadResult::default(),
            read => read?,
        };
        let log = scan(request.offset, &read, max_records).map_err(|error| {
            ReadError::Damaged(format!("could not read the batch at offset {}: {error}", request.offset))
        })?;
        Ok(Offer { read, log })
    }

    /// Locks the records of `offer` that are still available. The delivery counts from now on, so the caller must send the result
    /// to the member or [`withdraw`](Self::withdraw) it. `offer` must come from this share partition.
    pub fn acquire(
        &self,
        member: &Arc<str>,
        offer: Offer,
        limits: &AcquireLimits,
        rules: &DeliveryRules,
    ) -> Delivered {
        let Offer { read, log } = offer;
        let (mut state, now) = (self.state.lock(), Instant::now());
        if !self.may_acquire(&mut state, CONFIRMATION_LIFETIME, now) {
            return Delivered::default();
        }
        let records = usize::try_from(read.record_count).unwrap_or(usize::MAX);
        state.record_bytes = read.bytes.checked_div(records).or(state.record_bytes);
        let acquired =
            self.change_locked(&mut state, rules, |window| window.acquire(member, &log, limits, rules, now));
        drop(state);
        let acquired = acquired.unwrap_or_default();
        let batches = acquired.batches.iter().map(|batch| read.records[*batch].clone()).collect();
        let delivered = Delivered { ranges: acquired.ranges, batches, ends_response: acquired.ends_response };
        for AcquiredRange { offsets, delivery_count } in &delivered.ranges {
            let counters = &self.counters;
            let counter =
                if *delivery_count == 1 { &counters.first_deliveries } else { &counters.redeliveries };
            counter.add(offsets.end.abs_diff(offsets.start));
        }
        if !delivered.ranges.is_empty() {
            let (record_count, bytes) = (delivered.records().unsigned_abs(), delivered.bytes());
            self.partition.sent(&ReadResult { record_count, bytes, ..read });
        }
        delivered
    }

    /// Makes acquired records available again without counting their delivery, because they will not be sent.
    pub fn withdraw(&self, member: &str, delivered: Delivered, rules: &DeliveryRules) {
        // A share partition that is not open has no locks.
        let _ = self.change(rules, |window| {
            delivered.ranges.into_iter().for_each(|range| window.withdraw(member, range.offsets));
        });
    }

    /// Acquires records for a member, and waits up to `max_wait` for some to become available. Cancel-safe.
    ///
    /// # Errors
    /// See [`position`](Self::position) and [`offer`](Self::offer).
    pub async fn fetch(
        &self,
        member: &Arc<str>,
        limits: &AcquireLimits,
        rules: &DeliveryRules,
        max_wait: Duration,
    ) -> Result<Delivered, ShareError> {
        let deadline = Instant::now() + max_wait;
        loop {
            let (mut changes, mut appends) = (self.changes(), LongPoll::new(1));
            let mut until = deadline;
            match self.position(limits.max_records, usize::MAX, rules)? {
                Position::Readable(request) => {
                    let offer =
                        self.offer(&request, self.partition.read(&request).await, limits.max_records)?;
                    let delivered = self.acquire(member, offer, limits, rules);
                    if !delivered.ranges.is_empty() {
                        return Ok(delivered);
                    }
                    until = until.min(Instant::now() + Duration::from_millis(1));
                }
                Position::AtEnd(end) => appends.watch(&self.partition, end, rules.read_committed),
                Position::Pending(expected) => until = expected,
                Position::Blocked => {}
            }
            if Instant::now() >= deadline.max(until) {
                return Ok(Delivered::default());
            }
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = appends.ready() => {}
                () = sleep_until(until) => {}
            }
        }
    }
}
