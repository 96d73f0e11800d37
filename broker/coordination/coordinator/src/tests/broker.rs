//! The layers below a coordinator, on a simulated disk.

use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_disk::SimulatedDisk;
use aquifer_image::{Endpoint, RegisterBroker, SecurityProtocol};
use aquifer_objects::StoreOptions;
use aquifer_partition::{Partitions, PartitionsConfig};
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Clock, Random, TaskGroup};
use aquifer_stream::{Streams, StreamsConfig, StreamsParts};
use aquifer_types::{BrokerEpoch, DiskId, NodeId};
use aquifer_wal::{Identity, WalConfig};

use crate::Parts;

pub(super) async fn start(node: NodeId, disk: &SimulatedDisk) -> Parts {
    let (random, tasks) = (Random::seeded(1), TaskGroup::new());
    let (clock, _) = Clock::simulated(1_700_000_000_000);
    let formation = Formation::Bootstrap([(node, String::new())].into());
    let config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), formation);
    let network = Router::new(random.clone()).endpoint(node);
    let quorum = Quorum::start(config, network, &random, &tasks).await.unwrap();
    let metadata = MetadataClient::start(quorum, ClientConfig::default(), &random, &tasks).await.unwrap();
    let store =
        aquifer_objects::open("memory://", &StoreOptions::default(), clock.clone(), random.clone()).await;
    let disk_id = DiskId(random.uuid());
    let identity = Identity { cluster: 1, disk: disk_id.0.as_u128(), owner: node.0 };
    let wal_config = WalConfig { capacity_bytes: 32 << 20, ..WalConfig::default() };
    let parts = StreamsParts {
        spool: None,
        wal: aquifer_wal::open(wal_config, disk.attach().unwrap(), identity).await.unwrap(),
        stores: store.unwrap().into(),
        metadata: metadata.clone(),
        node,
        broker_epoch: register(&metadata, node, &random).await,
        disk: disk_id,
        mirroring: None,
        describe: aquifer_partition::describe,
        clock: clock.clone(),
        tasks: tasks.clone(),
    };
    let streams = Streams::open(StreamsConfig::default(), parts).await.unwrap();
    let partitions =
        Partitions::start(PartitionsConfig::new(node), streams, metadata.clone(), clock.clone(), &tasks);
    Parts { node, partitions, metadata, clock, random }
}

pub(super) async fn register(metadata: &MetadataClient, node: NodeId, random: &Random) -> BrokerEpoch {
    let endpoint = Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: format!("node-{node}"),
        port: 9092,
        security: SecurityProtocol::Plaintext,
    };
    metadata.propose(RegisterBroker::new(node, random.uuid(), vec![endpoint], None)).await.unwrap();
    metadata.image().broker(node).unwrap().epoch
}
