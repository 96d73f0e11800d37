//! The course of each pattern, with its bounds.

use std::f64::consts::TAU;
use std::time::Duration;

use aquifer_image::DrainBroker;
use aquifer_types::{NodeId, Symptom};
use tokio::time::sleep;

use super::Pattern;
use super::bounds::{Checked, PEAK, Phase};
use super::traffic::{BROKER_RATE, Traffic};
use crate::machine::Order;
use crate::operator::{propose, until};
use crate::world::World;

/// The seconds within which the balancer must have responded to a step.
const STEP_SECONDS: u64 = 20;
/// The seconds within which a broker that joins or returns must have its share.
const JOIN_SECONDS: u64 = 30;
/// The seconds within which a broker with a slow disk must have been emptied.
const EMPTYING_SECONDS: u64 = 30;
/// The seconds within which the mark of a broker whose disk has recovered must have been cleared.
const RECOVERY_SECONDS: u64 = 60;
/// The seconds that a phase lasts after its deadline. They contain one window.
const MEASURED_SECONDS: u64 = 13;
/// The seconds that a phase lasts after its deadline if the balancer's long-term averages must have their turn.
const STEADY_SECONDS: u64 = 93;
/// The seconds within which the moves that a crash has caused or interrupted must have ended after the restart.
const FINISHING_SECONDS: u64 = 3;
/// The seconds for which a broker that has crashed every few seconds remains excluded.
const PROBATION_SECONDS: u64 = 30;
/// How long a producer may wait in a cluster without faults.
const WAIT_LIMIT: Duration = Duration::from_secs(2);
/// The number of partitions that become hot together.
const HOT_PARTITIONS: usize = 4;
/// The additional rate of a hot partition.
const HOT_RATE: f64 = 0.5 * BROKER_RATE;
/// The longest time that an operation of a slow disk takes.
const SLOW_DISK_MS: u64 = 300;

pub(super) struct Script<'a> {
    pub(super) world: &'a World,
    pub(super) traffic: &'a Traffic,
    /// The brokers that are there from the start.
    pub(super) brokers: Vec<NodeId>,
    pub(super) partitions: usize,
}

