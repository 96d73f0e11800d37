//! One run: start the cluster, inject faults, end the faults, and check the result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::CreateTopic;
use aquifer_types::{LogIndex, NodeId};
use tokio::sync::watch;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::balancing;
use crate::checkers::{
    Observation, check_excerpts, check_manifests_are_needed, check_orphans, check_spools_are_empty,
};
use crate::clients::{
    Archive, Archivist, Auditor, Consumer, Member, Producer, TOPIC, TRANSFERS_PARTITIONS,
    TransactionalProducer, Upserter, audit, check_expired, offsets_topic, prices_topic, read_all,
    read_offsets, read_prices, topic_id, transaction_topics,
};
use crate::damage;
use crate::drills;
use crate::event;
use crate::forwarding;
use crate::groups;
use crate::idle_compaction;
use crate::journal;
use crate::links;
use crate::liveness;
use crate::losses;
use crate::machine::Order;
use crate::nemesis;
use crate::operator::{self, until, until_ok};
use crate::outage;
use crate::restore;
use crate::scenario::Scenario;
use crate::steering;
use crate::tables;
use crate::tiers::Tier;
use crate::trace::Trace;
use crate::undo;
use crate::upgrade;
use crate::world::World;

/// How long a cluster may take to form.
const FORMING_LIMIT: Duration = Duration::from_secs(60);
/// How long the producers may take to finish after the faults have ended.
const HEALING_LIMIT: Duration = Duration::from_secs(90);
/// How long the final read of a partition may take.
const READING_LIMIT: Duration = Duration::from_secs(60);
/// Covers an upload's time limit, the deletion delay and several sweeps.
const SWEEPING_TIME: Duration = Duration::from_secs(20);
/// The additional time allowed until abandoned objects are deleted.
const SWEEPING_LIMIT: Duration = Duration::from_secs(40);
/// The interval between checks of the metadata and the store.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(700);
/// The interval between attempts to create a topic.
const TRY_EVERY: Duration = Duration::from_millis(100);

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The hash of the whole trace.
    pub hash: u64,
    /// Lines of the trace.
    pub events: u64,
    /// The simulated duration of the run.
    pub simulated: Duration,
    /// The stages that ranges have reached in it.
    pub tiers: BTreeSet<Tier>,
    /// The first invariant that was broken.
    pub violation: Option<String>,
}

/// Runs a scenario. The runtime must be single-threaded, with a paused clock.
pub async fn run(scenario: Scenario, trace: Trace) -> Outcome {
    event!(trace, "{scenario:?}");
    let world = World::start(scenario, trace.clone());
    tokio::select! {
        biased;
        () = trace.violated().cancelled() => {}
        () = phases(&world) => {}
    }
    if let Some(failure) = world.tasks.failure() {
        trace.violation("the simulation itself", format_args!("{failure}"));
    }
    Outcome {
        hash: trace.hash(),
        events: trace.events(),
        simulated: trace.elapsed(),
        tiers: world.tiers(),
        violation: trace.first_violation(),
    }
}

