//! Memory budgets for requests and responses. Memory is claimed before it is used.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Frames up to this size go through the connection's read buffer.
pub(crate) const SMALL_FRAME_BYTES: usize = 64 << 10;

/// The lower limit when a claim is reduced to the free memory.
const LEAST_SHARE: usize = 1 << 20;

/// Incomplete frames claim memory in steps of this size, so that other claims are served in between.
const STEP: usize = 1 << 20;

/// Unfinished frames from one address that may hold or wait for [`LoginMemory`] at the same time.
const UNFINISHED_PER_ADDRESS: usize = 8;

/// A budget of bytes. Claims are served in the order they were made.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    total: usize,
    /// The number of waiting claims.
    waiting: Arc<AtomicUsize>,
}

/// The memory of requests, in five budgets.
///
/// Produce frames have their own budget, because they wait for WAL capacity, and fetches, commits and heartbeats must not queue
/// behind them. Decoded requests use a third budget, so a request that holds a frame waits only for requests that have all their
/// memory, never for another frame. Long polls use a fourth budget, whose claims never wait, and large replies use a fifth.
#[derive(Clone, Debug)]
pub(crate) struct RequestMemory {
    produces: FrameMemory,
    others: FrameMemory,
    decoded: Budget,
    waiting: Budget,
    replies: Budget,
}

impl RequestMemory {
    /// Divides `total` bytes among the budgets.
    pub(crate) fn new(total: usize) -> Self {
        let eighth = total / 8;
        Self {
            produces: FrameMemory::new(total - 4 * eighth),
            others: FrameMemory::new(eighth),
            decoded: Budget::new(eighth),
            waiting: Budget::new(eighth),
            replies: Budget::new(eighth),
        }
    }

    /// The budget for the frames of an API.
    pub(crate) fn of_frame(&self, api_key: i16) -> &FrameMemory {
        if api_key == PRODUCE { &self.produces } else { &self.others }
    }

    /// The budget for decoded requests. A request claims from it once, after its frame has arrived.
    pub(crate) fn decoded(&self) -> &Budget {
        &self.decoded
    }

    /// The budget for the state that a request keeps during a long wait, after it has released its other claims.
    pub(crate) fn waiting(&self) -> &Budget {
        &self.waiting
    }

    /// Waits for memory for a reply of `bytes` that carries no records. The claim is capped at an eighth of the budget, so that a
    /// very large reply neither waits for all other replies nor blocks them.
    pub(crate) async fn claim_reply(&self, bytes: usize) -> Claim {
        self.replies.claim(bytes.min(self.replies.total / 8)).await
    }

    /// Bytes that are claimed now.
    pub(crate) fn claimed(&self) -> usize {
        let budgets = [&self.produces.all, &self.others.all, &self.decoded, &self.waiting, &self.replies];
        budgets.map(Budget::claimed).into_iter().sum()
    }
}

/// Memory for the requests of all connections that have not logged in. It is separate from [`RequestMemory`], so that such connections
/// never delay authenticated clients.
#[derive(Clone, Debug)]
pub(crate) struct LoginMemory {
    /// For frames of the size that real logins have, which thus never queue behind larger ones.
    small: FrameMemory,
    large: FrameMemory,
    decoded: Budget,
    /// The permits for unfinished frames, for each address that has such frames.
    places: Arc<Mutex<HashMap<IpAddr, Weak<Semaphore>>>>,
}

impl Default for LoginMemory {
    fn default() -> Self {
        Self {
            small: FrameMemory::new(8 << 20),
            large: FrameMemory::new(4 << 20),
            decoded: Budget::new(4 << 20),
            places: Arc::default(),
        }
    }
}

impl LoginMemory {
    /// Waits for a place among the unfinished frames of `address`. Claims are served in order, so without this limit the stalled
    /// connections of one address would keep every login with a large ticket or token waiting until its deadline.
    pub(crate) async fn place_for_unfinished(&self, address: IpAddr) -> OwnedSemaphorePermit {
        self.places_of(address).acquire_owned().await.expect("the semaphore is never closed")
    }

