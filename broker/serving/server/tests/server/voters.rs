//! AddRaftVoter, RemoveRaftVoter and UnregisterController. The tests perform the membership changes of the active controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_quorum::{Formation, MemoryStorage, Peer, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_raft_voter_request::Listener;
use kafka_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest, UnregisterControllerRequest};
use tokio::time::sleep;
use uuid::Uuid;

use crate::client::text;
use crate::node::{NODE, Node, Setup};
use crate::rights::Rights;

const CONTROLLER: NodeId = NodeId(8);
const LIMIT: Duration = Duration::from_secs(10);

/// The broker under test, which also leads the quorum, and a second voter that is only a controller.
struct Cluster {
    node: Node,
    leader: Quorum,
    controller: Peer,
    tasks: TaskGroup,
}

impl Cluster {
    async fn start() -> Self {
        let (tasks, random) = (TaskGroup::new(), Random::seeded(3));
        let router = Router::new(random.clone());
        let start = async |node: NodeId, formation: Formation| {
            let config = QuorumConfig::new(node, Storage::Memory(MemoryStorage::new()), formation);
            let quorum = Quorum::start(config, router.endpoint(node), &random, &tasks).await.expect("starts");
            router.attach(&quorum);
            quorum
        };
        let leader = start(NODE, Formation::Bootstrap(BTreeMap::from([(NODE, String::new())]))).await;
        let metadata = MetadataClient::start(leader.clone(), ClientConfig::default(), &random, &tasks);
        let cluster = Some(metadata.await.expect("follows"));
        let second = start(CONTROLLER, Formation::Join).await;
        let controller = Peer { node: CONTROLLER, directory: second.directory(), address: String::new() };
        leader.add_voter(controller.clone(), LIMIT).await.expect("it catches up");
        let node = Node::start_as(Setup { cluster, ..Setup::default() }).await;
        Self { node, leader, controller, tasks }
    }

    async fn remove(&self, id: i32, directory: u32) -> (Option<Code>, String) {
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(id)
            .with_voter_directory_id(Uuid::from_u128(directory.into()));
        let response = self.node.client().call(0, &request).await;
        (Code::try_from_code(response.error_code), response.error_message.unwrap_or_default().to_string())
    }

    async fn add(&self, cluster_id: Option<&str>, directory: u32) -> Option<Code> {
        let request = AddRaftVoterRequest::default()
            .with_cluster_id(cluster_id.map(text))
            .with_timeout_ms(30_000)
            .with_voter_id(8)
            .with_voter_directory_id(Uuid::from_u128(directory.into()))
            .with_listeners(vec![
                Listener::default()
                    .with_name(text("CONTROLLER"))
                    .with_host(text("localhost"))
                    .with_port(9093),
            ])
            .with_ack_when_committed(true);
        Code::try_from_code(self.node.client().call(1, &request).await.error_code)
    }

    async fn unregister(&self, controller_id: i32) -> i16 {
        self.node
            .client()
            .call(0, &UnregisterControllerRequest::default().with_controller_id(controller_id))
            .await
            .error_code
    }

    fn is_decommissioned(&self) -> bool {
        self.node.metadata.image().is_decommissioned(CONTROLLER)
    }

    async fn stop(self) {
        self.node.stop().await;
        self.tasks.shutdown(LIMIT).await.expect("all tasks end");
    }
}

#[tokio::test(start_paused = true)]
async fn a_controller_is_removed_unregistered_and_added_again() {
    let cluster = Cluster::start().await;
    let directory = cluster.controller.directory;
    let demote_voter = async {
        sleep(Duration::from_secs(2)).await;
        assert!(cluster.is_decommissioned());
        cluster.leader.demote_voter(CONTROLLER, LIMIT).await.expect("committed");
    };
    assert_eq!(tokio::join!(cluster.remove(8, directory), demote_voter).0.0, None);
    assert_eq!(cluster.remove(8, directory).await.0, Some(Code::VoterNotFound));
    assert_eq!(cluster.unregister(8).await, 0);

    assert_eq!(
        cluster.add(None, directory).await,
        Some(Code::RequestTimedOut),
        "the controller has not joined"
    );
    assert!(!cluster.is_decommissioned());
    let admit = async {
        sleep(Duration::from_secs(2)).await;
        cluster.leader.add_voter(cluster.controller.clone(), LIMIT).await.expect("committed");
    };
    assert_eq!(tokio::join!(cluster.add(None, directory), admit).0, None);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_pending_removal_times_out_and_can_be_cancelled() {
    let cluster = Cluster::start().await;
    let (code, message) = cluster.remove(8, cluster.controller.directory).await;
    assert!(code == Some(Code::RequestTimedOut) && message.contains("aquifer node resume 8"), "{message}");
    assert_eq!(cluster.unregister(8).await, Code::RequestTimedOut.code());
    assert_eq!(cluster.add(None, cluster.controller.directory).await, None);
    assert!(!cluster.is_decommissioned());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_change_nothing() {
    let cluster = Cluster::start().await;
    let directory = cluster.controller.directory;
    for (id, directory, code) in [
        (8, directory ^ 1, Code::VoterNotFound),
        (9, directory, Code::VoterNotFound),
        (8, 0, Code::InvalidRequest),
        (-1, directory, Code::InvalidRequest),
    ] {
        assert_eq!(cluster.remove(id, directory).await.0, Some(code), "{id} {directory}");
    }
    let (code, message) = cluster.remove(1, cluster.leader.directory()).await;
    assert!(
        code == Some(Code::InvalidRequest) && message.contains("both a controller and a broker"),
        "{message}"
    );
    assert_eq!(cluster.unregister(1).await, Code::InvalidRequest.code());
    assert_eq!(cluster.unregister(9).await, Code::ControllerIdNotRegistered.code());
    assert_eq!(cluster.add(Some("another"), directory).await, Some(Code::InconsistentClusterId));
    assert_eq!(cluster.add(None, directory ^ 1).await, Some(Code::DuplicateVoter));
    assert_eq!(cluster.add(None, directory).await, None, "it has joined by itself");
    assert!(!cluster.is_decommissioned());
    assert_eq!(cluster.leader.status().voters, [NODE, CONTROLLER]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_api_needs_the_alter_permission_on_the_cluster() {
    let rights = Arc::new(Rights::default());
    let node = Node::start_as(Setup { authorizer: rights.clone(), ..Setup::default() }).await;
    let mut client = node.client();
    for operation in [Operation::ClusterAction, Operation::Alter] {
        rights.set(&[(operation, Resource::Cluster)]);
        for code in [
            client.call(0, &AddRaftVoterRequest::default()).await.error_code,
            client.call(0, &RemoveRaftVoterRequest::default()).await.error_code,
            client.call(0, &UnregisterControllerRequest::default()).await.error_code,
        ] {
            assert_eq!(code == Code::ClusterAuthorizationFailed.code(), operation != Operation::Alter);
        }
    }
    node.stop().await;
}
