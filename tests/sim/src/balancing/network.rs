//! The course of each network fault, with its bounds: writes resume in time, and no healthy broker is fenced or marked.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_types::{BrokerEpoch, NodeId, Symptom};
use tokio::time::sleep;

use super::bounds::{Checked, Phase};
use super::scripts::{Script, wait};
use crate::journal;
use crate::machine::Order;
use crate::operator::until;

/// The seconds within which the partitions of a broker that cannot work must have moved.
const RELIEF_SECONDS: u64 = 15;
/// How long a lasting fault continues after that.
const FAULT_SECONDS: u64 = 30;
/// The seconds within which the mark of a broker must have been cleared after its fault has ended.
const RETURN_SECONDS: u64 = 60;
/// How long a producer may wait while a broker restarts.
const RESTART_WAIT: Duration = Duration::from_secs(5);
/// How long a producer may wait after the network has returned.
const RECONNECT_SECONDS: u64 = 10;

/// A network fault that a run injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkFault {
    /// Name lookups take 5 s or never end, and a broker's connections break.
    SlowLookups,
    /// One broker's link passes only small messages.
    SmallMessages,
    /// The same happens to the active controller.
    SmallMessagesOfController,
    /// One broker cannot reach the store.
    OneWithoutStore,
    /// No broker can reach the store.
    AllWithoutStore,
    /// All links fail. Those between the controllers return several seconds before the others.
    SwitchReboot,
    /// The links of most brokers fail, while the quorum keeps its majority.
    MostBrokersSilent,
}

impl NetworkFault {
    /// All faults. Consecutive seeds run them in this order.
    pub const ALL: [Self; 7] = [
        Self::SlowLookups,
        Self::SmallMessages,
        Self::SmallMessagesOfController,
        Self::OneWithoutStore,
        Self::AllWithoutStore,
        Self::SwitchReboot,
        Self::MostBrokersSilent,
    ];
}

