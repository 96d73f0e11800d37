//! Tests of a mirrored WAL whose mirrors accept no frames.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aquifer_image::{FenceBroker, OfferMirror};
use aquifer_types::{DiskId, NodeId};
use aquifer_wal::{Member, Mirror, MirrorAcks, MirrorStoreConfig};
use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::world::{Node, OTHERS, World};
use crate::Mirroring;

/// A connection to a mirror that either accepts frames or is unreachable.
#[derive(Debug)]
struct Way {
    acks: MirrorAcks,
    frames: u64,
    there: Arc<AtomicBool>,
}

impl Mirror for Way {
    fn send(&mut self, _: Bytes) {
        self.frames += 1;
        match self.there.load(Ordering::Relaxed) {
            true => self.acks.durable(self.frames),
            false => self.acks.lost("nobody is there".to_owned()),
        }
    }
}

/// A world whose mirrors accept frames only while the returned switch is on.
async fn switched(seed: u64) -> (World, Arc<AtomicBool>) {
    let (mut world, switch) = (World::new(seed).await, Arc::new(AtomicBool::new(false)));
    let there = switch.clone();
    let connect = Arc::new(move |_, _, acks: MirrorAcks| {
        acks.granted(64 << 20);
        Box::new(Way { acks, frames: 0, there: there.clone() }) as Box<dyn Mirror>
    });
    world.mirroring = Some(Mirroring { copies: 3, min_copies: 2, needed: None, connect, responds: None });
    (world, switch)
}

/// A world whose mirrors never accept frames.
async fn world(seed: u64) -> World {
    switched(seed).await.0
}