    fn places_of(&self, address: IpAddr) -> Arc<Semaphore> {
        let mut places = self.places.lock();
        if let Some(known) = places.get(&address).and_then(Weak::upgrade) {
            return known;
        }
        places.retain(|_, known| known.strong_count() > 0);
        let new = Arc::new(Semaphore::new(UNFINISHED_PER_ADDRESS));
        places.insert(address, Arc::downgrade(&new));
        new
    }

    /// The budget for a frame of `size` bytes.
    pub(crate) fn of_frame(&self, size: usize) -> &FrameMemory {
        if size <= SMALL_FRAME_BYTES { &self.small } else { &self.large }
    }

    /// The budget for decoded requests.
    pub(crate) fn decoded(&self) -> &Budget {
        &self.decoded
    }
}

const PRODUCE: i16 = 0;

/// The memory of frames. Incomplete frames first queue among themselves, and may use only three quarters of the budget. Clients
/// that announce large frames and never send them therefore cannot block complete requests.
#[derive(Clone, Debug)]
pub(crate) struct FrameMemory {
    all: Budget,
    /// Limits the part of `all` that is held by frames which were incomplete when they claimed it.
    coming: Budget,
}

impl FrameMemory {
    fn new(total: usize) -> Self {
        Self { all: Budget::new(total), coming: Budget::new(total / 4 * 3) }
    }

    /// Waits for memory for a frame of `size` bytes. `whole` is true if the frame has arrived completely. Otherwise the claim is
    /// capped at the budget for incomplete frames.
    pub(crate) async fn claim(&self, size: usize, whole: bool) -> FrameClaim {
        if whole {
            return [self.all.claim(size).await, Claim::default()];
        }
        let turn = self.coming.claim(size).await;
        let mut memory = Claim::default();
        while memory.bytes() < turn.bytes() {
            memory.merge(self.all.claim((turn.bytes() - memory.bytes()).min(STEP)).await);
        }
        [memory, turn]
    }
}

/// A frame's claims on the budget for all frames and on the budget for incomplete frames.
pub(crate) type FrameClaim = [Claim; 2];

/// The memory of fetched records that are not sent yet. Reads from the store have their own budget, so that consumers at the tail
/// never wait for a slow or unavailable store.
#[derive(Clone, Debug)]
pub(crate) struct FetchMemory {
    /// The budget for cached records.
    pub(crate) cached: Budget,
    /// The budget for records from the store.
    cold: Budget,
    /// The part of `cold` that reads from an unavailable store may hold together.
    stalled: Budget,
}

impl FetchMemory {
    /// Divides `total` bytes among the budgets.
    pub(crate) fn new(total: usize) -> Self {
        let (cached, cold) = (Budget::new(total / 2), Budget::new(total - total / 2));
        Self { cached, cold, stalled: Budget::new(total / 4) }
    }

    /// Claims memory for a read from the store. One read gets at most half of the budget, because it holds its claim while it waits.
    pub(crate) async fn claim_cold(&self, bytes: usize) -> Claim {
        self.cold.claim_some(bytes.min(self.cold.total / 2)).await
    }

    /// Like [`claim_cold`](Self::claim_cold), for a read that is likely to wait in vain. Such reads leave half of the budget to reads
    /// from the spool. The second claim counts toward their half, and is needed only during the wait.
    pub(crate) async fn claim_stalled(&self, bytes: usize) -> [Claim; 2] {
        let turn = self.stalled.claim_some(bytes).await;
        [self.claim_cold(turn.bytes()).await, turn]
    }

    /// Bytes that are claimed now.
    pub(crate) fn claimed(&self) -> usize {
        self.cached.claimed() + self.cold.claimed()
    }
}

/// Claimed bytes, which are released on drop.
#[derive(Debug, Default)]
pub(crate) enum Claim {
    #[default]
    Nothing,
    Own(Held),
    /// A reference to a [`Common`] claim.
    Part(Arc<Held>),
}