pub(super) async fn wait(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

pub(super) async fn run(world: &World, traffic: &Traffic, pattern: Pattern) -> Checked {
    let (brokers, partitions) =
        ((1..=world.scenario.nodes()).map(NodeId).collect(), world.scenario.partitions);
    let script = Script { world, traffic, brokers, partitions: partitions.unsigned_abs() as usize };
    let warm_up = script.phase("even traffic");
    // The event falls anywhere between two samples.
    sleep(Duration::from_millis(20_000 + world.random.below(2_000))).await;
    warm_up.moved_at_most(0, 0)?;
    match pattern {
        Pattern::Steps => script.steps().await,
        Pattern::Waves => script.waves().await,
        Pattern::Bursts => script.bursts().await,
        Pattern::Giant => script.giant().await,
        Pattern::SlowDisk => script.slow_disk().await,
        Pattern::AllDisksSlow => script.all_disks_slow().await,
        Pattern::NewController => script.new_controller().await,
        Pattern::ControllerCrash => script.controller_crash().await,
        Pattern::ScaleOut => script.scale_out().await,
        Pattern::Flapping => script.flapping().await,
        Pattern::Network(fault) => script.network(fault).await,
    }
}

impl Script<'_> {
    pub(super) fn phase(&self, name: &'static str) -> Phase<'_> {
        Phase::begin(self.world, self.traffic, name)
    }

    pub(super) fn brokers_except(&self, node: NodeId) -> Vec<NodeId> {
        self.brokers.iter().copied().filter(|other| *other != node).collect()
    }

    pub(super) fn led_by(&self, node: NodeId) -> Vec<usize> {
        let ledger = self.traffic.ledger();
        (0..self.partitions).filter(|partition| ledger.leaders[*partition] == node).collect()
    }

    /// Makes some partitions of a broker hot, and returns all others to their initial rates.
    fn heat(&self, node: NodeId) {
        let count =
            HOT_PARTITIONS * usize::from(self.world.scenario.weight(node) / aquifer_image::DEFAULT_WEIGHT);
        let hot: Vec<usize> = self.led_by(node).into_iter().take(count).collect();
        self.traffic.set(|partition, rate| if hot.contains(&partition) { rate + HOT_RATE } else { rate });
    }

    pub(super) fn degraded(&self) -> Vec<(NodeId, Symptom)> {
        self.world.newest_image().map_or(Vec::new(), |image| image.degraded_brokers().collect())
    }

    pub(super) fn controller(&self) -> Option<NodeId> {
        self.world.leader().map(|leader| leader.node())
    }

    async fn steps(&self) -> Checked {
        let (first, node) = (self.phase("first step"), self.world.first_node());
        self.heat(node);
        wait(STEP_SECONDS + MEASURED_SECONDS).await;
        first.moved_at_most(self.partitions / 2, 1)?;
        first.balanced_after(STEP_SECONDS, &self.brokers)?;

        let second = self.phase("second step");
        self.heat(self.brokers_except(node)[0]);
        wait(STEP_SECONDS + STEADY_SECONDS).await;
        second.moved_at_most(self.partitions / 2, 1)?;
        second.balanced_after(STEP_SECONDS, &self.brokers)?;
        first.waited_at_most(WAIT_LIMIT)
    }

    /// The balancer may follow the first waves, but must then stop.
    async fn waves(&self) -> Checked {
        let (phase, period) = (self.phase("waves"), (20 + self.world.random.below(70)) as f64);
        let leaders = self.traffic.ledger().leaders.clone();
        for second in 0..240 {
            let turns =
                |node: NodeId| f64::from(second) / period + f64::from(node.0) / self.brokers.len() as f64;
            self.traffic.set(|partition, rate| rate * (1.0 + 0.8 * (TAU * turns(leaders[partition])).sin()));
            wait(1).await;
        }
        phase.moved_at_most(self.partitions, 3)?;
        phase.at_rest_after(150)?;
        phase.waited_at_most(WAIT_LIMIT)
    }

    async fn bursts(&self) -> Checked {
        let phase = self.phase("bursts");
        for &node in self.brokers.iter().cycle().take(6) {
            self.heat(node);
            wait(2 + self.world.random.below(4)).await;
            self.traffic.set(|_, rate| rate);
            wait(10 + self.world.random.below(10)).await;
        }
        phase.moved_at_most(0, 0)
    }

    /// The giant stays where it is, and gets its broker nearly to itself.
    async fn giant(&self) -> Checked {
        let (phase, node) = (self.phase("giant partition"), self.world.first_node());
        let giant = self.led_by(node)[0];
        self.traffic.set(|partition, rate| if partition == giant { 2.5 * BROKER_RATE } else { rate });
        wait(STEP_SECONDS + STEADY_SECONDS).await;
        phase.moved_at_most(self.partitions / 2, 1)?;
        phase
            .require(phase.moves().iter().all(|it| it.partition != giant), || "the giant moved".to_owned())?;
        for span in phase.windows(STEP_SECONDS) {
            let ledger = self.traffic.ledger();
            let own: f64 =
                ledger.entries(span.clone()).filter(|it| it.partition == giant).map(|it| it.bytes).sum();
            let ratio = ledger.led(span)[&node] / own;
            phase.require(ratio <= PEAK, || format!("its broker has {ratio:.2} times its traffic"))?;
        }
        phase.balanced_after(STEP_SECONDS, &self.brokers_except(node))
    }

    async fn slow_disk(&self) -> Checked {
        let (slow, node) = (self.phase("slow disk"), self.world.first_node());
        self.set_disk_latency_ms(node, SLOW_DISK_MS);
        wait(EMPTYING_SECONDS + STEP_SECONDS + MEASURED_SECONDS).await;
        let degraded = self.degraded();
        slow.require(degraded == [(node, Symptom::SlowDisk)], || format!("the marks are {degraded:?}"))?;
        slow.moved_at_most(self.partitions / 2, 1)?;
        slow.carries_after(EMPTYING_SECONDS + STEP_SECONDS, (node, &self.brokers), 0.0..=0.0)?;
        slow.balanced_after(EMPTYING_SECONDS, &self.brokers_except(node))?;

        let recovery = self.phase("recovery of the disk");
        self.set_disk_latency_ms(node, self.world.scenario.disk_latency_ms);
        let is_cleared = until(Duration::from_secs(RECOVERY_SECONDS), || self.degraded().is_empty()).await;
        recovery.require(is_cleared, || format!("the mark remains after {RECOVERY_SECONDS} s"))?;
        recovery.moved_at_most(0, 0)?;
        self.takes_its_share(&self.phase("return of the broker"), node, &self.brokers).await
    }

    async fn all_disks_slow(&self) -> Checked {
        let phase = self.phase("all disks slow");
        self.brokers.iter().for_each(|node| self.set_disk_latency_ms(*node, SLOW_DISK_MS));
        let is_marked = until(Duration::from_secs(60), || !self.degraded().is_empty()).await;
        phase.require(!is_marked, || format!("the marks are {:?}", self.degraded()))?;
        phase.moved_at_most(0, 0)
    }

    /// A new controller has no measurements, so the time for the step begins again.
    async fn new_controller(&self) -> Checked {
        let step = self.step_in_progress().await;
        let interrupted = self.phase("new controller during a step");
        self.transfer_lead(&interrupted).await?;
        wait(STEP_SECONDS + MEASURED_SECONDS).await;
        step.moved_at_most(self.partitions / 2, 1)?;
        interrupted.balanced_after(STEP_SECONDS, &self.brokers)?;

        let balanced = self.phase("new controller of a balanced cluster");
        self.transfer_lead(&balanced).await?;
        wait(STEP_SECONDS + MEASURED_SECONDS).await;
        balanced.moved_at_most(0, 0)
    }

    /// The controller is a broker too. Other brokers take over its partitions, and it gets partitions again after its restart.
    async fn controller_crash(&self) -> Checked {
        let step = self.step_in_progress().await;
        let machine = &self.world.machines[&self.controller().ok_or("the quorum has no leader")?];
        machine.order(Order::CutPower { down: Duration::from_secs(1 + self.world.random.below(8)) });
        wait(1).await;
        let is_back = until(Duration::from_secs(30), || machine.process().is_some()).await;
        step.require(is_back, || self.world.states())?;
        let restart = self.phase("restart of the controller");
        // The takeover and the interrupted round may still be moving partitions. They do not count as a response to the restart.
        wait(FINISHING_SECONDS).await;
        let response = self.phase("response to the restart");
        wait(JOIN_SECONDS + MEASURED_SECONDS - FINISHING_SECONDS).await;
        step.moved_at_most(self.partitions * 3 / 2, 3)?;
        response.moved_at_most(self.partitions / 2, 1)?;
        restart.balanced_after(JOIN_SECONDS, &self.brokers)
    }

    async fn scale_out(&self) -> Checked {
        let (joining, new) = (self.phase("scale-out"), NodeId(self.world.scenario.nodes() + 1));
        let mut brokers = [self.brokers.as_slice(), &[new]].concat();
        self.world.machines[&new].order(Order::Start);
        self.takes_its_share(&joining, new, &brokers).await?;

        let (draining, node) = (self.phase("drain"), self.world.first_node());
        propose(self.world, DrainBroker { node, for_good: false }).await;
        wait(STEP_SECONDS + MEASURED_SECONDS).await;
        brokers.retain(|other| *other != node);
        draining.moved_at_most(self.partitions / 2, 1)?;
        draining.require(self.led_by(node).is_empty(), || format!("broker {node} still leads partitions"))?;
        draining.balanced_after(STEP_SECONDS, &brokers)?;
        joining.waited_at_most(WAIT_LIMIT)
    }

    async fn flapping(&self) -> Checked {
        let (node, period) = (NodeId(self.world.scenario.nodes()), 6 + self.world.random.below(4));
        self.flap(node, period, 4 * period).await;
        let step = self.phase("step beside a flapping broker");
        self.heat(self.brokers[0]);
        self.flap(node, period, STEP_SECONDS + MEASURED_SECONDS).await;
        step.moved_at_most(self.partitions / 2, 1)?;
        step.require(self.led_by(node).is_empty(), || format!("broker {node} leads partitions"))?;
        step.balanced_after(STEP_SECONDS, &self.brokers_except(node))?;

        wait(PROBATION_SECONDS - period).await;
        let stable = self.phase("the broker stays up");
        wait(JOIN_SECONDS + MEASURED_SECONDS).await;
        stable.moved_at_most(self.partitions / 2, 1)?;
        stable.balanced_after(JOIN_SECONDS, &self.brokers)
    }

    /// Kills a broker every `period` seconds, for at least `seconds`.
    async fn flap(&self, node: NodeId, period: u64, seconds: u64) {
        for _ in 0..seconds.div_ceil(period) {
            self.world.machines[&node].order(Order::Kill { down: Duration::from_secs(1) });
            wait(period).await;
        }
    }

    /// Waits until an empty broker must have its share of the traffic and of the mirroring.
    async fn takes_its_share(&self, phase: &Phase<'_>, node: NodeId, brokers: &[NodeId]) -> Checked {
        wait(JOIN_SECONDS + MEASURED_SECONDS).await;
        phase.moved_at_most(self.partitions / 2, 1)?;
        phase.balanced_after(JOIN_SECONDS, brokers)?;
        phase.carries_after(JOIN_SECONDS, (node, brokers), 0.8..=1.25)
    }

    /// Begins a step, and returns while the balancer measures it or moves partitions for it.
    async fn step_in_progress(&self) -> Phase<'_> {
        let (step, random) = (self.phase("step"), &self.world.random);
        self.heat(self.world.first_node());
        let limit = if random.below(2) == 0 { 2 + random.below(8) } else { STEP_SECONDS };
        until(Duration::from_secs(limit), || {
            self.world.newest_image().is_some_and(|it| it.moving().count() > 0)
        })
        .await;
        step
    }

    async fn transfer_lead(&self, phase: &Phase<'_>) -> Checked {
        let leader = self.world.leader().ok_or("the quorum has no leader")?;
        let successor = NodeId(leader.node().0 % self.world.scenario.controllers + 1);
        leader.transfer_lead(successor).await;
        let has_changed = || self.controller().is_some_and(|node| node != leader.node());
        phase.require(until(Duration::from_secs(5), has_changed).await, || "the leader remains".to_owned())
    }

    /// The WAL and the copies for other brokers are on the same device.
    fn set_disk_latency_ms(&self, node: NodeId, latency_ms: u64) {
        let machine = &self.world.machines[&node];
        machine.set_disk_latency_ms(latency_ms);
        machine.mirror_disk().0.set_latency_ms(latency_ms);
    }
}
