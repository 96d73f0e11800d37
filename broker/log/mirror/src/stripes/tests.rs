use std::convert::Infallible;
use std::time::Duration;

use aquifer_peer::channels::{ALL, WAL_MIRROR};
use aquifer_peer::{Caller, Channel, Listener, Peers, Serve, SimulatedNetwork, StreamError};
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use aquifer_types::{NodeId, SegmentId};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::{Frames, STRIPED_BYTES, Stripe, StripeServer, StripedSender, WAL_STRIPE};
use crate::channels::OPEN_LIMIT;

const OWNER: NodeId = NodeId(1);
const MIRROR: NodeId = NodeId(2);
const SEGMENT: SegmentId = SegmentId(7);
const MILLISECOND: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, PartialEq)]
enum Release {
    Current,
    WithoutStripes,
}

/// An owner that is connected to a mirror.
struct Pair {
    network: SimulatedNetwork,
    tasks: TaskGroup,
    owner: Peers,
    queue: mpsc::UnboundedSender<Bytes>,
    sending: oneshot::Receiver<Result<(), StreamError>>,
    frames: Frames,
}

fn peers(network: &SimulatedNetwork, node: NodeId, channels: &[Channel], tasks: &TaskGroup) -> Peers {
    let peers = Peers::new(node, 1, channels, network.transport(node, &format!("node-{node}")), tasks);
    peers.set_address(MIRROR, &format!("node-{MIRROR}"));
    peers
}

impl Pair {
    async fn open(seed: u64, release: Release) -> Self {
        let (network, tasks) = (SimulatedNetwork::new(Random::seeded(seed)), TaskGroup::new());
        network.set_delay(MILLISECOND, MILLISECOND);
        let owner = peers(&network, OWNER, ALL, &tasks);
        let channels = if release == Release::Current { ALL } else { &[WAL_MIRROR] };
        let listener = Listener::start(&peers(&network, MIRROR, channels, &tasks));
        let server = if release == Release::Current {
            StripeServer::serve(&listener)
        } else {
            StripeServer::default()
        };
        let (accepted, mut copies) = mpsc::unbounded_channel();
        listener.serve_streams(&WAL_MIRROR, move |_: Caller, _: Bytes| {
            let (server, accepted) = (server.clone(), accepted.clone());
            let serve: Serve = Box::new(move |_, main| {
                Box::pin(async move { accepted.send(server.frames(SEGMENT, main)).unwrap() })
            });
            std::future::ready(Ok(serve))
        });
        let (main, _) = owner.open(MIRROR, &WAL_MIRROR, Bytes::new(), OPEN_LIMIT).await.unwrap();
        let sender =
            StripedSender { peers: owner.clone(), tasks: tasks.clone(), mirror: MIRROR, segment: SEGMENT };
        let (queue, queued) = mpsc::unbounded_channel();
        let (ended, sending) = oneshot::channel();
        tasks.spawn("owner", OnEnd::Continue, async move {
            let _ = ended.send(sender.send_all(main, queued).await);
            Ok::<_, Infallible>(())
        });
        Self { network, tasks, owner, queue, sending, frames: copies.recv().await.unwrap() }
    }

    /// As `open`, after a large frame has made the owner ask for its stripes.
    async fn striped(seed: u64, release: Release) -> Self {
        let mut pair = Self::open(seed, release).await;
        pair.transfer(&[frame(0, STRIPED_BYTES)]).await;
        sleep(Duration::from_secs(1)).await;
        pair
    }

    fn send(&self, frames: &[Bytes]) {
        frames.iter().for_each(|frame| self.queue.send(frame.clone()).unwrap());
    }

    /// Sends `frames`, checks that they arrive in order, and returns the simulated time that this took.
    async fn transfer(&mut self, frames: &[Bytes]) -> Duration {
        let began = Instant::now();
        self.send(frames);
        for (number, sent) in frames.iter().enumerate() {
            // The mirror cancels the call whenever it has an acknowledgement to send.
            let received = loop {
                if let Ok(received) = timeout(MILLISECOND, self.frames.receive()).await {
                    break received.unwrap().unwrap();
                }
                assert!(began.elapsed() < Duration::from_secs(60), "frame {number} has not arrived");
            };
            assert!(received == *sent, "frame {number} differs");
        }
        began.elapsed()
    }

