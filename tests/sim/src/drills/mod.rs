//! Recovery drills: a drawn sequence of disasters and of an operator's commands, with clients that outlive every cluster.
//!
//! ```text
//!   clients work ──> disaster ──> commands ──> a new world ──> audit ──┐
//!        ^────────────────────────────────────────────────────────────┘
//! ```
//!
//! The checkers of the ordinary runs do not apply, because acknowledged records are lost on purpose.

mod clients;
mod commands;

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::CreateTopic;
use aquifer_lifecycle::WalMode;
use aquifer_types::{LogIndex, NodeId};
use futures::future::{join_all, try_join_all};
use tokio::time::sleep;

use self::clients::Clients;
use self::commands::Operator;
use crate::clients::{TOPIC, topic_id};
use crate::scenario::{LARGE_SPOOL_BYTES, Scenario};
use crate::simulation::{create_topic, until_formed};
use crate::world::World;
use crate::{event, journal};

const RECOVERS: &str = "the cluster can be recovered";
const PRINTED: &str = "no command loses more than it printed";
const NO_SKIP: &str = "a client never skips a record without an error";

const DISASTERS: usize = 4;
const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
/// How long a cluster without faults may take for each step.
const STEP_LIMIT: Duration = Duration::from_secs(60);

/// The name of a broken rule, and the details.
type Violation = (&'static str, String);

impl Scenario {
    /// The drill of `seed`: three nodes with the latencies of its ordinary run, and with frequent restore points.
    pub fn drill(seed: u64) -> Self {
        Self {
            is_drill: true,
            controllers: 3,
            brokers: 0,
            late: None,
            racks: Vec::new(),
            partitions: 3,
            wal_mode: if seed.is_multiple_of(4) { WalMode::Object } else { WalMode::Mirror },
            journal_interval: Duration::from_secs(1 + seed % 3),
            spool_bytes: LARGE_SPOOL_BYTES,
            outage: None,
            group: None,
            upgrade: false,
            ..Self::new(seed, None)
        }
    }
}

pub(crate) async fn run(world: &Arc<World>) {
    if let Err((rule, text)) = drill(world.clone()).await {
        world.trace.violation(rule, format_args!("{text}"));
    }
}

async fn drill(mut world: Arc<World>) -> Result<(), Violation> {
    let (name, id) = (TOPIC.to_owned(), topic_id(&world));
    let topic = CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders: NODES.into() };
    if !until_formed(&world).await || !create_topic(&world, topic).await {
        return Err((RECOVERS, world.states()));
    }
    journal::check_progress(&world, journal::position(&world)).await;
    let mut all: Vec<_> = (0..world.scenario.partitions).map(Clients::new).collect();
    for _ in 0..DISASTERS {
        let survivor = (world.random.below(3) == 0).then(|| world.first_node());
        work(&world, &mut all, 10_000).await;
        if let Some(node) = survivor.filter(|_| world.random.below(4) > 0) {
            event!(world.trace, "node {node} stops before the others");
            world.machines[&node].destroy();
            work(&world, &mut all, 12_000).await;
        }
        let published = stop(&world).await;
        let mut operator = Operator::new(&world);
        let next = match survivor {
            Some(node) => Box::pin(operator.force_quorum(node)).await,
            None if world.random.below(3) == 0 => Box::pin(operator.abandon_restore()).await,
            None => Box::pin(operator.restore()).await,
        };
        let printed = operator.printed;
        world = next.map_err(|text| (RECOVERS, text))?;
        try_join_all(all.iter_mut().map(|clients| clients.audit(&world, &printed, published))).await?;
    }
    journal::check_progress(&world, journal::position(&world)).await;
    Ok(())
}

/// Runs the clients for a random time.
async fn work(world: &World, all: &mut [Clients], most_ms: u64) {
    tokio::select! {
        biased;
        () = sleep(Duration::from_millis(world.random.below(most_ms))) => {}
        _ = join_all(all.iter_mut().map(|clients| clients.run(world))) => {}
    }
}

/// Kills all processes, and returns the last restore point that they have published.
async fn stop(world: &World) -> LogIndex {
    event!(world.trace, "all nodes stop");
    world.machines.values().for_each(|machine| machine.destroy());
    // The supervisors kill the processes meanwhile.
    sleep(Duration::from_millis(1)).await;
    world.tasks.stopping().cancel();
    world.newest_image_ever().and_then(|image| image.restore_point()).map_or(LogIndex(0), |point| point.id)
}
