//! Runs that change the traffic or the network of a healthy cluster, and check how the active controller responds.
//!
//! ```text
//!   Pattern ──> script ──> Traffic ──> producers ──> brokers ──> acknowledgements ──> Ledger ──> bounds
//! ```
//!
//! The bounds use only what the producers have seen, and never the balancer's own measurements. All checkers of the ordinary runs
//! apply too, and every partition is read completely at the end.

mod bounds;
mod ledger;
mod network;
mod scripts;
mod traffic;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{CreateTopic, DEFAULT_WEIGHT};
use aquifer_lifecycle::WalMode;
use aquifer_runtime::Random;

pub use self::network::NetworkFault;
use self::traffic::Traffic;
use crate::clients::{TOPIC, topic_id};
use crate::operator::until;
use crate::planted::Planted;
use crate::scenario::Scenario;
use crate::simulation::{check_periodically, create_topic, read_partitions, report_not_served, until_formed};
use crate::world::World;

/// The number of partitions that a broker of the default weight leads at first.
const PARTITIONS_PER_BROKER: u16 = 8;
/// The time between two checks of the metadata and the store.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long the producers may take to get their last acknowledgement.
const ENDING_LIMIT: Duration = Duration::from_secs(30);

/// What happens to the traffic or to the cluster in a balancing run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pattern {
    /// Half of one broker's partitions become hot. Later, the partitions of another broker take their place.
    Steps,
    /// The traffic of each broker's original partitions rises and falls, with a different phase for each broker.
    Waves,
    /// One broker after another receives a few seconds of heavy traffic.
    Bursts,
    /// One partition receives more than a broker's share of the traffic.
    Giant,
    /// One broker's disk becomes slow, and recovers.
    SlowDisk,
    /// All disks become slow.
    AllDisksSlow,
    /// The quorum elects another leader while the balancer responds to a step, and again afterwards.
    NewController,
    /// The host of the active controller loses power while the balancer responds to a step.
    ControllerCrash,
    /// A broker joins, and then another broker is drained.
    ScaleOut,
    /// One broker crashes every few seconds, before and during a step. Then it stays up.
    Flapping,
    /// The traffic stays even, and the network fails.
    Network(NetworkFault),
}

impl Pattern {
    /// The patterns of the balancing runs. Consecutive seeds run them in this order.
    pub const ALL: [Self; 10] = [
        Self::Steps,
        Self::Waves,
        Self::Bursts,
        Self::Giant,
        Self::SlowDisk,
        Self::AllDisksSlow,
        Self::NewController,
        Self::ControllerCrash,
        Self::ScaleOut,
        Self::Flapping,
    ];
}

impl Scenario {
    /// The balancing run of `seed`: three to five brokers with mirrors, and no faults apart from those of its pattern.
    pub fn balancing(seed: u64, planted: Option<Planted>) -> Self {
        Self::with_pattern(seed, planted, Pattern::ALL[(seed % Pattern::ALL.len() as u64) as usize])
    }

    /// The network run of `seed`. It is a balancing run with frequent restore points.
    pub fn network(seed: u64, planted: Option<Planted>) -> Self {
        let fault = NetworkFault::ALL[(seed % NetworkFault::ALL.len() as u64) as usize];
        Self {
            journal_interval: Duration::from_secs(5),
            ..Self::with_pattern(seed, planted, Pattern::Network(fault))
        }
    }

    fn with_pattern(seed: u64, planted: Option<Planted>, pattern: Pattern) -> Self {
        let random = Random::seeded(seed.wrapping_mul(31).wrapping_add(23));
        let least_brokers = match pattern {
            // With three brokers, a degraded broker must remain a mirror, and a flapping one would be a controller.
            Pattern::SlowDisk | Pattern::Flapping => 1,
            Pattern::Network(NetworkFault::MostBrokersSilent) => 2,
            _ => 0,
        };
        let brokers = random.below(3).max(least_brokers) as u32;
        let mut weights = vec![DEFAULT_WEIGHT; 3 + brokers as usize];
        if matches!(pattern, Pattern::Steps | Pattern::NewController) && random.below(2) == 0 {
            weights[random.below(3) as usize] = 2 * DEFAULT_WEIGHT;
        }
        Self {
            pattern: Some(pattern),
            controllers: 3,
            brokers,
            late: (pattern == Pattern::ScaleOut).then_some(false),
            racks: Vec::new(),
            wal_mode: if random.below(4) == 0 { WalMode::MirrorFast } else { WalMode::Mirror },
            partitions: weights.iter().map(|weight| i32::from(partitions_for(*weight))).sum(),
            weights,
            faults: BTreeSet::new(),
            mirror_bytes: 16 << 20,
            spool_bytes: crate::scenario::LARGE_SPOOL_BYTES,
            outage: None,
            journal_interval: crate::journal::DEFAULT_INTERVAL,
            upgrade: false,
            group: None,
            ..Self::new(seed, planted)
        }
    }
}

fn partitions_for(weight: u16) -> u16 {
    PARTITIONS_PER_BROKER * weight / DEFAULT_WEIGHT
}

/// Runs the pattern, and then reads all records.
pub(crate) async fn run(world: &Arc<World>, pattern: Pattern) {
    let scenario = &world.scenario;
    let nodes = scenario.all_nodes().map(|(node, _)| node).take(scenario.nodes() as usize);
    let led = |node| std::iter::repeat_n(node, partitions_for(scenario.weight(node)).into());
    let leaders: Vec<_> = nodes.flat_map(led).collect();
    let topic = CreateTopic {
        name: TOPIC.to_owned(),
        id: topic_id(world),
        replication_factor: 1,
        configs: Vec::new(),
        leaders: leaders.clone(),
    };
    if !until_formed(world).await || !create_topic(world, topic).await {
        return report_not_served(world, "no cluster was formed");
    }
    world.spawn("looks", check_periodically(world.clone(), CHECK_INTERVAL));
    let traffic = Traffic::start(world, &leaders);
    if let Err(text) = Box::pin(scripts::run(world, &traffic, pattern)).await {
        let is_network = matches!(pattern, Pattern::Network(_));
        let invariant = if is_network { "only a sick broker loses its work" } else { "the load is balanced" };
        return world.trace.violation(invariant, format_args!("{pattern:?}: {text}"));
    }
    traffic.stop();
    if !until(ENDING_LIMIT, || traffic.has_ended()).await {
        return report_not_served(world, "producers still wait for their last acknowledgement");
    }
    read_partitions(world).await;
}
