//! Connections that have not authenticated yet, and which of them is closed when a port is full.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

/// The connections of one port that may be closed to admit a new one. Cheap to clone.
///
/// The victim is the oldest connection of the address that has the most, so a flood from one address displaces only itself.
#[derive(Clone, Debug, Default)]
pub struct PendingConnections(Arc<Mutex<Queues>>);

/// A client's address; `None` where the transport has none.
type Source = Option<IpAddr>;

#[derive(Debug, Default)]
struct Queues {
    /// Connections by source, in the order of arrival.
    by_source: BTreeMap<Source, BTreeMap<u64, CancellationToken>>,
    count: usize,
    next_turn: u64,
}

/// One connection among the [`PendingConnections`]. Drop it when the connection has authenticated or closed.
#[derive(Debug)]
pub struct PendingSlot {
    all: PendingConnections,
    source: Source,
    turn: AtomicU64,
    evicted: CancellationToken,
}

/// Protects a connection from eviction. When it is dropped, the connection counts as the newest one.
#[derive(Debug)]
pub struct BusyGuard<'a>(&'a PendingSlot);

impl PendingConnections {
    /// Adds a connection. The caller enforces a limit with [`evict`](Self::evict).
    pub fn add(&self, address: Option<IpAddr>) -> PendingSlot {
        let (source, evicted) = (address.map(source_of), CancellationToken::new());
        let turn = AtomicU64::new(self.lock().push(source, evicted.clone()));
        PendingSlot { all: self.clone(), source, turn, evicted }
    }

    /// Adds a connection, and evicts others so that there are at most `limit`.
    pub fn admit(&self, address: Option<IpAddr>, limit: usize) -> PendingSlot {
        while self.count() >= limit && self.evict() {}
        self.add(address)
    }

    /// Tells one connection to close; false if there is none.
    pub fn evict(&self) -> bool {
        let mut queues = self.lock();
        let oldest = queues.by_source.iter().filter_map(|(source, queue)| {
            queue.first_key_value().map(|(turn, _)| (queue.len(), Reverse(*turn), *source))
        });
        let Some((_, Reverse(turn), source)) = oldest.max() else { return false };
        queues.remove(source, turn).inspect(CancellationToken::cancel).is_some()
    }

    /// The number of connections that can be evicted.
    pub fn count(&self) -> usize {
        self.lock().count
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.0.lock()
    }
}

/// One IPv6 host can use any address of its /64 network.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

impl Queues {
    fn push(&mut self, source: Source, evicted: CancellationToken) -> u64 {
        self.next_turn += 1;
        self.count += 1;
        self.by_source.entry(source).or_default().insert(self.next_turn, evicted);
        self.next_turn
    }

    fn remove(&mut self, source: Source, turn: u64) -> Option<CancellationToken> {
        let queue = self.by_source.get_mut(&source)?;
        let evicted = queue.remove(&turn)?;
        if queue.is_empty() {
            self.by_source.remove(&source);
        }
        self.count -= 1;
        Some(evicted)
    }
}

impl PendingSlot {
    /// Resolves when the connection has to close.
    pub async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Protects the connection while it is being served. The caller limits how many are busy.
    pub fn busy(&self) -> BusyGuard<'_> {
        self.leave(&mut self.all.lock());
        BusyGuard(self)
    }

    /// Records activity: the connection counts as the newest one.
    pub fn touch(&self) {
        let mut queues = self.all.lock();
        self.leave(&mut queues);
        if !self.evicted.is_cancelled() {
            self.turn.store(queues.push(self.source, self.evicted.clone()), Ordering::Relaxed);
        }
    }

    fn leave(&self, queues: &mut Queues) {
        queues.remove(self.source, self.turn.load(Ordering::Relaxed));
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        self.leave(&mut self.all.lock());
    }
}

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.touch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn evicted<const N: usize>(slots: &[PendingSlot; N]) -> [bool; N] {
        slots.each_ref().map(|slot| slot.evicted.is_cancelled())
    }

    #[test]
    fn the_oldest_connection_of_the_address_with_the_most_is_evicted() {
        let pending = PendingConnections::default();
        let addresses = ["192.0.2.1", "2001:db8::1", "2001:db8::2", "2001:db8::3", "192.0.2.2"];
        let slots = addresses.map(|address| pending.admit(address.parse().ok(), 3));
        assert_eq!(evicted(&slots), [false, true, true, false, false]);
        assert!(pending.evict() && evicted(&slots)[0], "among equals the oldest");
        drop(slots);
        assert!(pending.count() == 0 && !pending.evict());
    }

    #[test]
    fn a_busy_connection_is_not_evicted_and_then_counts_as_the_newest() {
        let pending = PendingConnections::default();
        let slots = [(); 3].map(|()| pending.add(None));
        let busy = slots[0].busy();
        assert!(pending.evict());
        drop(busy);
        slots[1].touch();
        assert!(pending.evict());
        assert_eq!((evicted(&slots), pending.count()), ([false, true, true], 1));
    }
}