/// A shared claim, which is released when its last reference is dropped.
#[derive(Debug)]
pub(crate) struct Common(Option<Arc<Held>>);

impl Common {
    /// Creates another reference to the claim.
    pub(crate) fn part(&self) -> Claim {
        self.0.clone().map_or(Claim::Nothing, Claim::Part)
    }
}

#[derive(Debug)]
pub(crate) struct Held {
    permit: OwnedSemaphorePermit,
    waiting: Arc<AtomicUsize>,
}

/// Counts a claim as waiting until it is granted or cancelled.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(waiting: &'a AtomicUsize) -> Self {
        waiting.fetch_add(1, Ordering::Relaxed);
        Self(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Budget {
    pub(crate) fn new(total: usize) -> Self {
        let total = total.min(u32::MAX as usize);
        Self { free: Arc::new(Semaphore::new(total)), total, waiting: Arc::default() }
    }

    /// Waits until `bytes` are free. The claim is capped at the whole budget, so that a larger request runs alone instead of
    /// waiting forever.
    pub(crate) async fn claim(&self, bytes: usize) -> Claim {
        let bytes = bytes.min(self.total);
        if let Some(claim) = self.try_claim(bytes) {
            return claim;
        }
        let permits = u32::try_from(bytes).expect("the total fits u32");
        let _waiting = Waiting::new(&self.waiting);
        let permit = self.free.clone().acquire_many_owned(permits).await;
        let permit = permit.expect("the semaphore is never closed");
        Claim::Own(Held { permit, waiting: self.waiting.clone() })
    }

    /// Claims `bytes` if they are free now.
    pub(crate) fn try_claim(&self, bytes: usize) -> Option<Claim> {
        let permit = self.free.clone().try_acquire_many_owned(u32::try_from(bytes).ok()?).ok()?;
        Some(Claim::Own(Held { permit, waiting: self.waiting.clone() }))
    }

    /// Claims as much of `bytes` as is free. Waits only while less than [`LEAST_SHARE`] is free.
    pub(crate) async fn claim_some(&self, bytes: usize) -> Claim {
        let free = self.free.available_permits();
        self.claim(bytes.min(free.max(LEAST_SHARE))).await
    }

    /// Bytes that are claimed now.
    pub(crate) fn claimed(&self) -> usize {
        self.total - self.free.available_permits()
    }
}

impl Claim {
    fn held(&self) -> Option<&Held> {
        match self {
            Self::Nothing => None,
            Self::Own(held) => Some(held),
            Self::Part(held) => Some(held),
        }
    }

    /// Bytes claimed.
    pub(crate) fn bytes(&self) -> usize {
        self.held().map_or(0, |held| held.permit.num_permits())
    }

    /// Whether other claims are waiting for the memory that this claim holds.
    pub(crate) fn is_wanted(&self) -> bool {
        self.bytes() > 0 && self.held().is_some_and(|held| held.waiting.load(Ordering::Relaxed) > 0)
    }

    /// Absorbs another claim on the same budget.
    pub(crate) fn merge(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::Own(held), Self::Own(other)) => held.permit.merge(other.permit),
            (Self::Nothing, other) => *self = other,
            (_, other) => debug_assert!(other.held().is_none(), "what is common does not grow"),
        }
    }

    /// Releases all but `bytes`, unless the claim is shared.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        if let Self::Own(Held { permit, .. }) = self {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }

    /// Converts the claim to a shared claim.
    pub(crate) fn common(self) -> Common {
        Common(match self {
            Self::Nothing => None,
            Self::Own(held) => Some(Arc::new(held)),
            Self::Part(held) => Some(held),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_claim_waits_until_other_claims_are_released() {
        let budget = Budget::new(100);
        let first = budget.claim(80).await;
        assert!(!first.is_wanted());
        let mut second = Box::pin(budget.claim(30));
        assert!(futures::poll!(&mut second).is_pending());
        assert!(first.is_wanted());
        drop(first);
        let second = second.await;
        assert!(!second.is_wanted());
        assert_eq!(budget.claimed(), 30);
        drop(second);
        assert_eq!(budget.claimed(), 0);
    }

    #[tokio::test]
    async fn reads_from_an_unavailable_store_leave_memory_to_reads_from_the_spool() {
        let memory = FetchMemory::new(128 << 20);
        let _first = memory.claim_stalled(50 << 20).await;
        let mut others: Vec<_> = (0..100).map(|_| Box::pin(memory.claim_stalled(50 << 20))).collect();
        for other in &mut others {
            assert!(futures::poll!(other).is_pending());
        }
        assert_eq!(memory.claim_cold(50 << 20).await.bytes(), 32 << 20);
    }

    #[tokio::test]
    async fn a_shared_claim_is_released_with_its_last_part() {
        let budget = Budget::new(100);
        let common = budget.claim(80).await.common();
        let (first, second) = (common.part(), common.part());
        drop(common);
        let mut waiting = Box::pin(budget.claim(30));
        assert!(futures::poll!(&mut waiting).is_pending());
        assert!(first.is_wanted() && second.is_wanted());
        drop(first);
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(second);
        assert_eq!(waiting.await.bytes(), 30);
    }

    #[tokio::test]
    async fn produce_frames_other_frames_and_decoding_have_separate_budgets() {
        let memory = RequestMemory::new(8 << 20);
        let produces = memory.of_frame(PRODUCE);
        let first = produces.claim(6 << 20, false).await;
        let mut second = Box::pin(produces.claim(2 << 20, false));
        assert!(futures::poll!(&mut second).is_pending());
        let _fetch = memory.of_frame(1).claim(100, true).await;
        // Frames hold no part of the budget for decoding, however many there are.
        let decoded = memory.decoded().claim(100 << 20).await;
        assert!(memory.waiting().try_claim(1 << 20).is_some_and(|_| memory.waiting().try_claim(1).is_none()));
        let mut next = Box::pin(memory.decoded().claim(100 << 20));
        assert!(futures::poll!(&mut next).is_pending());
        drop(decoded);
        let _next = next.await;
        drop(first);
        let _second = second.await;
    }

    #[tokio::test]
    async fn incomplete_frames_wait_for_each_other_and_do_not_block_received_frames() {
        let memory = FrameMemory::new(64 << 20);
        let mut there = Vec::new();
        for _ in 0..20 {
            there.push(memory.claim(1 << 20, true).await);
        }
        let mut first = Box::pin(memory.claim(90 << 20, false));
        assert!(futures::poll!(&mut first).is_pending(), "these hold more than a quarter");
        there.swap_remove(0);
        let mut next = Box::pin(memory.claim(1 << 20, true));
        assert!(futures::poll!(&mut next).is_pending() && there[0].iter().any(Claim::is_wanted));
        assert!(futures::poll!(&mut first).is_pending(), "it took one step");
        there.swap_remove(0);
        there.push(next.await);
        there.truncate(4);
        let first = first.await;
        let mut others: Vec<_> = (0..1_000).map(|_| Box::pin(memory.claim(90 << 20, false))).collect();
        for other in &mut others {
            assert!(futures::poll!(other).is_pending());
        }
        assert!(first.iter().any(Claim::is_wanted), "it goes if it is slow");
        there.push(memory.claim(1 << 20, true).await);
        assert!(!there.iter().flatten().any(Claim::is_wanted), "nobody waits for these");
        drop(first);
        let _second = others.remove(0).await;
        assert!(futures::poll!(&mut others[0]).is_pending());
    }

    #[tokio::test]
    async fn a_claim_beyond_the_budget_takes_all_of_it() {
        let budget = Budget::new(100);
        let _all = budget.claim(1_000).await;
        assert_eq!(budget.claimed(), 100);
    }
}
