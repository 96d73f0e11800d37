//! Which controller a broker uses. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_types::NodeId;
use tokio::time::Instant;

/// How long a controller is avoided after it has failed or lagged.
const AVOID_FOR: Duration = Duration::from_secs(10);

/// The known controllers.
#[derive(Default)]
pub(super) struct Controllers {
    pub(super) known: BTreeSet<NodeId>,
    /// The controller that gets the next request.
    pub(super) current: Option<NodeId>,
    /// The controller that failed last. Other controllers are tried before it.
    pub(super) given_up: Option<NodeId>,
    avoided_until: BTreeMap<NodeId, Instant>,
}

impl Controllers {
    /// Notes that a request to `node` has failed. Returns whether another controller should be tried without a pause.
    pub(super) fn leave(&mut self, node: NodeId, now: Instant) -> bool {
        // Another task may have found a better one already.
        if self.current == Some(node) {
            self.current = None;
            self.given_up = Some(node);
        }
        let is_first_failure = !self.is_avoided(node, now);
        self.avoided_until.insert(node, now + AVOID_FOR);
        is_first_failure && self.known.iter().any(|other| !self.is_avoided(*other, now))
    }

    /// Selects one of the controllers that are `up_to_date`. Without any, as during an election, nothing changes.
    pub(super) fn select(&mut self, broker: NodeId, up_to_date: &[NodeId], now: Instant) -> Option<NodeId> {
        let fallback = self.current.filter(|node| up_to_date.contains(node)).or(pick(broker, up_to_date))?;
        self.avoided_until.retain(|_, until| *until > now);
        let lagging = self.known.iter().filter(|node| !up_to_date.contains(node));
        self.avoided_until.extend(lagging.map(|node| (*node, now + AVOID_FOR)));
        let stable: Vec<_> = up_to_date.iter().copied().filter(|node| !self.is_avoided(*node, now)).collect();
        self.current = pick(broker, &stable).or(Some(fallback));
        self.current
    }

    fn is_avoided(&self, node: NodeId, now: Instant) -> bool {
        self.avoided_until.get(&node).is_some_and(|until| *until > now)
    }
}

/// Fibonacci hashing, which spreads regularly numbered brokers more evenly than a random choice.
fn pick(broker: NodeId, candidates: &[NodeId]) -> Option<NodeId> {
    let fraction = u64::from(broker.get().wrapping_mul(0x9e37_79b9));
    candidates.get(((fraction * candidates.len() as u64) >> 32) as usize).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    #[test]
    fn brokers_are_spread_evenly_whatever_the_step_between_their_ids() {
        for (step, candidates) in [(1, &ALL[..]), (3, &ALL), (10, &ALL), (100, &ALL), (2, &ALL[1..])] {
            for node in candidates {
                let share = (1..=100).filter(|n| pick(NodeId(n * step), candidates) == Some(*node)).count();
                assert!(share.abs_diff(100 / candidates.len()) <= 5, "{share} with step {step}");
            }
        }
    }

    #[test]
    fn a_controller_that_lagged_is_used_again_later_or_as_the_last_resort() {
        let (broker, now) = (NodeId(8), Instant::now());
        let mut controllers = Controllers { known: ALL.into(), ..Controllers::default() };
        assert_eq!(controllers.select(broker, &[], now), None);
        assert_eq!(controllers.select(broker, &ALL, now), Some(ALL[2]));
        assert_eq!(controllers.select(broker, &ALL[..2], now), Some(ALL[1]));
        assert_eq!(controllers.select(broker, &ALL, now + AVOID_FOR / 2), Some(ALL[1]));
        let now = now + AVOID_FOR;
        assert_eq!(controllers.select(broker, &ALL, now), Some(ALL[2]));
        assert_eq!(ALL.map(|node| controllers.leave(node, now)), [true, true, false]);
        assert_eq!(controllers.select(broker, &ALL[..1], now), Some(ALL[0]));
    }
}
