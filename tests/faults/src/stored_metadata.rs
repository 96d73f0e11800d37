//! Reads the metadata of a stopped cluster.

use aquifer_harness::{Cluster, LIMIT};
use aquifer_image::Image;
use aquifer_quorum::{Formation, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_types::NodeId;
use tokio::time::{Instant, sleep};

use crate::faulty::CHECK_INTERVAL;

/// Returns the image with all committed entries. The nodes must be the stopped controllers 1, 2 and so on.
///
/// One controller's log may lack committed entries, so all of them form a quorum in this process. No controller logic runs, so
/// the metadata does not change.
///
/// # Panics
/// If a node is running, or the metadata cannot be read.
pub async fn stored_metadata(cluster: &Cluster) -> Image {
    assert_eq!(cluster.running().count(), 0, "a running node locks its metadata");
    let directories = cluster.nodes().map(|node| node.dir().join("metadata"));
    let (random, tasks) = (Random::from_os(), TaskGroup::new());
    let router = Router::new(random.clone());
    let mut members = Vec::new();
    for (node, directory) in (1..).map(NodeId).zip(directories) {
        let config = QuorumConfig::new(node, Storage::Directory(directory), Formation::Join);
        let member = Quorum::start(config, router.endpoint(node), &random, &tasks).await;
        let member = member.expect("the metadata log of a stopped node opens");
        router.attach(&member);
        members.push(member);
    }
    let (reader, start) = (&members[0], Instant::now());
    while !reader.read_index().await.is_ok_and(|committed| reader.status().applied >= committed) {
        assert!(start.elapsed() < LIMIT, "the stopped controllers form no quorum");
        sleep(CHECK_INTERVAL).await;
    }
    let image = reader.image();
    for member in &members {
        member.shutdown().await;
    }
    tasks.shutdown(LIMIT).await.expect("the members stop");
    image
}
