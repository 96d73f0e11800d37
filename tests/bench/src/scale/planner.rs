//! Measures how long the balancer takes to process the brokers' reports and to plan, in a large cluster.
//!
//! The balancer and the image are real. The reports are generated, and a handover takes no time.

use std::collections::BTreeMap;

use aquifer_controller::{Balancer, LoadReport, SAMPLE_INTERVAL_MS, Usage, mirrors};
use aquifer_image::{
    Bootstrap, Command, CreateTopic, DrainBroker, Endpoint, HandOver, HandedOver, Image, MovePartitions,
    OfferMirror, OpenSegment, RegisterBroker, SecurityProtocol,
};
use aquifer_runtime::Random;
use aquifer_types::{ClusterId, DiskId, NodeId, TopicId};
use clap::Args;
use tokio::time::Instant;

use super::table::{Column, Table};
use super::{BROKER_RATE, failed};
use crate::BenchError;

const PARTITIONS_PER_TOPIC: usize = 1_000;
const BATCH_BYTES: u64 = 16 << 10;
/// A partition's traffic differs from its mean by up to this fraction in each sample.
const NOISE: f64 = 0.1;
/// The number of samples before the event, and after it.
const SAMPLES: u32 = 15;
/// How often the active controller calls the balancer for each sample.
const POLLS: u64 = 10;
/// The skew, and the scale-out, concern one in so many brokers.
const AFFECTED_ONE_IN: u32 = 10;
/// The factor by which the skew multiplies the traffic of these brokers.
const SKEW: f64 = 3.0;

#[derive(Debug, Args)]
pub(super) struct PlannerArgs {
    /// The number of brokers
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(3..))]
    brokers: u32,
    /// The number of partitions. All of them have traffic
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(1..))]
    partitions: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Rest,
    Skew,
    ScaleOut,
    Drain,
}

struct Cluster {
    image: Image,
    balancer: Balancer,
    /// The mean rate of each partition, in bytes per second.
    rates: BTreeMap<(TopicId, i32), f64>,
    random: Random,
    now_ms: u64,
}

/// The costs of the samples in one period.
#[derive(Default)]
struct Costs {
    observe_ms: Vec<f64>,
    decide_ms: Vec<f64>,
    digests_ms: Vec<f64>,
    mirrors_ms: Vec<f64>,
    /// Calls of `decide` between two samples.
    poll_ms: Vec<f64>,
    rounds: u32,
    moves: usize,
}

pub(super) fn run(args: &PlannerArgs, log: &dyn Fn(&str)) -> Result<Vec<Table>, BenchError> {
    let events = [
        ("rest", Event::Rest),
        ("skew", Event::Skew),
        ("scale-out", Event::ScaleOut),
        ("drain", Event::Drain),
    ];
    let columns = events.into_iter().map(|(name, event)| {
        log(&format!("planner: {name}"));
        measure(args, name, event)
    });
    Ok(vec![Table { title: "Planner".to_owned(), columns: columns.collect::<Result<_, _>>()? }])
}

fn measure(args: &PlannerArgs, name: &str, event: Event) -> Result<Column, BenchError> {
    let affected = args.brokers.div_ceil(AFFECTED_ONE_IN);
    let first_brokers = if event == Event::ScaleOut { args.brokers - affected } else { args.brokers };
    let mut cluster = Cluster::new(first_brokers, args.partitions)?;
    cluster.run()?;
    match event {
        Event::Rest => {}
        Event::Skew => {
            for key in (1..=affected).flat_map(|node| cluster.image.led_by(NodeId(node))) {
                cluster.rates.entry(key).and_modify(|rate| *rate *= SKEW);
            }
        }
        Event::ScaleOut => (first_brokers + 1..=args.brokers).try_for_each(|node| cluster.register(node))?,
        Event::Drain => cluster.apply(DrainBroker { node: NodeId(1), for_good: false })?,
    }
    let before = cluster.peak_ratio();
    let Costs { observe_ms, decide_ms, digests_ms, mirrors_ms, poll_ms, rounds, moves } = cluster.run()?;

    let mut column = Column::new(name);
    let calls = [
        ("observe", observe_ms),
        ("decide", decide_ms),
        ("digests", digests_ms),
        ("mirrors", mirrors_ms),
        ("poll", poll_ms),
    ];
    let total_ms: f64 = calls.iter().flat_map(|(_, times)| times).sum();
    column.add("% of a core", 100.0 * total_ms / (u64::from(SAMPLES) * SAMPLE_INTERVAL_MS) as f64);
    for (call, mut times) in calls {
        times.sort_by(f64::total_cmp);
        column.add(format!("{call}: median ms"), times[times.len() / 2]);
        column.add(format!("{call}: longest ms"), times[times.len() - 1]);
    }
    column.add("rounds", f64::from(rounds));
    column.add("moves", moves as f64);
    column.add("peak ratio before", before);
    column.add("peak ratio after", cluster.peak_ratio());
    Ok(column)
}

/// Calls `work`, and adds its duration to `times_ms`.
fn timed<T>(times_ms: &mut Vec<f64>, work: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = work();
    times_ms.push(began.elapsed().as_secs_f64() * 1e3);
    result
}

