//! The active controller requests that one mirror be replaced.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{
    DrainBroker, MarkDegraded, OfferMirror, OpenSegment, SegmentMember, SegmentState, StopBroker,
};
use aquifer_types::{DiskId, NodeId, SegmentId, Symptom};
use aquifer_wal::{Member, Mirror, MirrorAcks};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use super::world::{Node, Owner, World};
use crate::Mirroring;

/// The mirror on this broker refuses every frame.
const REFUSING: u32 = 8;
/// The mirror on this broker never answers.
const SILENT: u32 = 9;

#[derive(Debug)]
struct Connection {
    node: u32,
    acks: MirrorAcks,
    frames: u64,
}

impl Mirror for Connection {
    fn send(&mut self, _: Bytes) {
        self.frames += 1;
        match self.node {
            REFUSING => self.acks.lost("the mirror log is full".to_owned()),
            SILENT => {}
            _ => self.acks.durable(self.frames),
        }
    }
}

/// Broker 1, whose WAL is mirrored by brokers 2 and 3. Brokers 4 to 9 offer to mirror as well.
struct Site {
    world: World,
    node: Node,
    owner: Arc<Owner>,
}

impl Site {
    async fn new(needed: Option<usize>) -> Self {
        let mut world = World::new(20).await;
        let connect = Arc::new(|_, member: Member, acks: MirrorAcks| {
            acks.granted(64 << 20);
            Box::new(Connection { node: member.node, acks, frames: 0 }) as Box<dyn Mirror>
        });
        world.mirroring = Some(Mirroring { copies: 3, min_copies: 2, needed, connect, responds: None });
        let node = world.start().await;
        let owner = node.open(node.create_topic("orders", 1).await, 0).await;
        for other in (4..=9).map(NodeId) {
            let broker_epoch = world.register(&node.metadata, other).await;
            let offer = OfferMirror { node: other, broker_epoch, disk: DiskId::ZERO };
            node.metadata.propose(offer).await.expect("accepted");
        }
        Self { world, node, owner }
    }

    /// The open segment of broker 1, and its mirrors in ascending order.
    fn open(&self) -> (SegmentId, Vec<u32>) {
        let image = self.node.metadata.image();
        let open = image.segments_of(NodeId(1)).find(|segment| segment.state == SegmentState::Open);
        let open = open.expect("the broker writes");
        let mut mirrors: Vec<_> = open.members.iter().map(|member| member.node.get()).collect();
        mirrors.sort_unstable();
        (open.id, mirrors)
    }

    fn request(&self, leaving: u32, joining: u32) {
        self.node.streams.replace_mirror(self.open().0, NodeId(leaving), NodeId(joining));
    }

    fn rolls(&self) -> u64 {
        self.node.streams.stats().wal_rolls
    }

    /// Writes for some seconds, and returns the longest wait for an acknowledgement.
    async fn write_for(&self, seconds: u64) -> Duration {
        let mut longest = Duration::ZERO;
        for _ in 0..seconds * 5 {
            let began = Instant::now();
            self.owner.write(1, 100).await;
            longest = longest.max(began.elapsed());
            assert_eq!(self.node.streams.stats().wal_copies, 3);
            sleep(Duration::from_millis(200)).await;
        }
        longest
    }

    /// Other brokers open three segments on `mirror`, so that it has at most one free slot.
    async fn occupy(&self, mirror: u32, owners: [u32; 3]) {
        let image = self.node.metadata.image();
        let disk = image.broker(NodeId(mirror)).and_then(|broker| broker.mirror_disk).expect("it mirrors");
        for node in owners.map(NodeId) {
            let broker_epoch = image.broker_epoch(node).expect("registered");
            let members = vec![SegmentMember { node: NodeId(mirror), disk }];
            let open = OpenSegment { node, broker_epoch, disk: DiskId::ZERO, members, needed: 0 };
            self.node.metadata.propose(open).await.expect("accepted");
        }
    }