    async fn is_accepted(peers: &Peers, segment: SegmentId, index: u8) -> bool {
        WAL_STRIPE.open(peers, MIRROR, &Stripe { segment, index }, OPEN_LIMIT).await.is_ok()
    }
}

fn frame(number: u8, bytes: usize) -> Bytes {
    vec![number; bytes].into()
}

fn mixed_frames() -> Vec<Bytes> {
    let sizes = [STRIPED_BYTES, 40, 300 << 10, STRIPED_BYTES - 1, 1 << 20, STRIPED_BYTES + 1, 4_096];
    (0..40).zip(sizes.into_iter().cycle()).map(|(number, bytes)| frame(number, bytes)).collect()
}

#[tokio::test(start_paused = true)]
async fn frames_arrive_in_order_although_connections_overtake_each_other() {
    for seed in 0..10 {
        let mut pair = Pair::open(seed, Release::Current).await;
        pair.network.set_delay(Duration::ZERO, 20 * MILLISECOND);
        // The stripes are opened during the first transfer.
        pair.transfer(&mixed_frames()).await;
        pair.transfer(&mixed_frames()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn three_stripes_carry_more_than_twice_as_much_as_the_connection_to_an_earlier_release() {
    let frames: Vec<_> = (0..60).map(|number| frame(number, 1 << 20)).collect();
    let single = Pair::striped(1, Release::WithoutStripes).await.transfer(&frames).await;
    let striped = Pair::striped(1, Release::Current).await.transfer(&frames).await;
    assert!(striped * 2 < single, "{striped:?} with stripes, {single:?} without");
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_copy_follows_its_last_frame_and_looks_like_no_failure() {
    let pair = Pair::striped(2, Release::Current).await;
    let sent = mixed_frames();
    pair.send(&sent);
    let Pair { queue, mut frames, sending, owner, .. } = pair;
    let mut gone = owner.gone();
    drop(queue);
    let mut received = Vec::new();
    while let Some(frame) = frames.receive().await.unwrap() {
        received.push(frame);
    }
    assert!(received == sent);
    sending.await.unwrap().unwrap();
    drop(frames);
    sleep(Duration::from_secs(1)).await;
    assert!(gone.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_leaves_a_prefix_and_both_ends_notice_it() {
    for seed in 0..30 {
        let pair = Pair::striped(seed, Release::Current).await;
        pair.network.break_one_in(10);
        let sent = mixed_frames();
        pair.send(&sent);
        let Pair { mut frames, mut sending, queue, network, .. } = pair;
        let receiving = async move {
            let mut received = Vec::new();
            while let Ok(frame) = frames.receive().await {
                received.push(frame.expect("the owner has not ended the copy"));
            }
            received
        };
        let received = timeout(Duration::from_secs(10), receiving).await.expect("the mirror notices");
        assert!(sent.starts_with(&received), "seed {seed}");
        network.break_one_in(0);
        // Fails if the owner has noticed already.
        let _ = queue.send(frame(0, 40));
        let ended = timeout(Duration::from_secs(10), &mut sending).await.expect("the owner notices");
        assert!(ended.unwrap().is_err(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_owner_of_an_open_copy_can_open_its_stripes_and_each_only_once() {
    let Pair { network, tasks, owner, frames, queue: _queue, .. } = Pair::open(3, Release::Current).await;
    let stranger = peers(&network, NodeId(3), ALL, &tasks);
    assert!(!Pair::is_accepted(&stranger, SEGMENT, 0).await);
    assert!(!Pair::is_accepted(&owner, SegmentId(8), 0).await);
    assert!(!Pair::is_accepted(&owner, SEGMENT, 3).await);
    assert!(Pair::is_accepted(&owner, SEGMENT, 0).await);
    assert!(!Pair::is_accepted(&owner, SEGMENT, 0).await);
    drop(frames);
    assert!(!Pair::is_accepted(&owner, SEGMENT, 1).await);
}