impl Cluster {
    /// A cluster whose partitions go round the brokers. The busiest partitions have a hundred times the traffic of the quietest.
    fn new(brokers: u32, partitions: u32) -> Result<Self, BenchError> {
        let (image, balancer, random) = (Image::new(), Balancer::new(true), Random::seeded(1));
        let mut cluster = Self { image, balancer, rates: BTreeMap::new(), random, now_ms: 0 };
        cluster.apply(Bootstrap::new(ClusterId(cluster.random.uuid())))?;
        (1..=brokers).try_for_each(|node| cluster.register(node))?;
        let leaders: Vec<NodeId> = (0..partitions).map(|number| NodeId(number % brokers + 1)).collect();
        for (number, leaders) in leaders.chunks(PARTITIONS_PER_TOPIC).enumerate() {
            let (name, id, leaders) =
                (format!("topic-{number}"), TopicId(cluster.random.uuid()), leaders.to_vec());
            cluster.apply(CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders })?;
        }
        for node in (1..=brokers).map(NodeId) {
            let sizes: Vec<_> =
                cluster.image.led_by(node).map(|key| (key, 100_f64.powf(cluster.fraction()))).collect();
            let factor = BROKER_RATE as f64 / sizes.iter().map(|(_, size)| size).sum::<f64>();
            cluster.rates.extend(sizes.into_iter().map(|(key, size)| (key, size * factor)));
        }
        Ok(cluster)
    }

    /// A random number from 0 to 1.
    fn fraction(&self) -> f64 {
        self.random.below(1_000_000) as f64 / 1e6
    }

    fn apply(&mut self, command: impl Into<Command>) -> Result<(), BenchError> {
        let index = self.image.applied().next();
        self.image.apply(index, &command.into()).map(drop).map_err(failed("apply a command"))
    }

    fn register(&mut self, node: u32) -> Result<(), BenchError> {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let (node, disk) = (NodeId(node), DiskId(self.random.uuid()));
        self.apply(RegisterBroker::new(node, self.random.uuid(), vec![endpoint], None))?;
        let broker_epoch = self.image.broker_epoch(node).expect("the broker has just registered");
        self.apply(OfferMirror { node, broker_epoch, disk })?;
        let members = mirrors(&self.image, node, 2, &[]);
        self.apply(OpenSegment { node, broker_epoch, disk: DiskId::ZERO, members, needed: 0 })
    }

    /// Takes [`SAMPLES`] samples, and carries out the balancer's decisions. Requests to replace a mirror are ignored.
    fn run(&mut self) -> Result<Costs, BenchError> {
        let mut costs = Costs::default();
        for _ in 0..SAMPLES {
            let reports =
                self.image.brokers().map(|broker| (broker.node, self.report(broker.node))).collect();
            timed(&mut costs.observe_ms, || self.balancer.observe(&self.image, &reports, self.now_ms));
            timed(&mut costs.digests_ms, || self.balancer.digests(&self.image));
            timed(&mut costs.mirrors_ms, || self.balancer.swap_mirrors(&self.image, self.now_ms));
            for poll in 0..POLLS {
                let times_ms = if poll == 0 { &mut costs.decide_ms } else { &mut costs.poll_ms };
                if let Some(round) = timed(times_ms, || self.balancer.decide(&self.image, self.now_ms)) {
                    self.balancer.record(&self.image, &round, self.now_ms);
                    let moves = round.moves();
                    (costs.rounds, costs.moves) = (costs.rounds + 1, costs.moves + moves.len());
                    self.apply(MovePartitions { moves })?;
                    self.hand_over()?;
                }
                self.image.advance(self.image.applied().next());
                self.now_ms += SAMPLE_INTERVAL_MS / POLLS;
            }
        }
        Ok(costs)
    }

    fn report(&self, node: NodeId) -> LoadReport {
        let mut topics = BTreeMap::<TopicId, Vec<(i32, Usage)>>::new();
        for (topic, index) in self.image.led_by(node) {
            let rate = self.rates[&(topic, index)] * (1.0 + NOISE * (2.0 * self.fraction() - 1.0));
            let bytes = (rate * SAMPLE_INTERVAL_MS as f64 / 1e3) as u64;
            let requests = 2 * bytes.div_ceil(BATCH_BYTES);
            let usage = Usage { written_bytes: bytes, read_bytes: bytes, store_bytes: 0, requests };
            topics.entry(topic).or_default().push((index, usage));
        }
        let partitions = topics.into_iter().collect();
        LoadReport { interval_ms: SAMPLE_INTERVAL_MS, partitions, ..LoadReport::default() }
    }

    fn hand_over(&mut self) -> Result<(), BenchError> {
        let handovers = self.image.moving().filter_map(|((topic, index), _)| {
            let partition = self.image.partition(topic, index)?;
            let (node, asked_at) = (partition.leader?, partition.moving?.asked_at);
            let partitions = vec![HandedOver { topic, index, asked_at, end: 0 }];
            Some(HandOver { node, broker_epoch: self.image.broker_epoch(node)?, partitions })
        });
        handovers.collect::<Vec<_>>().into_iter().try_for_each(|handover| self.apply(handover))
    }

    /// The highest traffic of a broker, relative to the mean of the brokers that do not leave.
    fn peak_ratio(&self) -> f64 {
        let rate = |node| self.image.led_by(node).map(|key| self.rates[&key]).sum::<f64>();
        let staying = self.image.brokers().filter(|broker| broker.accepts_partitions()).count();
        let mean = self.rates.values().sum::<f64>() / staying as f64;
        self.image.brokers().map(|broker| rate(broker.node)).fold(0.0, f64::max) / mean
    }
}
