//! The layers below a coordinator, on a simulated disk.

use aquifer_client::MetadataClient;
use aquifer_disk::SimulatedDisk;
use aquifer_fixture::{Fixture, open_wal, registration};
use aquifer_partition::{Partitions, PartitionsConfig, describe};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_stream::{Streams, StreamsConfig, StreamsParts};
use aquifer_types::{DiskId, NodeId};
use aquifer_wal::Identity;

use crate::Parts;

pub(super) async fn start(node: NodeId, disk: &SimulatedDisk) -> Parts {
    let (fixture, tasks) = (Fixture::new(1).await, TaskGroup::new());
    let metadata = fixture.follow(fixture.start_quorum(&tasks).await, &tasks).await;
    let disk_id = DiskId(fixture.random.uuid());
    let identity = Identity { cluster: 1, disk: disk_id.0.as_u128(), owner: node.0 };
    let wal = open_wal(disk, identity, 32 << 20).await;
    register(&metadata, node, &fixture.random).await;
    let parts = StreamsParts { disk: disk_id, describe, ..fixture.parts(node, wal, &metadata, &tasks) };
    let streams = Streams::open(StreamsConfig::default(), parts).await.unwrap();
    let Fixture { clock, random, .. } = fixture;
    let partitions =
        Partitions::start(PartitionsConfig::new(node), streams, metadata.clone(), clock.clone(), &tasks);
    Parts { node, partitions, metadata, clock, random }
}

pub(super) async fn register(metadata: &MetadataClient, node: NodeId, random: &Random) {
    metadata.propose(registration(node, random.uuid(), &format!("node-{node}"), 9092)).await.unwrap();
}