async fn phases(world: &Arc<World>) {
    if let Some(pattern) = world.scenario.pattern {
        return Box::pin(balancing::run(world, pattern)).await;
    }
    if world.scenario.is_drill {
        return Box::pin(drills::run(world)).await;
    }
    if world.scenario.is_link {
        return Box::pin(links::run(world)).await;
    }
    if let Some(topic) = world.scenario.table {
        return Box::pin(tables::run(world, topic)).await;
    }
    if world.scenario.keep_ms.is_some() {
        return Box::pin(undo::run(world)).await;
    }
    if let Some(disaster) = world.scenario.disaster {
        return Box::pin(restore::run(world, disaster)).await;
    }
    if !create_topics(world).await {
        return report_not_served(world, "no cluster was formed");
    }
    let (enough, told) = watch::channel(false);
    world.spawn("looks", check_periodically(world.clone(), CHECK_INTERVAL));
    let (stop_clients, clients_told) = watch::channel(false);
    let clients = start_clients(world, &clients_told);
    groups::start(world);
    liveness::start(world);
    world.spawn("nemesis", nemesis::run(world.clone(), told));
    if world.scenario.has_damage() {
        world.spawn("damage", damage::run(world.clone()));
    }
    if world.scenario.has_losses() {
        world.spawn("losses", losses::run(world.clone()));
    }
    if world.scenario.steered {
        world.spawn("steering", steering::run(world.clone()));
    }
    let upgrade = world.scenario.upgrade.then(|| upgrade::begin(world));
    match world.scenario.outage {
        Some(_) => outage::run(world).await,
        None => sleep(world.scenario.chaos).await,
    }
    event!(world.trace, "enough");
    enough.send_replace(true);
    nemesis::end_all_faults(world);
    let mended_at = journal::position(world);
    if let Some(begun) = &upgrade {
        Box::pin(upgrade::under_load(world, begun)).await;
    }
    if !until(HEALING_LIMIT, || world.losses().holder.is_none()).await {
        return world.trace.violation("the store is healed", format_args!("{}", world.states()));
    }
    stop_clients.send_replace(true);
    if !until(HEALING_LIMIT, || clients.receiver_count() == 0).await {
        return report_not_served(world, "clients still wait for their last answer");
    }
    event!(world.trace, "all clients have ended");
    if !until(HEALING_LIMIT, || operator::is_done(world)).await {
        return report_not_served(world, "an operator is still at work");
    }
    operator::in_calm(world).await;
    if let Some(begun) = upgrade {
        begun.cancelled().await;
        upgrade::in_calm(world).await;
    }
    liveness::check_recovery(world).await;
    // In these runs, the final reads use the objects that the spools have uploaded. In the other runs, those
    // uploads are still in progress.
    if world.scenario.outage.is_some() && world.random.below(2) == 0 {
        caught_up(world).await;
    }
    Box::pin(groups::in_calm(world)).await;
    Box::pin(idle_compaction::run(world)).await;
    if world.scenario.last_blackout {
        for machine in world.machines.values() {
            let _ = machine.order(Order::CutPower { down: Duration::from_millis(200) });
        }
        yield_now().await;
    }
    if !read_partitions(world).await {
        return;
    }
    Box::pin(groups::audit(world)).await;
    if world.scenario.members > 0 && !read_offsets(world, READING_LIMIT).await {
        return report_not_served(world, "committed offsets cannot be read");
    }
    if world.scenario.upserters > 0 && !read_prices(world, READING_LIMIT).await {
        return report_not_served(world, "the compacted topic cannot be read");
    }
    if world.scenario.transactional > 0 {
        for partition in 0..TRANSFERS_PARTITIONS {
            if !audit(world, partition, READING_LIMIT).await {
                return report_not_served(
                    world,
                    &format!("committed records of partition {partition} end too early"),
                );
            }
        }
        world.observe(&Observation::Audited);
    }
    caught_up(world).await;
    collected(world).await;
    journal::check_progress(world, mended_at).await;
    if !until(HEALING_LIMIT, || agree(world)).await {
        report_not_served(world, "the nodes do not come to the same metadata, each controller with a vote");
    }
    observe_world(world, &mut LogIndex::default());
}

/// Reads every partition of the main topic to its end. Returns false after a violation.
pub(crate) async fn read_partitions(world: &Arc<World>) -> bool {
    for partition in 0..world.scenario.partitions {
        let Some(high_watermark) = read_all(world, partition, READING_LIMIT).await else {
            report_not_served(world, &format!("partition {partition} cannot be read"));
            return false;
        };
        event!(world.trace, "{TOPIC}-{partition} is read up to {high_watermark}");
        world.observe(&Observation::End { partition, high_watermark });
    }
    true
}

/// Waits until all nodes that are there from the start serve. Returns whether they do.
pub(crate) async fn until_formed(world: &World) -> bool {
    let all = usize::try_from(world.scenario.nodes()).expect("a few");
    until(FORMING_LIMIT, || world.processes().count() == all).await
}

pub(crate) fn report_not_served(world: &World, what: &str) {
    world.trace.violation("everything is served again", format_args!("{what}; {}", world.states()));
}

/// Creates the topics as soon as every broker is registered.
pub(crate) async fn create_topics(world: &Arc<World>) -> bool {
    if !until_formed(world).await {
        return false;
    }
    let orders = CreateTopic {
        name: TOPIC.to_owned(),
        id: topic_id(world),
        replication_factor: 1,
        configs: Vec::new(),
        leaders: (0..world.scenario.partitions).map(|_| world.first_node()).collect(),
    };
    let mut topics = vec![orders, liveness::probe_topic(world)];
    topics.extend(Archive::ALL.map(|archive| archive.topic(world)));
    if world.scenario.members > 0 || world.scenario.group.is_some() {
        topics.push(offsets_topic(world));
    }
    topics.extend(groups::topics(world));
    if world.scenario.upserters > 0 {
        topics.push(prices_topic(world));
    }
    if world.scenario.transactional > 0 {
        topics.extend(transaction_topics(world));
    }
    for topic in topics {
        if !create_topic(world, topic).await {
            return false;
        }
    }
    true
}

pub(crate) async fn create_topic(world: &World, topic: CreateTopic) -> bool {
    let deadline = Instant::now() + FORMING_LIMIT;
    while Instant::now() < deadline {
        if let Some(process) = world.process(world.first_node())
            && process.metadata.propose(topic.clone()).await.is_ok()
        {
            return true;
        }
        sleep(TRY_EVERY).await;
    }
    false
}

