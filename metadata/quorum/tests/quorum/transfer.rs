//! Snapshots that are larger than one message: controllers and brokers join in spite of lost messages and earlier releases.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_image::features::AQUIFER_VERSION;
use aquifer_image::{Supported, encode_snapshot};
use aquifer_peer::{Listener, Peers, SimulatedNetwork};
use aquifer_quorum::{
    CallError, FeedChunk, Formation, MemoryStorage, Network, Peer, Quorum, QuorumConfig, RemoteQuorum,
    Request, Response, StartError, Storage, create_from_image, serve,
};
use aquifer_runtime::TaskGroup;
use aquifer_types::{LogIndex, NodeId};
use futures::future::BoxFuture;
use tokio::time::{sleep, timeout};

use crate::support::{Lab, PATIENCE, agree, commit, get, set, single, until};

const PART_BYTES: usize = 100;

/// How the other end of an [`ObservedNetwork`] behaves.
#[derive(Clone, Copy, PartialEq)]
enum Remote {
    /// Each part takes a second, and the response to every third part and to the last part is lost.
    Unreliable,
    /// Declines the request for its features.
    FirstRelease,
    /// Supports levels below `Level::SCALE`.
    SecondRelease,
}

struct ObservedNetwork {
    network: Arc<dyn Network>,
    remote: Remote,
    parts: AtomicUsize,
    installed: AtomicUsize,
}

impl Network for ObservedNetwork {
    fn call<'a>(
        &'a self,
        peer: &'a Peer,
        request: Request,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Response, CallError>> {
        Box::pin(async move {
            match (&request, self.remote) {
                (Request::Supported, Remote::FirstRelease) => {
                    Err(CallError::NotDelivered("unknown variant".to_owned()))
                }
                (Request::Supported, Remote::SecondRelease) => {
                    Ok(Response::Supported(Supported::from([(AQUIFER_VERSION, 1..=6)])))
                }
                (Request::SnapshotPart { data, .. }, _) => {
                    assert!(data.len() <= PART_BYTES);
                    let number = self.parts.fetch_add(1, Ordering::Relaxed);
                    sleep(Duration::from_secs(1)).await;
                    let response = self.network.call(peer, request, limit).await?;
                    let lost = match response {
                        Response::Snapshot(_) => self.installed.fetch_add(1, Ordering::Relaxed) == 0,
                        _ => number.is_multiple_of(3),
                    };
                    if lost { Err(CallError::NoAnswer("lost".to_owned())) } else { Ok(response) }
                }
                _ => self.network.call(peer, request, limit).await,
            }
        })
    }
}

fn config(node: u32, formation: Formation) -> QuorumConfig {
    let mut config = QuorumConfig::new(NodeId(node), Storage::Memory(MemoryStorage::new()), formation);
    (config.snapshot_every, config.log_keep) = (10, 0);
    (config.snapshot_part_bytes, config.feed_bytes) = (PART_BYTES, 256);
    config
}

fn founder() -> QuorumConfig {
    config(1, Formation::Bootstrap([(NodeId(1), "host-1:9093".to_owned())].into()))
}

async fn fill(quorum: &Quorum) {
    for n in 0..100 {
        commit(quorum, set(&format!("name-{n}"), "some value")).await;
    }
    until("a purge", || quorum.status().purged > Some(LogIndex(50))).await;
    assert!(quorum.status().snapshot_bytes > 10 * PART_BYTES as u64);
}

