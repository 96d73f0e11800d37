//! Controllers on a simulated network: their processes die, and links are cut.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Command, RemoveObjects};
use aquifer_peer::{Listener, Peers, SimulatedNetwork};
use aquifer_quorum::{
    FeedChunk, Formation, MemoryStorage, PeerNetwork, Proposal, Quorum, QuorumConfig, RemoteQuorum, Role,
    Storage, serve, succeed_dead_leaders,
};
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use aquifer_types::{LogIndex, NodeId};
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::support::{agree, commit, get, leader_of, set, until};

/// Controllers with the ids from 1 on, and the network between them.
pub(crate) struct Controllers {
    pub(crate) network: SimulatedNetwork,
    pub(crate) members: Vec<Quorum>,
    pub(crate) disks: Vec<MemoryStorage>,
    _listeners: Vec<Listener>,
    tasks: TaskGroup,
}

impl Controllers {
    async fn start(seed: u64) -> Self {
        Self::start_voters(3, seed).await
    }

    pub(crate) async fn start_voters(count: u32, seed: u64) -> Self {
        let (random, tasks) = (Random::seeded(seed), TaskGroup::new());
        let network = SimulatedNetwork::new(random.clone());
        let voters: BTreeMap<_, _> = (1..=count).map(|node| (NodeId(node), address(NodeId(node)))).collect();
        let (mut members, mut disks, mut listeners) = (Vec::new(), Vec::new(), Vec::new());
        for node in voters.keys().copied() {
            let (peers, listener) = open(&network, node, &tasks);
            let disk = MemoryStorage::new();
            let config =
                QuorumConfig::new(node, Storage::Memory(disk.clone()), Formation::Bootstrap(voters.clone()));
            let network = PeerNetwork::new(peers.clone());
            let quorum = Quorum::start(config, network, &random, &tasks).await.unwrap();
            serve(&quorum, &listener);
            let succession = succeed_dead_leaders(quorum.clone(), peers, tasks.stopping().clone());
            tasks.spawn("succession", OnEnd::Continue, succession);
            members.push(quorum);
            disks.push(disk);
            listeners.push(listener);
        }
        agree(&members).await;
        Self { network, members, disks, _listeners: listeners, tasks }
    }

    /// The leader, once all members know it.
    async fn leader(&self) -> NodeId {
        let leader = leader_of(&self.members).await.node();
        let all_know = || self.members.iter().all(|member| member.status().leader == Some(leader));
        until("the leader is known", all_know).await;
        leader
    }

    pub(crate) fn others(&self, node: NodeId) -> Vec<Quorum> {
        self.members.iter().filter(|member| member.node() != node).cloned().collect()
    }

    pub(crate) fn cut_off(&self, node: NodeId) {
        for other in self.others(node) {
            self.cut(node, other.node());
        }
    }

    pub(crate) fn cut(&self, one: NodeId, other: NodeId) {
        self.network.set_cut(one, other, true);
        self.network.set_cut(other, one, true);
    }

    pub(crate) async fn stop(self) {
        for member in &self.members {
            member.shutdown().await;
        }
        self.tasks.shutdown(Duration::from_secs(10)).await.unwrap();
    }
}

/// A broker that follows the feed.
struct Follower {
    remote: RemoteQuorum,
    /// Its position, and the number of responses that it has received.
    progress: watch::Receiver<(LogIndex, u32)>,
}

impl Follower {
    /// Starts six brokers at the same controller, and gives them time to spread.
    async fn start_six(controllers: &Controllers) -> Vec<Self> {
        let followers = (11..17).map(|node| Self::start(controllers, NodeId(node))).collect();
        sleep(Duration::from_secs(20)).await;
        followers
    }

    fn start(Controllers { network, tasks, .. }: &Controllers, node: NodeId) -> Self {
        let (peers, listener) = open(network, node, tasks);
        let remote = RemoteQuorum::new(peers, vec![address(NodeId(1))], Duration::from_secs(10));
        let (sender, progress) = watch::channel((LogIndex(0), 0));
        let (follower, stopping) = (Self { remote: remote.clone(), progress }, tasks.stopping().clone());
        tasks.spawn("follower", OnEnd::Continue, async move {
            let (_listener, mut after) = (listener, LogIndex(0));
            let pulling = async {
                while let Ok(FeedChunk::Entries { through, .. }) = remote.pull(after).await {
                    after = through;
                    sender.send_modify(|progress| *progress = (through, progress.1 + 1));
                }
            };
            stopping.run_until_cancelled(futures::future::join(pulling, remote.watch_controllers())).await;
            Ok::<_, String>(())
        });
        follower
    }

