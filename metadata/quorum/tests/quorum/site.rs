//! Controllers that start as a node starts them, on a simulated network.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aquifer_peer::{Listener, Peers, SimulatedNetwork, channels};
use aquifer_quorum::{
    Formation, PeerNetwork, Quorum, QuorumConfig, RemoteQuorum, StartError, Storage, agree_on_formation,
    has_begun, start_or_repair, stay_joined,
};
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use aquifer_types::NodeId;
use tokio::time::{sleep, timeout};

use crate::support::{PATIENCE, agree, set, until};

/// Node ids start at 0, and node 0 founds the cluster.
pub(crate) struct Site {
    pub(crate) network: SimulatedNetwork,
    pub(crate) processes: Vec<Process>,
    storages: Vec<Storage>,
    random: Random,
}

#[derive(Clone, Default)]
pub(crate) struct Process {
    pub(crate) tasks: TaskGroup,
    pub(crate) started: Arc<OnceLock<Result<Quorum, StartError>>>,
}

impl Site {
    pub(crate) async fn form(seed: u64, storages: impl IntoIterator<Item = Storage>) -> Self {
        let (random, storages) = (Random::seeded(seed), Vec::from_iter(storages));
        let all = Vec::from_iter(0..storages.len());
        let processes = vec![Process::default(); all.len()];
        let mut site = Self { network: SimulatedNetwork::new(random.clone()), processes, storages, random };
        site.start(&all);
        site.settle(&all).await;
        site
    }

    fn servers(&self) -> Vec<String> {
        (0..self.storages.len()).map(|node| node.to_string()).collect()
    }

    fn peers(&self, node: usize, tasks: &TaskGroup) -> Peers {
        let node = NodeId(node.try_into().unwrap());
        Peers::new(
            node,
            self.random.next_u64(),
            channels::ALL,
            self.network.transport(node, &node.to_string()),
            tasks,
        )
    }

    pub(crate) fn broker(&self) -> RemoteQuorum {
        RemoteQuorum::new(self.peers(9, &TaskGroup::new()), self.servers(), PATIENCE)
    }

    pub(crate) fn start(&mut self, nodes: &[usize]) {
        for &node in nodes {
            let process = Process::default();
            let (peers, storage) = (self.peers(node, &process.tasks), self.storages[node].clone());
            let run = Box::pin(process.clone().run(peers, storage, self.servers(), self.random.clone()));
            let stopping = process.tasks.stopping().clone();
            process.tasks.spawn("process", OnEnd::Continue, async move {
                stopping.run_until_cancelled(run).await;
                Ok::<_, Infallible>(())
            });
            self.processes[node] = process;
        }
    }

    pub(crate) async fn kill(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.network.kill(&node.to_string()));
        for &node in nodes {
            let Process { tasks, started } = std::mem::take(&mut self.processes[node]);
            tasks.stopping().cancel();
            drop(started);
            tasks.shutdown(PATIENCE).await.unwrap();
        }
    }

    pub(crate) async fn member(&self, node: usize) -> Quorum {
        let started = &self.processes[node].started;
        until("the start", || started.get().is_some()).await;
        started.get().unwrap().as_ref().unwrap().clone()
    }

    /// Waits until the nodes are voters of a working quorum, and have the same metadata.
    pub(crate) async fn settle(&self, nodes: &[usize]) -> Vec<Quorum> {
        let members = futures::future::join_all(nodes.iter().map(|node| self.member(*node))).await;
        until("all vote", || members.iter().all(Quorum::is_voter)).await;
        // The first election may end while a proposal is being forwarded, whose outcome is then unknown.
        let settling = async {
            while members[0].propose(set("settled", "yes")).await.is_err() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(PATIENCE, settling).await.expect("a leader within the patience");
        agree(&members).await;
        members
    }

    /// Waits until the node stops by itself, and returns the reason.
    pub(crate) async fn failure(&self, node: usize) -> String {
        let tasks = &self.processes[node].tasks;
        until("a failure", || tasks.failure().is_some()).await;
        tasks.failure().unwrap().reason
    }
}

impl Process {
    async fn run(self, peers: Peers, storage: Storage, servers: Vec<String>, random: Random) {
        let (listener, address) = (Listener::start(&peers), peers.node().to_string());
        let formation = match &storage {
            Storage::Directory(dir) if has_begun(dir) => Formation::Join,
            Storage::Memory(memory) if !memory.is_blank() => Formation::Join,
            _ => agree_on_formation(&peers, &listener, &address, &servers).await,
        };
        let (config, network) =
            (QuorumConfig::new(peers.node(), storage, formation), PeerNetwork::new(peers.clone()));
        let started =
            start_or_repair(config, network, (&peers, &listener), &servers, &random, &self.tasks).await;
        if let Ok(member) = self.started.get_or_init(|| started) {
            stay_joined(member.clone(), peers, address, servers, self.tasks.stopping().clone())
                .await
                .unwrap();
        }
    }
}