/// Fences all other brokers, so that the WAL freezes and stays frozen.
async fn fence_other_brokers(node: &Node) {
    for other in OTHERS {
        let broker_epoch = node.metadata.image().broker_epoch(other).expect("registered");
        node.metadata.propose(FenceBroker { node: other, broker_epoch }).await.expect("fenced");
    }
    let frozen = async {
        while node.streams.stats().wal_copies > 0 {
            sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(Duration::from_secs(300), frozen).await.expect("there is nobody to roll to");
}

#[tokio::test(start_paused = true)]
async fn a_graceful_stop_of_a_frozen_log_finishes_and_reports_the_remaining_bytes() {
    let world = world(1).await;
    let node = world.start().await;
    let topic = node.create_topic("orders", 1).await;
    let owner = node.open(topic, 0).await;
    owner.append(1, 100).expect("there is room");
    fence_other_brokers(&node).await;
    // Its own limits are 5 s for the uploads and 10 s for the log.
    let stopping = node.streams.shutdown(Duration::from_secs(5));
    let stopped = timeout(Duration::from_secs(20), stopping).await.expect("it does not wait for ever");
    let left = stopped.expect_err("what nobody mirrors is not offloaded");
    assert_eq!(left.unoffloaded_bytes, 100, "{left}");
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn rolls_back_off_while_no_mirror_accepts_them() {
    let world = world(2).await;
    let node = world.start().await;
    let rolls = || node.streams.stats().wal_rolls;
    let (mut found, mut before) = (Vec::new(), 0);
    for _ in 0..6 {
        sleep(Duration::from_secs(60)).await;
        found.push(rolls() - before);
        before = rolls();
    }
    // Each segment uses a file of the ring. At the longest backoff there are six per minute: a segment is
    // kept for 5 s, and its mirrors are then excluded for another 5 s.
    assert!(found[0] <= 10, "{found:?}");
    assert!(found[1..].iter().all(|rolls| (5..=7).contains(rolls)), "{found:?}");
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_log_without_mirrors_for_minutes_resumes_soon_after_they_return() {
    let (world, there) = switched(3).await;
    let node = world.start().await;
    let topic = node.create_topic("orders", 1).await;
    let owner = node.open(topic, 0).await;
    // At several moments of the back-off.
    for seconds in [200, 211, 223, 237] {
        there.store(false, Ordering::Relaxed);
        let lsn = owner.append(1, 100).expect("there is room");
        sleep(Duration::from_secs(seconds)).await;
        there.store(true, Ordering::Relaxed);
        let back = Instant::now();
        owner.stream.durable(lsn).await.expect("it is taken");
        let took = back.elapsed();
        assert!(took <= Duration::from_secs(11), "after {seconds} s: {took:?}");
    }
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn durable_records_are_offloaded_although_later_ones_are_not_durable() {
    let (world, there) = switched(6).await;
    there.store(true, Ordering::Relaxed);
    let node = world.start().await;
    let topic = node.create_topic("orders", 1).await;
    let owner = node.open(topic, 0).await;
    let lsn = owner.append(3, 100).expect("there is room");
    owner.stream.durable(lsn).await.expect("there are mirrors");
    there.store(false, Ordering::Relaxed);
    owner.append(2, 100).expect("there is room");
    sleep(Duration::from_secs(30)).await;
    assert_eq!((owner.stream.committed_end(), owner.stream.offloaded_end()), (3, 3));
    there.store(true, Ordering::Relaxed);
    timeout(Duration::from_secs(60), owner.stream.offloaded(5)).await.expect("soon").expect("not closed");
    world.kill(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_registers_again_is_tried_as_a_mirror_immediately() {
    let (world, there) = switched(4).await;
    let node = world.start().await;
    let topic = node.create_topic("orders", 1).await;
    let owner = node.open(topic, 0).await;
    for seconds in [100, 104, 107] {
        there.store(false, Ordering::Relaxed);
        let lsn = owner.append(1, 100).expect("there is room");
        sleep(Duration::from_secs(seconds)).await;
        there.store(true, Ordering::Relaxed);
        let broker_epoch = world.register(&node.metadata, OTHERS[0]).await;
        let offer = OfferMirror { node: OTHERS[0], broker_epoch, disk: DiskId::ZERO };
        node.metadata.propose(offer).await.expect("taken");
        let back = Instant::now();
        owner.stream.durable(lsn).await.expect("it is taken");
        let took = back.elapsed();
        assert!(took <= Duration::from_secs(1), "after {seconds} s: {took:?}");
    }
    world.kill(node).await;
}

/// Otherwise, after a rack outage, all copies would stay in the racks that remained available.
#[tokio::test(start_paused = true)]
async fn a_log_moves_to_mirrors_in_more_racks() {
    let (world, there) = switched(7).await;
    there.store(true, Ordering::Relaxed);
    let node = world.start().await;
    let far = NodeId(4);
    let members = || {
        let image = node.metadata.image();
        let newest = image.segments().max_by_key(|segment| segment.id).expect("it writes");
        newest.members.iter().map(|member| member.node).collect::<Vec<_>>()
    };
    assert_eq!(members(), OTHERS);
    let broker_epoch = world.register_in(&node.metadata, far, Some("b")).await;
    let offer = OfferMirror { node: far, broker_epoch, disk: DiskId::ZERO };
    node.metadata.propose(offer).await.expect("taken");
    sleep(Duration::from_secs(10)).await;
    assert!(members().contains(&far), "{:?}", members());
    let rolls = node.streams.stats().wal_rolls;
    sleep(Duration::from_secs(300)).await;
    assert_eq!(node.streams.stats().wal_rolls, rolls, "and stays there");
    world.kill(node).await;
}

#[test]
fn placement_knows_how_many_segments_a_mirror_takes() {
    assert_eq!(MirrorStoreConfig::default().segments, aquifer_controller::MIRROR_SLOTS as u64);
}

/// Placement prefers the other rack, and the metadata does not show that all of its brokers refuse.
#[tokio::test(start_paused = true)]
async fn a_log_falls_back_to_its_own_rack_when_all_mirrors_of_another_rack_refuse() {
    for needed in [None, Some(2)] {
        let mut world = World::new(8).await;
        let connect = Arc::new(|_, member: Member, acks: MirrorAcks| {
            acks.granted(64 << 20);
            let there = Arc::new(AtomicBool::new(OTHERS.contains(&NodeId(member.node))));
            Box::new(Way { acks, frames: 0, there }) as Box<dyn Mirror>
        });
        world.mirroring = Some(Mirroring { copies: 3, min_copies: 2, needed, connect, responds: None });
        let node = world.start().await;
        let owner = node.open(node.create_topic("orders", 1).await, 0).await;
        for far in [4, 5, 6].map(NodeId) {
            let broker_epoch = world.register_in(&node.metadata, far, Some("b")).await;
            let offer = OfferMirror { node: far, broker_epoch, disk: DiskId::ZERO };
            node.metadata.propose(offer).await.expect("taken");
        }
        for _ in 0..120 {
            timeout(Duration::from_secs(5), owner.write(1, 100)).await.expect("it is acknowledged");
            sleep(Duration::from_millis(500)).await;
        }
        let stats = node.streams.stats();
        assert_eq!(stats.wal_copies, 3);
        assert!((3..=4).contains(&stats.wal_rolls), "each refusing mirror is tried once: {stats:?}");
        world.kill(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_whose_mirrors_refuse_is_not_ready_whether_it_is_idle_or_not() {
    let (world, there) = switched(9).await;
    let node = world.start().await;
    let owner = node.open(node.create_topic("orders", 1).await, 0).await;
    for is_idle in [true, false] {
        if !is_idle {
            there.store(false, Ordering::Relaxed);
            owner.append(1, 100).expect("there is room");
        }
        sleep(Duration::from_secs(7)).await;
        let mut reasons = String::new();
        for _ in 0..60 {
            reasons += &node.streams.write_readiness().expect_err("no roll makes it ready");
            sleep(Duration::from_secs(1)).await;
        }
        assert!(reasons.contains("failed: nobody is there"), "{reasons}");
        assert!(node.streams.stats().wal_stalled_seconds >= 60);
        there.store(true, Ordering::Relaxed);
        sleep(Duration::from_secs(15)).await;
        for _ in 0..100 {
            assert_eq!(
                (node.streams.write_readiness(), node.streams.stats().wal_stalled_seconds),
                (Ok(()), 0)
            );
            sleep(Duration::from_secs(1)).await;
        }
    }
    world.kill(node).await;
}

/// A fenced node also stops its quorum member, which then fails every request immediately.
#[test]
fn a_roll_does_not_block_the_shutdown_after_the_quorum_member_has_stopped() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.expect("threads can be made");
    let stopped = runtime.block_on(async {
        let world = world(5).await;
        let node = world.start().await;
        node.quorum.shutdown().await;
        // No mirror accepts the first frame, so the next segment is requested within this time.
        sleep(Duration::from_secs(4)).await;
        world.disk.kill();
        node.tasks.shutdown(Duration::from_secs(10)).await
    });
    // A task that never yields would keep its thread.
    runtime.shutdown_timeout(Duration::from_secs(1));
    assert_eq!(stopped, Ok(()), "tasks that run on");
}

/// A connection that stops acknowledging when it meets a pause. The log never returns to such a connection.
#[derive(Debug)]
struct Pausing(Way);

impl Mirror for Pausing {
    fn send(&mut self, frame: Bytes) {
        if self.0.there.load(Ordering::Relaxed) {
            self.0.send(frame);
        }
    }
}

/// Writes for 200 s, while one mirror pauses for `pause_ms` in every `period_ms`. Returns the seconds with two copies, and the rolls.
async fn with_pauses(pause_ms: u64, period_ms: u64, responds: bool) -> (u64, u64) {
    let (mut world, running) = (World::new(10).await, Arc::new(AtomicBool::new(true)));
    let switch = running.clone();
    let connect = Arc::new(move |_, member: Member, acks: MirrorAcks| {
        acks.granted(64 << 20);
        let there = if NodeId(member.node) == OTHERS[0] { switch.clone() } else { Arc::new(true.into()) };
        Box::new(Pausing(Way { acks, frames: 0, there })) as Box<dyn Mirror>
    });
    let responds: crate::Responds = Arc::new(move |_| Box::pin(std::future::ready(responds)));
    world.mirroring =
        Some(Mirroring { copies: 3, min_copies: 2, needed: None, connect, responds: Some(responds) });
    let node = world.start().await;
    let owner = node.open(node.create_topic("orders", 1).await, 0).await;
    for ms in (0..200_000).step_by(100) {
        running.store(ms % period_ms >= pause_ms, Ordering::Relaxed);
        owner.append(1, 100).expect("there is room");
        sleep(Duration::from_millis(100)).await;
    }
    let stats = node.streams.stats();
    world.kill(node).await;
    (stats.wal_reduced_seconds, stats.wal_rolls)
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_paused_returns_quickly_if_it_responds() {
    assert_eq!(with_pauses(700, 20_000, true).await, (10, 20));
    assert_eq!(with_pauses(700, 20_000, false).await, (30, 20));
}

#[tokio::test(start_paused = true)]
async fn a_mirror_that_responds_and_keeps_failing_causes_few_rolls() {
    for (pause_ms, period_ms) in [(700, 700), (700, 5_000)] {
        let (_, rolls) = with_pauses(pause_ms, period_ms, true).await;
        assert!(rolls <= 16, "{rolls} rolls with a period of {period_ms} ms");
    }
}
