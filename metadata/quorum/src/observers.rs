//! Observers: brokers that follow the log without being quorum members. Each controller tracks those that
//! fetch from it.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_types::{LogIndex, NodeId};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::network::{Peer, Request, Response};
use crate::quorum::Quorum;

/// As in Kafka, an observer is removed after this long without a fetch.
const FORGET_AFTER: Duration = Duration::from_secs(300);
/// The maximum number of observers that are tracked or reported, so that they fit in one response. Above the
/// limit, the longest silent observer is dropped.
const MOST: usize = 1_000;
/// How long another controller may take to name its observers.
const ANSWER_LIMIT: Duration = Duration::from_millis(300);

/// A broker that follows the log without being a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observer {
    /// The broker.
    pub node: NodeId,
    /// The last entry that it has.
    pub end: LogIndex,
    /// The time since its last fetch. An idle observer fetches every few seconds.
    pub silent: Duration,
}

/// The observers that fetch from this controller.
#[derive(Debug, Default)]
pub(crate) struct Observers(Mutex<BTreeMap<NodeId, LastFetch>>);

#[derive(Clone, Copy, Debug)]
struct LastFetch {
    end: LogIndex,
    at: Instant,
}

impl Observers {
    /// Records that `node` has fetched the entries after `end`.
    pub(crate) fn record_fetch(&self, node: NodeId, end: LogIndex) {
        let mut observers = self.lock();
        observers.insert(node, LastFetch { end, at: Instant::now() });
        if observers.len() > MOST {
            let silent = observers.iter().min_by_key(|(_, fetch)| fetch.at).map(|(node, _)| *node);
            silent.and_then(|node| observers.remove(&node));
        }
    }

    /// The current observers.
    pub(crate) fn list(&self) -> Vec<Observer> {
        let mut observers = self.lock();
        observers.retain(|_, fetch| fetch.at.elapsed() < FORGET_AFTER);
        let known = observers.iter();
        known
            .map(|(node, fetch)| Observer { node: *node, end: fetch.end, silent: fetch.at.elapsed() })
            .collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, LastFetch>> {
        self.0.lock()
    }
}

impl Quorum {
    /// All observers, by node: each controller that answers in time is asked for its own.
    pub(crate) async fn observers(&self) -> Vec<Observer> {
        let members = self.members();
        let others = members.iter().filter(|member| member.node != self.node());
        let answers = join_all(others.map(|member| self.observers_of(member))).await;
        let found = answers.into_iter().flatten().chain(self.inner().observers.list());
        let found = found.filter(|observer| members.iter().all(|member| member.node != observer.node));
        latest(found)
    }

    async fn observers_of(&self, member: &Peer) -> Vec<Observer> {
        match self.inner().network.call(member, Request::Observers, ANSWER_LIMIT).await {
            Ok(Response::Observers(observers)) => observers,
            // The controller is unavailable, or its release does not track observers.
            Ok(_) | Err(_) => Vec::new(),
        }
    }
}

/// Keeps each broker's latest fetch. A broker that has switched controllers is known to both.
fn latest(found: impl Iterator<Item = Observer>) -> Vec<Observer> {
    let mut latest = BTreeMap::<NodeId, Observer>::new();
    for observer in found {
        let known = latest.entry(observer.node).or_insert(observer);
        if observer.silent < known.silent {
            *known = observer;
        }
    }
    latest.into_values().take(MOST).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_observer_expires_when_it_stops_fetching() {
        let observers = Observers::default();
        observers.record_fetch(NodeId(7), LogIndex(3));
        tokio::time::sleep(FORGET_AFTER / 2).await;
        observers.record_fetch(NodeId(8), LogIndex(4));
        let silent = FORGET_AFTER / 2;
        let seven = Observer { node: NodeId(7), end: LogIndex(3), silent };
        let eight = Observer { node: NodeId(8), end: LogIndex(4), silent: Duration::ZERO };
        assert_eq!(observers.list(), [seven, eight]);
        tokio::time::sleep(FORGET_AFTER / 2).await;
        assert_eq!(observers.list(), [Observer { silent, ..eight }]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_observers_is_limited() {
        let observers = Observers::default();
        for node in 0..=u32::try_from(MOST).expect("small") {
            observers.record_fetch(NodeId(node), LogIndex(1));
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        let known = observers.list();
        assert_eq!((known.len(), known[0].node), (MOST, NodeId(1)));
    }

    #[test]
    fn the_most_recent_report_about_an_observer_wins() {
        let seen = |end, silent| Observer {
            node: NodeId(7),
            end: LogIndex(end),
            silent: Duration::from_secs(silent),
        };
        assert_eq!(latest([seen(3, 9), seen(8, 1), seen(5, 4)].into_iter()), [seen(8, 1)]);
    }
}
