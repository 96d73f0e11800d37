//! Decides which brokers are considered dead.

use std::collections::BTreeMap;

use aquifer_image::{Broker, FenceBroker, Image};
use aquifer_types::{BrokerEpoch, NodeId};

/// After an outage of the network, brokers have as long again to reconnect, up to this limit, in addition to their session. TCP resends
/// a packet at growing intervals, and the ports of a switch do not return together.
const MAX_RECONNECT_MS: u64 = 10_000;
/// How long no broker is fenced while most brokers are silent. Their network has then probably failed, and not their hosts.
const MAJORITY_SILENCE_MS: u64 = 60_000;

/// A controller's record of each broker's last heartbeat, in milliseconds of a monotonic clock.
///
/// Silence is evidence against a broker only if the controller could have heard it:
///
/// | The controller | Consequence |
/// |---|---|
/// | has just become active, or has stalled | All sessions restart. |
/// | is or was cut off from the other nodes | No broker is fenced until all have had time to reconnect. |
/// | hears less than half of the brokers | The same, for up to a minute |
#[derive(Debug, Clone)]
pub struct Liveness {
    session_ms: u64,
    heard: BTreeMap<NodeId, (BrokerEpoch, u64)>,
    checked_ms: Option<u64>,
    /// No broker is fenced for its silence before this time.
    excused_until_ms: u64,
    /// Since when most brokers have been silent.
    majority_silent_ms: Option<u64>,
}

impl Liveness {
    /// Creates an empty record. A broker is considered dead after `session_ms` without a heartbeat.
    pub fn new(session_ms: u64) -> Self {
        Self {
            session_ms,
            heard: BTreeMap::new(),
            checked_ms: None,
            excused_until_ms: 0,
            majority_silent_ms: None,
        }
    }

    /// A heartbeat of a registration has arrived.
    pub fn heard(&mut self, node: NodeId, epoch: BrokerEpoch, now_ms: u64) {
        self.heard.insert(node, (epoch, now_ms));
    }

    /// Gives every broker a full session from the next check on.
    pub fn restart_sessions(&mut self) {
        self.heard.clear();
        self.majority_silent_ms = None;
    }

    /// Records that this controller has been cut off for `outage_ms`, and still is.
    pub fn cut_off(&mut self, outage_ms: u64, now_ms: u64) {
        let until_ms = now_ms + outage_ms.min(MAX_RECONNECT_MS) + self.session_ms;
        self.excused_until_ms = self.excused_until_ms.max(until_ms);
    }

    /// Whether the brokers still have time to reconnect after an outage.
    pub fn excuses_all(&self, now_ms: u64) -> bool {
        now_ms < self.excused_until_ms
    }

    /// The brokers to fence now. Starts the session of each broker that has sent no heartbeat yet.
    ///
    /// Call this several times per session. A gap of more than half a session means that this controller
    /// itself stalled and may have missed heartbeats.
    pub fn due(&mut self, image: &Image, now_ms: u64) -> Vec<FenceBroker> {
        let has_stalled =
            self.checked_ms.is_none_or(|at_ms| now_ms.saturating_sub(at_ms) > self.session_ms / 2);
        self.checked_ms = Some(now_ms);
        if has_stalled {
            self.restart_sessions();
        }
        let mut silences = Vec::new();
        for broker in image.brokers().filter(|broker| broker.is_live()) {
            let heard = self.heard.entry(broker.node).or_insert((broker.epoch, now_ms));
            if heard.0 != broker.epoch {
                *heard = (broker.epoch, now_ms);
            }
            silences.push((broker, now_ms.saturating_sub(heard.1)));
        }
        let expired = silences.iter().filter(|(_, silence_ms)| *silence_ms >= self.session_ms);
        let due: Vec<FenceBroker> = expired.map(|(broker, _)| fence(broker)).collect();

        // Brokers that lose the network together have sent their last heartbeats at different times.
        let silent = silences.iter().filter(|(_, silence_ms)| *silence_ms > self.session_ms / 2).count();
        let is_majority_silent = !due.is_empty() && silent > 1 && 2 * silent > silences.len();
        self.majority_silent_ms = is_majority_silent.then(|| self.majority_silent_ms.unwrap_or(now_ms));
        if let Some(since_ms) = self.majority_silent_ms {
            if now_ms >= since_ms + MAJORITY_SILENCE_MS {
                self.excused_until_ms = now_ms;
                return due;
            }
            self.cut_off(now_ms - since_ms + self.session_ms, now_ms);
        }
        if self.excuses_all(now_ms) { Vec::new() } else { due }
    }

    /// The command that fences a process of `node` that has certainly exited, if it is still registered.
    ///
    /// The process's connections broke, and its address is now closed or belongs to another process.
    /// `instance` is the low half of its incarnation.
    pub fn ended(image: &Image, node: NodeId, instance: u64) -> Option<FenceBroker> {
        let broker = image.broker(node).filter(|broker| broker.is_live())?;
        (broker.incarnation.as_u64_pair().1 == instance).then(|| fence(broker))
    }
}