/// Adds a second voter while the log grows, and returns the network and the size of the snapshot at the start.
async fn join(remote: Remote) -> (Arc<ObservedNetwork>, usize) {
    let lab = Lab::new();
    let network = lab.router.endpoint(NodeId(1));
    let observed = Arc::new(ObservedNetwork {
        network,
        remote,
        parts: AtomicUsize::new(0),
        installed: AtomicUsize::new(0),
    });
    let first = Quorum::start(founder(), observed.clone(), &lab.random, &TaskGroup::new()).await.unwrap();
    lab.router.attach(&first);
    fill(&first).await;
    let bytes = usize::try_from(first.status().snapshot_bytes).unwrap();
    let second = lab.start(config(2, Formation::Join)).await.unwrap();
    let peer = Peer { node: NodeId(2), directory: second.directory(), address: "host-2:9093".to_owned() };
    let writing = async {
        // The member becomes a voter only after the snapshot, because it lacks more entries than a new voter may.
        for n in 0..40 {
            sleep(Duration::from_millis(300)).await;
            commit(&first, set("name-0", &n.to_string())).await;
        }
    };
    let (added, ()) = tokio::join!(first.add_voter(peer, 2 * PATIENCE), writing);
    added.unwrap();
    let members = [first, second];
    agree(&members).await;
    assert_eq!(get(&members[1], "name-0").as_deref(), Some("39"));
    for member in members {
        member.shutdown().await;
    }
    (observed, bytes)
}

#[tokio::test(start_paused = true)]
async fn a_controller_receives_one_snapshot_in_parts_although_responses_are_lost() {
    let (observed, bytes) = join(Remote::Unreliable).await;
    let (parts, needed) = (observed.parts.load(Ordering::Relaxed), bytes.div_ceil(PART_BYTES));
    assert!((needed..2 * needed).contains(&parts), "{parts} requests for {needed} parts");
    assert_eq!(observed.installed.load(Ordering::Relaxed), 2, "only the last part is repeated");
}

#[tokio::test(start_paused = true)]
async fn a_controller_of_an_earlier_release_receives_the_snapshot_in_one_message() {
    for release in [Remote::FirstRelease, Remote::SecondRelease] {
        assert_eq!(join(release).await.0.parts.load(Ordering::Relaxed), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_downloads_the_snapshot_over_connections_that_break() {
    let (lab, tasks) = (Lab::new(), TaskGroup::new());
    let network = SimulatedNetwork::new(lab.random.clone());
    let peers = |node: u32| {
        let transport = network.transport(NodeId(node), &format!("host-{node}:9093"));
        Peers::new(NodeId(node), node.into(), aquifer_peer::channels::ALL, transport, &tasks)
    };
    let (controller, broker) = (peers(1), peers(7));
    let (listener, quorum) = (Listener::start(&controller), lab.start(founder()).await.unwrap());
    serve(&quorum, &listener);
    fill(&quorum).await;
    commit(&quorum, set("after-the-snapshot", "x")).await;
    network.break_one_in(10);
    let remote = RemoteQuorum::new(broker, vec!["host-1:9093".to_owned()], PATIENCE);
    let chunk = timeout(10 * PATIENCE, remote.pull(LogIndex(0))).await.unwrap().unwrap();
    let FeedChunk::Snapshot { image, .. } = chunk else { panic!("{chunk:?}") };
    assert_eq!(encode_snapshot(&image), encode_snapshot(&quorum.image()));
    quorum.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_starts_from_an_image_and_sends_the_file_in_parts() {
    let (lab, dir) = (Lab::new(), tempfile::tempdir().unwrap());
    let source = lab.start(founder()).await.unwrap();
    fill(&source).await;
    source.shutdown().await;
    let create = || create_from_image(dir.path(), NodeId(1), "host-1:9093", &source.image());
    let bytes = create().unwrap();
    assert!(matches!(create(), Err(StartError::Formation(_))));

    let first =
        lab.start(QuorumConfig { snapshot_part_bytes: PART_BYTES, ..single(dir.path()) }).await.unwrap();
    assert_eq!(
        (first.image().cluster_id(), first.status().snapshot_bytes),
        (source.image().cluster_id(), bytes)
    );
    commit(&first, set("more", "x")).await;
    assert!(first.status().log_bytes > 0);
    let second = lab.start(config(2, Formation::Join)).await.unwrap();
    let peer = Peer { node: NodeId(2), directory: second.directory(), address: "host-2:9093".to_owned() };
    first.add_voter(peer, PATIENCE).await.unwrap();
    let members = [first, second];
    agree(&members).await;
    assert_eq!(get(&members[1], "name-99").as_deref(), Some("some value"));
    for member in members {
        member.shutdown().await;
    }
}
