//! Memory that requests may hold at once, claimed before it is used.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Frames up to this size go through the connection's read buffer.
pub(crate) const SMALL_FRAME_BYTES: usize = 64 << 10;

/// A claim that may be cut down to what is free is not cut below this.
const LEAST_SHARE: usize = 1 << 20;

/// Frames that are still to come claim this much at a time, so that others get theirs in between.
const STEP: usize = 1 << 20;

/// Unfinished frames from one address that may hold or wait for [`LoginMemory`] at the same time.
const UNFINISHED_PER_ADDRESS: usize = 8;

/// A budget of bytes. Claims are served in the order they were made.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    free: Arc<Semaphore>,
    total: usize,
    /// Claims that wait.
    waiting: Arc<AtomicUsize>,
}

/// Memory of requests. Produce requests wait for room in the WAL and have a budget of their own, so that fetches, commits
/// and heartbeats never queue behind them. What is decoded comes from a third: whoever holds a frame waits there only for
/// those who hold all that they need, never for another frame. What long polls keep while they wait comes from a fourth, where
/// nobody waits, and what large replies take from a fifth.
#[derive(Clone, Debug)]
pub(crate) struct RequestMemory {
    produces: FrameMemory,
    others: FrameMemory,
    decoded: Budget,
    waiting: Budget,
    replies: Budget,
}

impl RequestMemory {
    /// `total` bytes for all.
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

    /// Where the frame of a request claims, by its API's key.
    pub(crate) fn of_frame(&self, api_key: i16) -> &FrameMemory {
        if api_key == PRODUCE { &self.produces } else { &self.others }
    }

    /// Where a request whose frame is here claims what it becomes when it is decoded, once.
    pub(crate) fn decoded(&self) -> &Budget {
        &self.decoded
    }

    /// Where a request that gave all that back claims what it keeps for a long wait.
    pub(crate) fn waiting(&self) -> &Budget {
        &self.waiting
    }

    /// Waits until there is memory for a reply of `bytes` that carries no records. A very large one claims an eighth of what there is for
    /// all, so that it neither waits for all others nor they for it.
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
    /// Places for unfinished frames, of the addresses that have some.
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

    /// Where a frame of `size` bytes claims.
    pub(crate) fn of_frame(&self, size: usize) -> &FrameMemory {
        if size <= SMALL_FRAME_BYTES { &self.small } else { &self.large }
    }

    /// Where a request claims its decoded size.
    pub(crate) fn decoded(&self) -> &Budget {
        &self.decoded
    }
}

/// Produce's API key.
const PRODUCE: i16 = 0;

/// Memory of frames. Those that are still to come wait for each other before they queue with the rest, and leave a quarter to it: whoever
/// announces megabytes and sends none, a thousand times over, holds up nobody whose requests are there.
#[derive(Clone, Debug)]
pub(crate) struct FrameMemory {
    all: Budget,
    /// What frames hold of `all` that were still to come.
    coming: Budget,
}

impl FrameMemory {
    fn new(total: usize) -> Self {
        Self { all: Budget::new(total), coming: Budget::new(total / 4 * 3) }
    }

    /// Waits until there is memory for a frame of `size` bytes, whether the `whole` of it is there already or not. The largest ones claim
    /// all that frames to come may hold.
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

/// What a frame holds of its budget, and of what is there for those to come.
pub(crate) type FrameClaim = [Claim; 2];

/// Memory of fetched records that are not sent yet. What the store is asked for has a budget of its own: consumers at
/// the tail never wait for a store that is slow or away.
#[derive(Clone, Debug)]
pub(crate) struct FetchMemory {
    /// Of what caches hold.
    pub(crate) cached: Budget,
    /// Of what the store is asked for.
    pub(crate) cold: Budget,
}

impl FetchMemory {
    /// `total` bytes for all.
    pub(crate) fn new(total: usize) -> Self {
        Self { cached: Budget::new(total / 2), cold: Budget::new(total - total / 2) }
    }

    /// Bytes that are claimed now.
    pub(crate) fn claimed(&self) -> usize {
        self.cached.claimed() + self.cold.claimed()
    }
}

/// Claimed bytes; given back on drop.
#[derive(Debug, Default)]
pub(crate) enum Claim {
    #[default]
    Nothing,
    Own(Held),
    /// Has a part in what is [`Common`].
    Part(Arc<Held>),
}

/// Claimed bytes of several; given back when the last one who has a part in them is gone.
#[derive(Debug)]
pub(crate) struct Common(Option<Arc<Held>>);

impl Common {
    /// One more who has a part.
    pub(crate) fn part(&self) -> Claim {
        self.0.clone().map_or(Claim::Nothing, Claim::Part)
    }
}

#[derive(Debug)]
pub(crate) struct Held {
    permit: OwnedSemaphorePermit,
    waiting: Arc<AtomicUsize>,
}

/// A claim that waits; it is counted until it has its bytes, or gives up.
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
    /// A budget of `total` bytes.
    pub(crate) fn new(total: usize) -> Self {
        let total = total.min(u32::MAX as usize);
        Self { free: Arc::new(Semaphore::new(total)), total, waiting: Arc::default() }
    }

    /// Waits until `bytes` are free. More than the whole budget is claimed as the whole budget, so
    /// that the largest request runs alone instead of never.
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

    /// Claims as much of `bytes` as is free now, and waits only while not even [`LEAST_SHARE`] is.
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

    /// Whether others wait for what it holds.
    pub(crate) fn is_wanted(&self) -> bool {
        self.bytes() > 0 && self.held().is_some_and(|held| held.waiting.load(Ordering::Relaxed) > 0)
    }

    /// Takes over what `other` claimed of the same budget.
    fn merge(&mut self, other: Self) {
        match (&mut *self, other) {
            (Self::Own(held), Self::Own(other)) => held.permit.merge(other.permit),
            (Self::Nothing, other) => *self = other,
            (_, other) => debug_assert!(other.held().is_none(), "what is common does not grow"),
        }
    }

    /// Gives back all but `bytes`, unless others have a part in it.
    pub(crate) fn shrink(&mut self, bytes: usize) {
        if let Self::Own(Held { permit, .. }) = self {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }

    /// Makes it one for several.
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
    async fn a_claim_waits_for_what_others_give_back() {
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
    async fn what_is_common_is_given_back_with_its_last_part() {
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
    async fn others_go_on_while_produces_wait_and_no_frame_waits_for_another_one_to_be_decoded() {
        let memory = RequestMemory::new(8 << 20);
        let produces = memory.of_frame(PRODUCE);
        let first = produces.claim(6 << 20, false).await;
        let mut second = Box::pin(produces.claim(2 << 20, false));
        assert!(futures::poll!(&mut second).is_pending());
        let _fetch = memory.of_frame(1).claim(100, true).await;
        // As many as there are frames: none holds a part of what another one waits for.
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
    async fn frames_to_come_wait_for_each_other_and_hold_up_none_that_is_there() {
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
