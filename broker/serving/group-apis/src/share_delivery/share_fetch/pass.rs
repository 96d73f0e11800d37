//! Reads the partitions of a session, acquires records, and waits if there are none.
//!
//! Acquiring is the last step. A record counts as delivered from then on, so the memory claim and the quota check precede it.

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::Operation;
use aquifer_partition::{FetchDeadline, JoinedLimits, LongPoll, LookupError, Partition, ReadRequest};
use aquifer_server::handler::{ApiError, Call, FatalRequestError, MemoryClaim};
use aquifer_shares::{
    AcquireLimits, Delivered, DeliveryRules, Offer, Position, ShareError, SharePartition, Shares,
};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::share_delivery::PartitionKey;
use crate::share_delivery::errors::{api_error, is_not_leader};
use crate::share_delivery::sessions::{Member, SessionPartition};

/// The maximum number of partitions that one pass reads, or reads ahead, from the object store.
const STORE_PARTITIONS: usize = 512;
/// The store is read in whole blocks, so a pass may need this much memory beyond its records.
const BLOCK_MEMORY: usize = 1 << 20;
/// How often a request checks for a partition that is moving to this broker.
const ARRIVAL_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Passes that follow each other without a pause after reading records that could not be acquired.
const IMMEDIATE_RETRIES: u32 = 4;
/// The pause between further such passes.
const RETRY_PAUSE: Duration = Duration::from_millis(1);

/// How much a request may acquire.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) records: AcquireLimits,
    pub(super) min_bytes: usize,
    pub(super) max_bytes: usize,
}

/// One partition of a request.
pub(super) struct Slot {
    pub(super) key: PartitionKey,
    pub(super) share: Option<Arc<SharePartition>>,
    pub(super) must_report: bool,
    pub(super) error: Option<ApiError>,
    pub(super) delivered: Delivered,
    /// The last pass had no time or space to read its records from an available store.
    is_postponed: bool,
}

impl Slot {
    pub(super) fn new(
        (key, SessionPartition { share, must_report }): (PartitionKey, SessionPartition),
    ) -> Self {
        Self { key, share, must_report, error: None, delivered: Delivered::default(), is_postponed: false }
    }

    fn fail(&mut self, error: ShareError) {
        self.error = Some(api_error(error));
    }
}

/// The partition after which the next fetch begins. A postponed partition keeps its turn, unless it has just had the first one.
pub(super) fn last_served(slots: &[Slot]) -> Option<PartitionKey> {
    let is_served = |slot: &&Slot| !slot.delivered.ranges.is_empty();
    let before_postponed = slots.iter().take_while(|slot| !slot.is_postponed).filter(is_served).last();
    before_postponed.or_else(|| slots.iter().rfind(is_served)).map(|slot| slot.key)
}

/// The result of one pass over the partitions. The numbers are indexes of slots.
#[derive(Default)]
struct Pass {
    offers: Vec<(usize, Offer)>,
    /// Reads that the log cache cannot answer.
    uncached: Vec<(usize, ReadRequest)>,
    /// Partitions that were read to their end, and that end.
    ends: Vec<(usize, i64)>,
    /// Partitions that are moving to this broker.
    early: Vec<(usize, LookupError)>,
    /// The first partition that waits for the share coordinator, and until when it is worth waiting for.
    pending: Option<(usize, Instant)>,
    changes: Vec<watch::Receiver<()>>,
    /// The memory of the unsent records: one claim for cached records, and one for records from the object store.
    claims: [MemoryClaim; 2],
    records: i64,
    bytes: usize,
    /// Whether a partition has more records than were read.
    has_more: bool,
}

impl Pass {
    fn add(&mut self, position: usize, offer: Offer, rules: &DeliveryRules) {
        let read = offer.read();
        self.records += offer.records();
        self.bytes += read.bytes;
        self.has_more |= read.more;
        self.ends.push((
            position,
            if rules.read_committed { read.last_stable_offset } else { read.high_watermark },
        ));
        self.offers.push((position, offer));
    }
}

/// The fetching part of a request.
pub(super) struct Fetch<'a> {
    pub(super) call: &'a Call,
    pub(super) shares: &'a Shares,
    pub(super) member: &'a Member,
    pub(super) rules: DeliveryRules,
    pub(super) limits: Limits,
    pub(super) deadline: Instant,
}