fn fence(broker: &Broker) -> FenceBroker {
    FenceBroker { node: broker.node, broker_epoch: broker.epoch }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use aquifer_image::{Bootstrap, Command, Endpoint, RegisterBroker, SecurityProtocol};
    use aquifer_types::ClusterId;
    use uuid::Uuid;

    use super::*;

    const SESSION_MS: u64 = 2_000;

    fn apply(image: &mut Image, command: impl Into<Command>) {
        image.apply(image.applied().next(), &command.into()).expect("the test's commands are valid");
    }

    fn register(image: &mut Image, node: u32, incarnation: u128) -> BrokerEpoch {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let (node, incarnation) = (NodeId(node), Uuid::from_u128(incarnation));
        apply(image, RegisterBroker::new(node, incarnation, vec![endpoint], None));
        image.broker_epoch(node).expect("just registered")
    }

    fn cluster() -> (Image, [BrokerEpoch; 2]) {
        let mut image = Image::new();
        apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(1))));
        let epochs = [register(&mut image, 1, 11), register(&mut image, 2, 22)];
        (image, epochs)
    }

    /// Polls every 100 ms until `until`, while broker 1 sends heartbeats. Returns the brokers that were due
    /// for fencing, with the times.
    fn watch(
        liveness: &mut Liveness,
        image: &Image,
        epoch: BrokerEpoch,
        until: u64,
    ) -> Option<(u64, NodeId)> {
        for now in (0..=until).step_by(100) {
            liveness.heard(NodeId(1), epoch, now);
            if let Some(fence) = liveness.due(image, now).first() {
                return Some((now, fence.node));
            }
        }
        None
    }

    #[test]
    fn only_a_broker_without_heartbeats_for_a_session_timeout_is_fenced() {
        let (image, [one, _]) = cluster();
        let mut liveness = Liveness::new(SESSION_MS);
        assert_eq!(watch(&mut liveness, &image, one, 10_000), Some((SESSION_MS, NodeId(2))));
    }

    #[test]
    fn a_fenced_broker_is_fenced_once() {
        let (mut image, [one, two]) = cluster();
        apply(&mut image, FenceBroker { node: NodeId(2), broker_epoch: two });
        let mut liveness = Liveness::new(SESSION_MS);
        assert_eq!(watch(&mut liveness, &image, one, 10_000), None);
    }

    #[test]
    fn a_new_registration_has_a_session_of_its_own() {
        let (mut image, [one, _]) = cluster();
        let mut liveness = Liveness::new(SESSION_MS);
        assert_eq!(watch(&mut liveness, &image, one, SESSION_MS - 100), None);
        let again = register(&mut image, 2, 23);
        liveness.heard(NodeId(1), one, SESSION_MS);
        assert_eq!(liveness.due(&image, SESSION_MS), [], "the silence was the earlier process's");
        // Heartbeats of the earlier registration do not keep the new registration alive.
        assert_ne!(again, one);
    }

    #[test]
    fn a_pause_of_the_controller_fences_no_broker() {
        let (image, [one, two]) = cluster();
        let mut liveness = Liveness::new(SESSION_MS);
        liveness.due(&image, 0);
        liveness.heard(NodeId(1), one, 100);
        liveness.heard(NodeId(2), two, 100);
        assert_eq!(liveness.due(&image, 60_000), []);
        assert_eq!(liveness.due(&image, 60_500), []);
    }

    /// Polls every 100 ms during `period`, while the `audible` brokers send heartbeats. Returns the first brokers that are due.
    fn first_due(
        liveness: &mut Liveness,
        image: &Image,
        audible: &[u32],
        period: Range<u64>,
    ) -> Option<(u64, Vec<u32>)> {
        period.step_by(100).find_map(|now| {
            for broker in image.brokers().filter(|broker| audible.contains(&broker.node.get())) {
                liveness.heard(broker.node, broker.epoch, now);
            }
            let due: Vec<u32> = liveness.due(image, now).iter().map(|fence| fence.node.get()).collect();
            (!due.is_empty()).then_some((now, due))
        })
    }

    fn five_brokers() -> Image {
        let (mut image, _) = cluster();
        (3..=5).for_each(|node| _ = register(&mut image, node, node.into()));
        image
    }

    #[test]
    fn after_an_outage_of_the_controller_the_brokers_have_as_long_again_to_reconnect() {
        for (outage_ms, reconnect_ms) in [(1_000, 1_000), (30_000, MAX_RECONNECT_MS)] {
            let (image, mut liveness) = (five_brokers(), Liveness::new(SESSION_MS));
            liveness.cut_off(outage_ms, 0);
            let due = first_due(&mut liveness, &image, &[1, 2, 3, 4], 0..60_000);
            assert_eq!(due, Some((reconnect_ms + SESSION_MS, vec![5])));
        }
    }

    #[test]
    fn a_silent_minority_is_fenced_after_a_session_and_a_silent_majority_after_a_minute() {
        let image = five_brokers();
        let due = |audible| first_due(&mut Liveness::new(SESSION_MS), &image, audible, 0..100_000);
        assert_eq!(due(&[1, 2, 3]), Some((SESSION_MS, vec![4, 5])));
        assert_eq!(due(&[1, 2]), Some((SESSION_MS + MAJORITY_SILENCE_MS, vec![3, 4, 5])));
    }

    #[test]
    fn the_last_brokers_of_a_returning_majority_are_not_fenced() {
        let (image, mut liveness) = (five_brokers(), Liveness::new(SESSION_MS));
        assert_eq!(first_due(&mut liveness, &image, &[], 0..20_000), None);
        assert_eq!(first_due(&mut liveness, &image, &[1, 2, 3], 20_000..28_000), None);
        assert_eq!(first_due(&mut liveness, &image, &[1, 2, 3, 4, 5], 28_000..60_000), None);
    }

    #[test]
    fn a_process_that_has_exited_is_fenced_immediately_and_its_successor_is_not() {
        let (mut image, [_, two]) = cluster();
        let ended = Liveness::ended(&image, NodeId(2), 22);
        assert_eq!(ended, Some(FenceBroker { node: NodeId(2), broker_epoch: two }));
        register(&mut image, 2, 23);
        assert_eq!(Liveness::ended(&image, NodeId(2), 22), None);
    }
}