    async fn receives(&self, index: LogIndex, within_ms: u64) {
        let (before, mut progress) = (Instant::now(), self.progress.clone());
        progress.wait_for(|(position, _)| *position >= index).await.unwrap();
        assert!(before.elapsed() <= Duration::from_millis(within_ms), "after {:?}", before.elapsed());
    }
}

fn routine() -> Command {
    RemoveObjects { objects: Vec::new() }.into()
}

/// A node's port on the network.
fn open(network: &SimulatedNetwork, node: NodeId, tasks: &TaskGroup) -> (Peers, Listener) {
    let transport = network.transport(node, &address(node));
    let peers = Peers::new(node, u64::from(node.get()), aquifer_peer::channels::ALL, transport, tasks);
    let listener = Listener::start(&peers);
    (peers, listener)
}

pub(crate) fn address(node: NodeId) -> String {
    format!("host-{node}:9093")
}

/// The minimum election timeout.
fn min_election_timeout() -> Duration {
    13 * QuorumConfig::single(NodeId(1), "").heartbeat
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_process_has_exited_is_replaced_before_the_election_timeout() {
    for seed in 1..=8 {
        let controllers = Controllers::start(seed).await;
        let leader = controllers.leader().await;
        let others = controllers.others(leader);
        let before = Instant::now();
        controllers.network.kill(&address(leader));
        let succeeded =
            || others.iter().any(|member| member.leader().is_some_and(|next| next.node != leader));
        until("another leads", succeeded).await;
        assert!(before.elapsed() < min_election_timeout(), "after {:?}", before.elapsed());
        commit(&others[0], set("after", "x")).await;
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_live_leader_keeps_its_term_when_its_connections_are_reset() {
    let controllers = Controllers::start(3).await;
    let leader = controllers.leader().await;
    let term = controllers.members[0].status().term;
    for _ in 0..5 {
        controllers.network.reset(leader);
        sleep(Duration::from_secs(1)).await;
    }
    for member in &controllers.members {
        assert_eq!((member.status().leader, member.status().term), (Some(leader), term));
    }
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_isolated_leader_measures_the_time_since_it_last_reached_a_majority() {
    let controllers = Controllers::start(3).await;
    let leader = controllers.leader().await;
    let cut_off = leader_of(&controllers.members).await;
    sleep(Duration::from_secs(5)).await;
    assert!(cut_off.silence() < Duration::from_secs(1), "{:?}", cut_off.silence());
    controllers.cut_off(leader);
    sleep(Duration::from_secs(5)).await;
    assert!(cut_off.silence() > Duration::from_secs(4), "{:?}", cut_off.silence());
    controllers.network.heal();
    until("it hears of a leader again", || cut_off.silence() < Duration::from_secs(1)).await;
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_leaves_a_controller_that_is_cut_off_from_the_others() {
    let controllers = Controllers::start(5).await;
    let leader = controllers.leader().await;
    let asked = controllers.others(leader)[0].node();
    let (peers, _listener) = open(&controllers.network, NodeId(9), &controllers.tasks);
    let remote = RemoteQuorum::new(peers, vec![address(asked)], Duration::from_secs(10));
    while remote.propose(Proposal::new(Arc::new(set("before", "x")))).await.is_err() {
        sleep(Duration::from_millis(100)).await;
    }
    let asked = remote.controllers()[0];
    assert_ne!(asked, leader);
    controllers.cut_off(asked);
    let proposing = async {
        while remote.propose(Proposal::new(Arc::new(set("after", "x")))).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), proposing).await.expect("another controller is asked");
    let leads = leader_of(&controllers.others(asked)).await;
    until("the change", || get(&leads, "after").is_some()).await;
    assert_ne!(remote.controllers()[0], asked);
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_follows_is_described_with_its_position_whichever_controller_it_asks() {
    let controllers = Controllers::start(7).await;
    let leader = controllers.leader().await;
    let asked = controllers.others(leader)[0].node();
    let (peers, _listener) = open(&controllers.network, NodeId(9), &controllers.tasks);
    let remote = RemoteQuorum::new(peers, vec![address(asked)], Duration::from_secs(10));
    let index = commit(&controllers.members[0], set("followed", "x")).await;
    let mut after = LogIndex(0);
    while after < index {
        after = match remote.pull(after).await.unwrap() {
            FeedChunk::Snapshot { index, .. } => index,
            FeedChunk::Entries { through, .. } => through,
        };
    }
    let more = tokio::time::timeout(Duration::from_secs(1), remote.pull(after)).await;
    assert!(more.is_err(), "it has everything, and is held");
    for member in &controllers.members {
        let described = member.describe().await.unwrap();
        let observers: Vec<_> = described.observers.iter().map(|one| (one.node, one.end)).collect();
        assert_eq!((described.members.len(), &observers[..]), (3, &[(NodeId(9), after)][..]));
    }
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_takes_every_proposal_while_all_disks_are_slow() {
    for seed in 1..=4 {
        let controllers = Controllers::start(seed).await;
        // The first elections are over, and all have written down whom they follow.
        sleep(Duration::from_secs(10)).await;
        let leader = leader_of(&controllers.members).await;
        for disk in &controllers.disks {
            disk.set_sync_time(&Random::seeded(seed), Duration::from_secs(2));
        }
        let term = leader.status().term;
        // Each disk has something to write at any moment.
        let proposals = (0..200).map(|n| {
            let leader = &leader;
            async move {
                sleep(n * Duration::from_millis(100)).await;
                let before = Instant::now();
                leader.propose(set("n", &n.to_string())).await.map(|_| before.elapsed())
            }
        });
        let (taken, refused): (Vec<_>, Vec<_>) =
            join_all(proposals).await.into_iter().partition(Result::is_ok);
        assert!(refused.is_empty(), "{} of 200 with seed {seed}: {:?}", refused.len(), refused[0]);
        // One sync may be under way at the leader and at a follower, and then each needs another one.
        let longest = taken.into_iter().map(Result::unwrap).max().unwrap();
        assert!(longest < Duration::from_secs(8), "{longest:?}");
        assert_eq!((leader.status().term, leader.role()), (term, Role::Leader));
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_quorum_recovers_quickly_from_a_leadership_transfer_to_an_isolated_member() {
    for seed in 1..=8 {
        let controllers = Controllers::start(seed).await;
        let leader = leader_of(&controllers.members).await;
        let heir = &controllers.others(leader.node())[0];
        controllers.cut_off(heir.node());
        let before = Instant::now();
        leader.transfer_lead(heir.node()).await;
        commit(&leader, set("after", "x")).await;
        assert!(before.elapsed() < 3 * min_election_timeout(), "after {:?}", before.elapsed());
        controllers.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn routine_entries_are_batched_unless_a_broker_waits_for_them() {
    let controllers = Controllers::start(2).await;
    let followers = Follower::start_six(&controllers).await;
    let leader = leader_of(&controllers.members).await;
    for follower in &followers {
        let (before, responses) = (Instant::now(), follower.progress.borrow().1);
        while before.elapsed() < Duration::from_millis(500) {
            commit(&leader, routine()).await;
            sleep(Duration::from_millis(5)).await;
        }
        assert!((4..=6).contains(&(follower.progress.borrow().1 - responses)));
        follower.receives(commit(&leader, routine()).await, 120).await;

        follower.receives(commit(&leader, set("urgent", "x")).await, 20).await;
        let (own, _) = follower.remote.propose(Proposal::new(Arc::new(routine()))).await.unwrap();
        follower.receives(own, 20).await;
        commit(&leader, routine()).await;
        follower.receives(follower.remote.read_index().await.unwrap(), 20).await;
    }
    controllers.stop().await;
}

#[tokio::test(start_paused = true)]
async fn brokers_spread_over_the_controllers_that_are_up_to_date() {
    let controllers = Controllers::start(4).await;
    let followers = Follower::start_six(&controllers).await;
    let share = |node| followers.iter().filter(|follower| follower.remote.controllers()[0] == node).count();
    assert!((1..=3).all(|node| (1..=3).contains(&share(NodeId(node)))));
    let leader = leader_of(&controllers.members).await;
    let other = controllers.others(leader.node())[0].node();
    let all_receive_an_entry = async |within_ms| {
        let index = commit(&leader, set("urgent", "x")).await;
        join_all(followers.iter().map(|follower| follower.receives(index, within_ms))).await;
        assert_eq!(share(other), 0);
    };

    controllers.cut_off(other);
    all_receive_an_entry(1_500).await;
    controllers.network.heal();
    until("the brokers return", || share(other) > 0).await;
    sleep(Duration::from_secs(20)).await;
    controllers.network.kill(&address(other));
    all_receive_an_entry(100).await;
    controllers.stop().await;
}