    async fn end(self) {
        self.world.kill(self.node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_mirror_is_replaced_while_writes_continue() {
    let site = Site::new(None).await;
    site.write_for(1).await;
    for (leaving, joining, mirrors) in [(2, 6, [3, 6]), (3, 7, [6, 7])] {
        site.request(leaving, joining);
        let longest = site.write_for(3).await;
        assert!(longest < Duration::from_millis(100), "{longest:?}");
        assert_eq!(site.open().1, mirrors);
        assert_eq!(site.node.streams.write_readiness(), Ok(()));
    }
    sleep(Duration::from_secs(300)).await;
    assert_eq!(site.rolls(), 2, "each request is carried out once, and is not undone");
    site.end().await;
}

#[tokio::test(start_paused = true)]
async fn replacements_in_an_idle_log_cause_no_backoff() {
    let site = Site::new(None).await;
    for (leaving, joining) in [(2, 4), (4, 5), (5, 6), (6, 7)] {
        site.request(leaving, joining);
        sleep(Duration::from_millis(1_500)).await;
        assert_eq!(site.open().1, [3, joining]);
    }
    site.end().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_replacement_requests_are_ignored() {
    let site = Site::new(None).await;
    let (metadata, (segment, _)) = (&site.node.metadata, site.open());
    metadata.propose(DrainBroker { node: NodeId(5), for_good: false }).await.expect("accepted");
    let broker_epoch = metadata.image().broker_epoch(NodeId(6)).expect("registered");
    metadata.propose(StopBroker { node: NodeId(6), broker_epoch }).await.expect("accepted");
    site.world.register(metadata, NodeId(10)).await;
    site.node.streams.replace_mirror(SegmentId(segment.get() + 1), NodeId(2), NodeId(4));
    sleep(Duration::from_secs(1)).await;
    // The leaving broker is no mirror. The joining one is a mirror, the owner, drained, stopping, without a mirror log, or unknown.
    for (leaving, joining) in [(7, 4), (2, 3), (2, 2), (2, 1), (2, 5), (2, 6), (2, 10), (2, 11)] {
        site.request(leaving, joining);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(site.rolls(), 0, "{joining} replaced {leaving}");
    }
    site.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_remaining_mirror_needs_a_free_slot_but_the_leaving_one_does_not() {
    let site = Site::new(None).await;
    site.occupy(2, [5, 6, 7]).await;
    site.request(3, 4);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(site.rolls(), 0);
    site.request(2, 4);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(site.open().1, [3, 4]);
    site.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_log_recovers_quickly_from_a_new_mirror_that_fails_and_then_avoids_it() {
    for (needed, joining, limit_ms) in [(None, REFUSING, 100), (None, SILENT, 600), (Some(2), REFUSING, 100)]
    {
        let site = Site::new(needed).await;
        site.write_for(1).await;
        site.request(2, joining);
        let longest = site.write_for(2).await;
        assert!(longest < Duration::from_millis(limit_ms), "broker {joining}: {longest:?}");
        let mirrors = site.open().1;
        assert!(site.rolls() == 2 && !mirrors.contains(&joining), "{mirrors:?}");

        site.request(mirrors[0], 7);
        site.write_for(10).await;
        assert_eq!(site.rolls(), 2, "the log was still recovering");
        site.request(mirrors[0], joining);
        site.write_for(1).await;
        assert_eq!(site.rolls(), 2, "the failed mirror is not tried again");
        site.request(mirrors[0], 7);
        site.write_for(1).await;
        assert_eq!(site.open().1, [mirrors[1], 7]);

        sleep(Duration::from_secs(600)).await;
        site.request(7, joining);
        site.write_for(2).await;
        assert_eq!(site.rolls(), 5, "the failed mirror is tried again later");
        site.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_mirror_is_tried_again_after_its_broker_was_degraded_and_has_recovered() {
    let site = Site::new(None).await;
    site.write_for(1).await;
    site.request(2, REFUSING);
    site.write_for(13).await;
    assert_eq!(site.rolls(), 2);
    for symptom in [Some(Symptom::SlowDisk), None] {
        site.node.metadata.propose(MarkDegraded { node: NodeId(REFUSING), symptom }).await.expect("accepted");
        site.write_for(30).await;
    }
    site.request(site.open().1[0], REFUSING);
    site.write_for(2).await;
    assert_eq!(site.rolls(), 4);
    site.end().await;
}