impl Fetch<'_> {
    /// Fills in the slots, and returns the memory that their records hold.
    pub(super) async fn run(&mut self, slots: &mut [Slot]) -> Result<[MemoryClaim; 2], FatalRequestError> {
        let mut retries = 0;
        while !self.call.is_disconnected() && self.call.has_fetch_quota() {
            let mut pass = self.read_cached(slots).await;
            self.read_stored(slots, &mut pass).await;
            let is_due = Instant::now() >= self.deadline || self.must_report_errors(slots);
            let is_enough = is_due
                || pass.has_more
                || !pass.uncached.is_empty()
                || pass.bytes >= self.limits.min_bytes
                || pass.records >= self.limits.records.max_records
                || pass.records == 0;
            let mut until = self.deadline;
            let has_turn = |(pending, _): &(usize, Instant)| {
                pass.offers.first().is_none_or(|(first, _)| pending < first)
            };
            if let Some((_, expected)) = pass.pending.filter(has_turn) {
                pass.ends.clear();
                self.wait(slots, pass, expected).await;
                continue;
            }
            if is_enough && !pass.offers.is_empty() {
                // Other connections with the same quota may have used it up during the reads.
                if self.call.is_disconnected() || !self.call.has_fetch_quota() {
                    break;
                }
                if self.acquire(slots, &mut pass) {
                    return Ok(pass.claims);
                }
                // The offers had only gaps, or other members were faster.
                retries += 1;
                if retries <= IMMEDIATE_RETRIES {
                    continue;
                }
                until = until.min(Instant::now() + RETRY_PAUSE);
            }
            if is_due {
                break;
            }
            if !pass.uncached.is_empty() {
                until = until.min(Instant::now() + RETRY_PAUSE);
            } else if !pass.early.is_empty() {
                until = until.min(Instant::now() + ARRIVAL_CHECK_INTERVAL);
            }
            self.wait(slots, pass, until).await;
            self.call.check_not_revoked()?;
            self.rules = self.shares.rules(&self.member.group_id);
        }
        Ok(Default::default())
    }

    /// A lasting error of one partition must not make the client poll the other partitions without a pause.
    fn must_report_errors(&self, slots: &[Slot]) -> bool {
        slots.iter().all(|slot| slot.error.is_some())
            || slots.iter().any(|slot| slot.error.as_ref().is_some_and(is_not_leader))
    }

    /// Visits the partitions in turn, until memory has provided enough records.
    async fn read_cached(&self, slots: &mut [Slot]) -> Pass {
        let mut pass = Pass::default();
        pass.claims[0] = self.call.claim_for_cached_records(self.limits.max_bytes).await;
        let (image, max_bytes) = (self.call.image(), pass.claims[0].bytes().max(1));
        for (position, slot) in slots.iter_mut().enumerate().filter(|(_, slot)| slot.error.is_none()) {
            // Each pass authorizes again, because the request may have waited for long.
            let topic = self.call.topic_by_id(&image, slot.key.0, Operation::Read);
            if let Err(error) = topic.and_then(|topic| self.call.require_audit(&topic.name)) {
                slot.error = Some(error);
                continue;
            }
            let (records, bytes) =
                (self.limits.records.max_records - pass.records, max_bytes.saturating_sub(pass.bytes));
            let visited = self.locate(slot, records.max(0), bytes, &mut pass).and_then(|(share, found)| {
                match found {
                    Position::Readable(_) if records <= 0 || bytes == 0 => pass.has_more = true,
                    Position::Readable(request) => {
                        let request = ReadRequest { min_one_batch: pass.bytes == 0, ..request };
                        match share.partition().read_cached(&request) {
                            Some(read) => {
                                pass.add(position, share.offer(&request, read, records)?, &self.rules);
                            }
                            None => pass.uncached.push((position, request)),
                        }
                    }
                    Position::AtEnd(end) => pass.ends.push((position, end)),
                    Position::Pending(until) => pass.pending = pass.pending.or(Some((position, until))),
                    Position::Blocked => {}
                }
                Ok(())
            });
            match visited {
                Ok(()) => {}
                Err(ShareError::Lookup(error @ (LookupError::Opening | LookupError::NotLeader { .. })))
                    if self.call.expects_partition(slot.key.0, slot.key.1) =>
                {
                    pass.early.push((position, error));
                }
                Err(error) => slot.fail(error),
            }
        }
        pass.claims[0].shrink(pass.bytes);
        if !self.call.holds_early_partitions(!pass.early.is_empty()) {
            pass.early.drain(..).for_each(|(position, error)| slots[position].fail(error.into()));
        }
        pass
    }

    /// Opens the slot's share partition if necessary, and finds its position.
    fn locate(
        &self,
        slot: &mut Slot,
        max_records: i64,
        max_bytes: usize,
        pass: &mut Pass,
    ) -> Result<(Arc<SharePartition>, Position), ShareError> {
        let mut find = |share: &Arc<SharePartition>| {
            let changes = share.changes();
            let position = share.position(max_records, max_bytes, &self.rules)?;
            pass.changes.push(changes);
            Ok::<_, ShareError>((share.clone(), position))
        };
        let known = slot.share.take().map(|share| (find(&share), share.partition().is_closed()));
        let found = match known {
            // A new lookup finds out whether the partition has moved, has returned, or was deleted.
            None | Some((Err(ShareError::Outdated), _) | (Err(_), true)) => {
                find(&self.shares.open(&self.member.group_id, slot.key.0, slot.key.1)?)
            }
            Some((found, _)) => found,
        };
        found.inspect(|(share, _)| slot.share = Some(share.clone()))
    }

    /// Starts the reads that the log cache could not answer, and waits for them if the first one has the next turn.
    async fn read_stored(&self, slots: &mut [Slot], pass: &mut Pass) {
        let reads = (pass.uncached.iter())
            .filter_map(|&(position, request)| Some((position, slots[position].share.clone()?, request)));
        // Reads that need an unavailable store must not delay the other reads.
        let (stalled, available): (Vec<_>, Vec<_>) =
            reads.partition(|(_, share, request)| share.partition().waits_for_store(request));
        slots.iter_mut().for_each(|slot| slot.is_postponed = false);
        available.iter().for_each(|(position, ..)| slots[*position].is_postponed = true);
        let is_stalled = available.is_empty();
        let reads = if is_stalled { stalled } else { available };
        let Some(&(first, _, request)) = reads.first() else { return };
        let has_turn = pass.offers.first().is_none_or(|(cached, _)| first < *cached && !is_stalled);
        let until = Instant::now() + if has_turn { FetchDeadline::WAIT } else { Duration::ZERO };
        // Each read is sized for all records that the member may acquire, so twice that size fills the response.
        let wanted = request.max_bytes.saturating_mul(2).min(self.limits.max_bytes);
        let Ok(mut claim) =
            timeout_at(until, self.call.claim_for_stored_records(wanted + BLOCK_MEMORY)).await
        else {
            return;
        };
        let shares = slots.iter().filter_map(|slot| slot.share.as_ref());
        let reader = shares.map(|share| share.partition().stream_id()).min().unwrap_or_default();
        let deadline = FetchDeadline::new(Instant::now(), until);
        let limits = JoinedLimits {
            max_bytes: wanted.min(claim.bytes()),
            memory_bytes: claim.bytes(),
            deadline,
            reader,
        };
        let requests = reads.iter().map(|(_, share, request)| (share.partition().clone(), *request));
        let requests: Vec<_> = requests.take(STORE_PARTITIONS).collect();
        let cached_bytes = pass.bytes;
        let results = Partition::read_joined(&requests, limits).await;
        for ((position, share, request), read) in reads.into_iter().zip(results) {
            let Some(read) = read.result else { continue };
            slots[position].is_postponed = false;
            match share.offer(&request, read, self.limits.records.max_records) {
                Ok(offer) => pass.add(position, offer, &self.rules),
                Err(error) => slots[position].fail(error),
            }
            pass.uncached.retain(|(waiting, _)| *waiting != position);
        }
        pass.offers.sort_by_key(|(position, _)| *position);
        claim.shrink(pass.bytes - cached_bytes);
        pass.claims[1] = claim;
    }

    /// Returns whether any record was acquired.
    fn acquire(&self, slots: &mut [Slot], pass: &mut Pass) -> bool {
        let (mut limits, mut bytes) = (self.limits.records, 0);
        for (position, offer) in pass.offers.drain(..) {
            let slot = &mut slots[position];
            // Only the first batch of a response may exceed its size limit.
            let fits = bytes == 0 || bytes + offer.read().bytes <= self.limits.max_bytes;
            if let Some(share) = slot.share.as_ref().filter(|_| fits && limits.max_records > 0) {
                slot.delivered = share.acquire(&self.member.id, offer, &limits, &self.rules);
                let id = share.partition().id();
                // Other members may hold the batches between these.
                slot.delivered
                    .batches
                    .chunks(1)
                    .for_each(|one| self.call.audit_batches(&id.topic, id.index, one));
                limits.max_records -= slot.delivered.records();
                bytes += slot.delivered.bytes();
                limits.follows_records = bytes > 0;
                if slot.delivered.ends_response {
                    break;
                }
            }
        }
        self.call.charge_fetched(bytes);
        bytes > 0
    }

    /// Waits until another pass may find more.
    async fn wait(&self, slots: &[Slot], pass: Pass, until: Instant) {
        let Pass { offers, ends, mut changes, claims, bytes, .. } = pass;
        drop((offers, claims));
        let mut appends = LongPoll::new(self.limits.min_bytes.saturating_sub(bytes));
        for (position, end) in ends {
            if let Some(share) = &slots[position].share {
                appends.watch(share.partition(), end, self.rules.read_committed);
            }
        }
        let mut changes: FuturesUnordered<_> = changes.iter_mut().map(watch::Receiver::changed).collect();
        tokio::select! {
            biased;
            () = self.call.disconnected() => {}
            Some(_) = changes.next() => {}
            () = appends.ready() => {}
            () = sleep_until(until) => {}
        }
    }
}