/// Starts the producers, consumers and group members. Each client except the consumers holds a receiver of
/// the returned channel until it exits.
pub(crate) fn start_clients(world: &Arc<World>, enough: &watch::Receiver<bool>) -> watch::Sender<()> {
    let (ends, at_work) = watch::channel(());
    let mut number = 0;
    for partition in 0..world.scenario.partitions {
        for _ in 0..world.scenario.producers {
            let (producer, enough, at_work) =
                (Producer::new(world, number, partition), enough.clone(), at_work.clone());
            number += 1;
            world.spawn("producer", async move {
                producer.run(enough).await;
                drop(at_work);
            });
        }
        world.spawn("consumer", Consumer::new(world, number, partition).run());
        number += 1;
    }
    for _ in 0..world.scenario.transactional {
        let mut producer = TransactionalProducer::new(world, number);
        let (enough, at_work) = (enough.clone(), at_work.clone());
        number += 1;
        world.spawn("transactional producer", async move {
            producer.run(enough).await;
            drop(at_work);
        });
    }
    for _ in 0..world.scenario.upserters {
        let (upserter, enough, at_work) = (Upserter::new(world, number), enough.clone(), at_work.clone());
        number += 1;
        world.spawn("upserter", async move {
            upserter.run(enough).await;
            drop(at_work);
        });
    }
    for partition in (0..world.scenario.partitions).filter(|_| world.scenario.has_forwarding()) {
        let (producing, at_work) =
            (forwarding::produce(world.clone(), partition, enough.clone()), at_work.clone());
        world.spawn("forwarded producer", async move {
            producing.await;
            drop(at_work);
        });
    }
    for archive in Archive::ALL {
        let (archivist, at_work) = (Archivist::new(world, archive), at_work.clone());
        world.spawn("archivist", async move {
            archivist.run().await;
            drop(at_work);
        });
    }
    if world.scenario.transactional > 0 {
        (0..TRANSFERS_PARTITIONS).for_each(|index| world.spawn("auditor", Auditor::new(world, index).run()));
    }
    for number in 0..world.scenario.members {
        let (member, enough, at_work) = (Member::new(world, number), enough.clone(), at_work.clone());
        world.spawn("member", async move {
            member.run(enough).await;
            drop(at_work);
        });
    }
    ends
}

/// Checks the metadata and the store periodically.
pub(crate) async fn check_periodically(world: Arc<World>, interval: Duration) {
    let mut newest = LogIndex::default();
    loop {
        observe_world(&world, &mut newest);
        sleep(interval).await;
    }
}

/// `newest`: the newest entry that any image had so far.
fn observe_world(world: &World, newest: &mut LogIndex) {
    for process in world.processes() {
        let image = process.metadata.image();
        world.observe(&Observation::Image { node: process.node, image: &image });
        if let Some(quorum) = &process.quorum {
            world.observe(&Observation::Image { node: process.node, image: &quorum.image() });
        }
    }
    // If the nodes with newer images have just died, the remaining nodes do not know yet which objects were
    // deleted.
    if let Some(image) = world.newest_image().filter(|image| image.applied() >= *newest) {
        *newest = image.applied();
        world.observe(&Observation::Store { image: &image, stored: &world.store.objects() });
    }
    if let Some(image) = world.newest_image_ever() {
        let (stored, spools) = (&world.store.objects(), &world.spools());
        let min_copies = world.scenario.min_copies();
        world.observe(&Observation::Spools { image: &image, stored, spools, min_copies });
        world.take_inventory(&image);
    }
}

/// Whether all nodes serve and have the same entries, and each controller votes.
fn agree(world: &World) -> bool {
    let applied: BTreeMap<NodeId, _> =
        world.processes().map(|process| (process.node, process.metadata.image().applied())).collect();
    let mut indexes = applied.values();
    let first = indexes.next();
    let vote = world.processes().filter_map(|process| process.quorum.clone()).all(|member| member.is_voter());
    vote && applied.len() == world.machines.len() && indexes.all(|other| Some(other) == first)
}

/// Waits until all objects are in the store, and the spools hold no unneeded copies.
async fn caught_up(world: &World) {
    let check = || {
        let image = world.newest_image().ok_or("no node serves")?;
        check_spools_are_empty(&image, &world.spools())
    };
    if let Err(text) = until_ok(HEALING_LIMIT, check).await {
        world.trace.violation("the store catches up", format_args!("{text}"));
    }
}

/// Waits until no unneeded object, manifest or excerpt remains.
async fn collected(world: &Arc<World>) {
    let mut last = Ok(());
    // Recently abandoned uploads are due for deletion after this wait. Simulating idle time costs CPU, so
    // only some runs wait.
    let waits = world.scenario.seed.is_multiple_of(4);
    if waits {
        sleep(SWEEPING_TIME).await;
    }
    let collected = until(SWEEPING_LIMIT, || {
        last = match world.newest_image() {
            Some(image) => check_manifests_are_needed(&image)
                .and_then(|()| check_orphans(&image, &world.store.objects(), world.now_ms()))
                .and_then(|()| check_excerpts(&image, &world.spools()))
                .and_then(|()| if waits { check_expired(world, &image) } else { Ok(()) }),
            None => Err("no node serves".to_owned()),
        };
        last.is_ok()
    });
    if !collected.await
        && let Err(text) = last
    {
        world.trace.violation("left-overs are collected", format_args!("{text}"));
    }
}