impl Script<'_> {
    pub(super) async fn network(&self, fault: NetworkFault) -> Checked {
        let controller = self.controller().ok_or("the quorum has no leader")?;
        let others = self.brokers_except(controller);
        let other = others[self.world.random.below(others.len() as u64) as usize];
        let before = self.epochs();
        let sick = match fault {
            NetworkFault::SlowLookups => self.slow_lookups(other).await.map(|()| Some(other)),
            NetworkFault::SmallMessages => self.small_messages(other).await.map(|()| Some(other)),
            NetworkFault::SmallMessagesOfController => {
                self.small_messages(controller).await.map(|()| Some(controller))
            }
            NetworkFault::OneWithoutStore => {
                self.one_without_store(self.world.first_node()).await.map(|()| None)
            }
            NetworkFault::AllWithoutStore => self.all_without_store().await.map(|()| None),
            NetworkFault::SwitchReboot => self.switch_reboot(controller).await.map(|()| None),
            NetworkFault::MostBrokersSilent => self.most_brokers_silent(controller).await.map(|()| None),
        }?;
        let after = self.epochs();
        let fenced: Vec<_> = before
            .keys()
            .filter(|node| Some(**node) != sick && before.get(node) != after.get(node))
            .collect();
        self.phase("the end")
            .require(fenced.is_empty(), || format!("the healthy brokers {fenced:?} were fenced"))
    }

    /// The registrations of the live brokers.
    fn epochs(&self) -> BTreeMap<NodeId, BrokerEpoch> {
        let Some(image) = self.world.newest_image() else { return BTreeMap::new() };
        image.brokers().filter(|broker| broker.is_live()).map(|broker| (broker.node, broker.epoch)).collect()
    }

    /// Every roll and every takeover needs new connections.
    async fn slow_lookups(&self, node: NodeId) -> Checked {
        let phase = self.phase("slow lookups");
        let delay = if self.world.random.below(2) == 0 { 5 } else { 3_600 };
        self.world.network.set_lookup_delay(Duration::from_secs(delay));
        self.world.network.reset(node);
        wait(10).await;
        self.world.machines[&node].order(Order::Kill { down: Duration::from_secs(20) });
        wait(RELIEF_SECONDS).await;
        self.all_acknowledge(&phase)?;
        self.world.network.set_lookup_delay(Duration::ZERO);
        phase.waited_at_most(RESTART_WAIT)
    }

    async fn small_messages(&self, node: NodeId) -> Checked {
        let phase = self.phase("small messages only");
        self.world.network.set_small_messages_only(node, true);
        self.is_relieved(&phase, node, Symptom::NoNetwork).await?;
        phase.waited_at_most(Duration::from_secs(RELIEF_SECONDS))?;
        self.world.network.set_small_messages_only(node, false);
        self.returns(node).await
    }

    async fn one_without_store(&self, node: NodeId) -> Checked {
        let phase = self.phase("one broker without the store");
        self.world.machines[&node].set_store_reachable(false);
        self.is_relieved(&phase, node, Symptom::NoStore).await?;
        phase.waited_at_most(RESTART_WAIT)?;
        let spooled = self.world.newest_image().map_or(0, |image| image.backlog().count());
        phase.require(spooled == 0, || format!("{spooled} objects are still only in the spools"))?;
        self.world.machines[&node].set_store_reachable(true);
        self.returns(node).await
    }

    async fn all_without_store(&self) -> Checked {
        let phase = self.phase("all brokers without the store");
        for is_reachable in [false, true] {
            self.world.machines.values().for_each(|machine| machine.set_store_reachable(is_reachable));
            let is_marked = until(Duration::from_secs(FAULT_SECONDS), || !self.degraded().is_empty()).await;
            phase.require(!is_marked, || format!("the marks are {:?}", self.degraded()))?;
        }
        phase.moved_at_most(0, 0)
    }

    /// The late links are down for longer than a session after the quorum has a leader again, whichever controller that is.
    async fn switch_reboot(&self, controller: NodeId) -> Checked {
        let (phase, seconds) = (self.phase("switch reboot"), 4 + self.world.random.below(30));
        self.set_links_cut(&self.brokers, true);
        wait(seconds).await;
        let follower = NodeId(controller.0 % self.world.scenario.controllers + 1);
        self.world.network.set_cut(controller, follower, false);
        self.world.network.set_cut(follower, controller, false);
        wait(4).await;
        self.reconnects(&phase, seconds + 4).await
    }

    async fn most_brokers_silent(&self, controller: NodeId) -> Checked {
        let (phase, seconds) = (self.phase("most brokers are silent"), 10 + self.world.random.below(30));
        let follower = NodeId(controller.0 % self.world.scenario.controllers + 1);
        let mut silent = self.brokers_except(controller);
        silent.retain(|node| *node != follower);
        self.set_links_cut(&silent, true);
        wait(seconds).await;
        // One broker is later than the others.
        self.set_links_cut(&silent, false);
        self.set_links_cut(&silent[..1], true);
        wait(4).await;
        self.reconnects(&phase, seconds + 4).await
    }

    fn set_links_cut(&self, nodes: &[NodeId], is_cut: bool) {
        for &node in nodes {
            for other in self.brokers_except(node) {
                self.world.network.set_cut(node, other, is_cut);
                self.world.network.set_cut(other, node, is_cut);
            }
        }
    }

    async fn reconnects(&self, phase: &Phase<'_>, outage_seconds: u64) -> Checked {
        self.world.network.heal();
        let is_marked = until(Duration::from_secs(FAULT_SECONDS), || !self.degraded().is_empty()).await;
        phase.require(!is_marked, || format!("the marks are {:?}", self.degraded()))?;
        self.all_acknowledge(phase)?;
        phase.waited_at_most(Duration::from_secs(outage_seconds + RECONNECT_SECONDS))
    }

    /// The broker's partitions move in time, and stay away while the fault lasts. Restore points continue meanwhile.
    async fn is_relieved(&self, phase: &Phase<'_>, node: NodeId, symptom: Symptom) -> Checked {
        wait(RELIEF_SECONDS).await;
        phase.require(self.led_by(node).is_empty(), || format!("broker {node} still leads partitions"))?;
        let (lasting, point) = (self.phase("the fault lasts"), journal::position(self.world));
        wait(FAULT_SECONDS).await;
        let marks = self.degraded();
        lasting.require(marks == [(node, symptom)], || format!("the marks are {marks:?}"))?;
        lasting.require(self.led_by(node).is_empty(), || format!("broker {node} leads partitions again"))?;
        lasting.waited_at_most(Duration::from_secs(2))?;
        self.all_acknowledge(&lasting)?;
        let newest = self.world.newest_image().and_then(|image| image.restore_point());
        lasting.require(newest.is_some_and(|newest| newest.id > point), || {
            "no restore point was written".to_owned()
        })
    }

    async fn returns(&self, node: NodeId) -> Checked {
        let phase = self.phase("the fault has ended");
        let is_cleared = until(Duration::from_secs(RETURN_SECONDS), || self.degraded().is_empty()).await;
        phase.require(is_cleared, || format!("the mark remains after {RETURN_SECONDS} s"))?;
        let leads = until(Duration::from_secs(RETURN_SECONDS), || !self.led_by(node).is_empty()).await;
        phase.require(leads, || format!("broker {node} receives no partitions"))?;
        sleep(Duration::from_secs(5)).await;
        phase.waited_at_most(Duration::from_secs(2))
    }

    /// Every partition has recently acknowledged a batch. The ledger does not know of the batches that still wait.
    fn all_acknowledge(&self, phase: &Phase<'_>) -> Checked {
        let now = self.world.trace.elapsed();
        let ledger = self.traffic.ledger();
        let is_served =
            |partition| ledger.entries(now - RESTART_WAIT..now).any(|it| it.partition == partition);
        let stalled: Vec<usize> = (0..self.partitions).filter(|partition| !is_served(*partition)).collect();
        phase.require(stalled.is_empty(), || format!("the partitions {stalled:?} acknowledge nothing"))
    }
}
