//! One producer and one consumer for each partition, at rates that a script sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_image::SegmentState;
use aquifer_runtime::CancellationToken;
use aquifer_types::NodeId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::sleep;

use super::PARTITIONS_PER_BROKER;
use super::ledger::{Entry, Ledger};
use crate::clients::{Consumer, Producer};
use crate::world::World;

/// The initial traffic of a broker of the default weight, in bytes per second. The balancer ignores differences below 20 kB/s.
pub(super) const BROKER_RATE: f64 = 160_000.0;
/// The time between two batches of a partition.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The size of a batch differs from the mean by up to this fraction.
const NOISE: f64 = 0.15;
/// The pause of a consumer that has read all records.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Traffic {
    /// The initial rate of each partition, in bytes per second. The partitions differ, and the brokers are balanced.
    initial: Vec<f64>,
    rates: Mutex<Vec<f64>>,
    ledger: Mutex<Ledger>,
    stopping: CancellationToken,
    /// The number of producers that have not ended.
    producing: AtomicUsize,
}

/// A random number from 0 to 1.
fn fraction(world: &World) -> f64 {
    world.random.below(1_000) as f64 / 1_000.0
}

impl Traffic {
    pub(super) fn start(world: &Arc<World>, leaders: &[NodeId]) -> Arc<Self> {
        let mut initial: Vec<f64> = leaders.iter().map(|_| 0.5 + fraction(world)).collect();
        for rates in initial.chunks_mut(PARTITIONS_PER_BROKER.into()) {
            let factor = BROKER_RATE / rates.iter().sum::<f64>();
            rates.iter_mut().for_each(|rate| *rate *= factor);
        }
        let traffic = Arc::new(Self {
            rates: Mutex::new(initial.clone()),
            initial,
            ledger: Mutex::new(Ledger::new(leaders)),
            stopping: CancellationToken::new(),
            producing: AtomicUsize::new(leaders.len()),
        });
        for index in 0..world.scenario.partitions {
            world.spawn("producer", traffic.clone().produce(world.clone(), index));
            let consumer = Consumer::new(world, index.unsigned_abs().into(), index);
            world.spawn("consumer", consumer.follow(FETCH_INTERVAL));
        }
        traffic
    }

    /// Sets each partition's rate to `rate(partition, initial rate)`.
    pub(super) fn set(&self, rate: impl Fn(usize, f64) -> f64) {
        *self.rates.lock() = self.initial.iter().enumerate().map(|(index, it)| rate(index, *it)).collect();
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    pub(super) fn stop(&self) {
        self.stopping.cancel();
    }

    pub(super) fn has_ended(&self) -> bool {
        self.producing.load(Ordering::Relaxed) == 0
    }

    /// A producer that has fallen behind sends all batches that are due in one request, as real clients do.
    async fn produce(self: Arc<Self>, world: Arc<World>, index: i32) {
        let partition = index.unsigned_abs() as usize;
        let mut producer = Producer::new(&world, partition as u64, index);
        producer.init().await;
        let mut next = world.trace.elapsed() + BATCH_INTERVAL.mul_f64(fraction(&world));
        while !self.stopping.is_cancelled() {
            sleep(next.saturating_sub(world.trace.elapsed())).await;
            let rate = self.rates.lock()[partition];
            let bytes = rate * BATCH_INTERVAL.as_secs_f64() * (1.0 + NOISE * (2.0 * fraction(&world) - 1.0));
            let late = world.trace.elapsed().saturating_sub(next);
            let records = 1 + (late.div_duration_f64(BATCH_INTERVAL) as u32).min(3);
            let Some(leader) = producer.send(records.into(), bytes as usize).await else { return };
            for _ in 0..records {
                let (acknowledged, mirrors) = (world.trace.elapsed(), mirrors_of(&world, leader));
                self.ledger().add(Entry { due: next, acknowledged, partition, bytes, leader, mirrors });
                next += BATCH_INTERVAL;
            }
        }
        self.producing.fetch_sub(1, Ordering::Relaxed);
    }
}

fn mirrors_of(world: &World, owner: NodeId) -> Vec<NodeId> {
    let Some(image) = world.newest_image() else { return Vec::new() };
    let open = image.segments_of(owner).filter(|segment| segment.state == SegmentState::Open);
    open.flat_map(|segment| &segment.members).map(|member| member.node).collect()
}
