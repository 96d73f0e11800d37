//! Brokers of unequal weight, and an operator who pauses and resumes balancing and removes pins while faults are injected.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Command, DEFAULT_WEIGHT, PauseBalancing, UnpinPartitions};
use aquifer_runtime::Random;
use aquifer_types::NodeId;
use tokio::time::{sleep, timeout};

use crate::clients::topic_id;
use crate::event;
use crate::scenario::Scenario;
use crate::world::World;

/// One in N runs has unequal weights.
const WEIGHTS_ONE_IN: u64 = 4;
const WEIGHTS: [u16; 4] = [25, DEFAULT_WEIGHT, DEFAULT_WEIGHT, 300];
/// One in N runs has the operator.
const OPERATOR_ONE_IN: u64 = 3;
/// The longest time between two commands, in milliseconds.
const PAUSE_MS: u64 = 6_000;
/// How long the operator waits for a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);

impl Scenario {
    /// Draws the weights, and whether the run has the operator.
    pub(crate) fn with_steering(mut self, random: &Random) -> Self {
        self.steered = random.below(OPERATOR_ONE_IN) == 0;
        if random.below(WEIGHTS_ONE_IN) == 0 {
            self.weights = self.all_nodes().map(|_| WEIGHTS[random.below(4) as usize]).collect();
        }
        self
    }

    /// `broker.weight` of a node.
    pub(crate) fn weight(&self, node: NodeId) -> u16 {
        self.weights.get(node.get() as usize - 1).copied().unwrap_or(DEFAULT_WEIGHT)
    }
}

/// Sends commands until the faults end. Balancing may remain paused, because drains and takeovers must not depend on it.
pub(crate) async fn run(world: Arc<World>) {
    let pause = || sleep(Duration::from_millis(world.random.below(PAUSE_MS)));
    while world.mended.run_until_cancelled(pause()).await.is_some() {
        let Some(process) = world.process(world.any_node()).filter(|it| !it.first_release) else { continue };
        let command: Command = match world.random.below(4) {
            0 => UnpinPartitions { topic: topic_id(&world), partitions: Vec::new() }.into(),
            1 => UnpinPartitions { topic: topic_id(&world), partitions: vec![0] }.into(),
            _ => PauseBalancing { paused: !process.metadata.image().is_balancing_paused() }.into(),
        };
        let proposed = timeout(RESPONSE_LIMIT, process.metadata.propose(command.clone()));
        let outcome = process.body.dead.run_until_cancelled(proposed).await;
        event!(world.trace, "an operator sends {command:?}: {outcome:?}");
    }
}
