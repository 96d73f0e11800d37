//! Nodes that are child processes of the test, so their exit codes and their memory use are known.

mod builder;
mod commands;

use std::collections::BTreeMap;
use std::fs;

use futures::future::join_all;

pub use self::builder::{ClusterBuilder, NodeSpec, Role};
pub use self::commands::Output;
use crate::node::{LIMIT, Node, tail};
use crate::observe::{memory_mib, until_metric};

const MAX_WAL_COPIES: usize = 3;

/// The result of a [`ClusterBuilder`]. Its methods panic if a node does not exist, or does not reach the expected state in time.
#[derive(Debug)]
pub struct Cluster {
    builder: ClusterBuilder,
    nodes: BTreeMap<u16, Node>,
    peaks_mib: BTreeMap<u16, u64>,
}

impl Cluster {
    fn new(builder: ClusterBuilder) -> Self {
        let nodes = builder.specs().iter().map(|spec| (spec.id, Node::in_cluster(spec))).collect();
        let cluster = Self { builder, nodes, peaks_mib: BTreeMap::new() };
        cluster.configure(&[]);
        cluster
    }

    /// Configures all nodes with the builder's settings and `overrides`, from their next start on.
    pub fn configure(&self, overrides: &[(String, String)]) {
        for spec in self.builder.specs() {
            self.builder.write(spec, overrides).expect("the properties file can be written");
        }
    }

    /// Adds a broker with the builder's settings and `settings`, and does not start it.
    pub fn add_broker(&mut self, id: u16, settings: &[(&str, String)]) {
        let spec = self.builder.add(id, Role::Broker);
        settings.iter().for_each(|(name, value)| spec.set(name, value));
        self.nodes.insert(id, Node::in_cluster(spec));
        self.builder.write(self.spec(id), &[]).expect("the properties file can be written");
    }

    /// The role and the addresses of a node.
    #[must_use]
    pub fn spec(&self, id: u16) -> &NodeSpec {
        self.builder.specs().iter().rfind(|spec| spec.id == id).expect("the cluster has this node")
    }

    /// One node.
    #[must_use]
    pub fn node(&self, id: u16) -> &Node {
        &self.nodes[&id]
    }

    /// One node.
    pub fn node_mut(&mut self, id: u16) -> &mut Node {
        self.nodes.get_mut(&id).expect("the cluster has this node")
    }

    /// All nodes, in the order of their ids.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values()
    }

    /// The running nodes.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes().filter(|node| node.is_running())
    }

    fn running_ids(&self) -> Vec<u16> {
        self.nodes.keys().copied().filter(|id| self.node(*id).is_running()).collect()
    }

    fn running_brokers(&self) -> impl Iterator<Item = &Node> {
        self.running_ids().into_iter().filter(|id| self.spec(*id).is_broker()).map(|id| self.node(id))
    }

    /// The addresses of the running brokers.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.running_brokers().map(Node::bootstrap).collect::<Vec<_>>().join(",")
    }

    /// Starts brokers concurrently, and waits until they are ready.
    pub async fn start_nodes(&mut self, ids: &[u16]) {
        let nodes = self.nodes.iter_mut().filter(|(id, _)| ids.contains(id));
        join_all(nodes.map(|(_, node)| node.start_again())).await;
    }

    /// Starts all nodes, and waits until their WALs are mirrored.
    pub async fn start_all(&mut self) {
        join_all(self.nodes.values_mut().map(Node::start_again)).await;
        self.until_mirrored().await;
    }

    /// Waits until each WAL has as many copies as the running brokers allow.
    pub async fn until_mirrored(&self) {
        let wanted = self.running_brokers().count().min(MAX_WAL_COPIES) as u64;
        for node in self.running_brokers() {
            until_metric(node, "aquifer_wal_copies", 2 * LIMIT, |copies| copies == wanted).await;
        }
    }

    /// The sum of a metric without labels over the running nodes.
    pub async fn sum(&self, name: &str) -> u64 {
        let mut sum = 0;
        for node in self.running() {
            sum += until_metric(node, name, LIMIT, |_| true).await;
        }
        sum
    }

    /// The peak memory of each node over all of its starts. Also checks that no node has exited by itself.
    pub fn peaks_mib(&mut self) -> Vec<u64> {
        for (id, node) in self.nodes.iter_mut().filter(|(_, node)| node.is_running()) {
            assert!(node.ended().is_none(), "node {id} has exited by itself:\n{}", tail(&node.log()));
            let peak = self.peaks_mib.entry(*id).or_default();
            *peak = memory_mib(node.id()).1.max(*peak);
        }
        self.peaks_mib.values().copied().collect()
    }

    /// Stops a node gracefully.
    pub async fn stop(&mut self, id: u16) {
        self.peaks_mib();
        self.node_mut(id).stop().await;
    }

    /// Stops the running nodes concurrently, because the last node alone would have no quorum.
    pub async fn stop_all(&mut self) {
        join_all(self.nodes.values_mut().filter(|node| node.is_running()).map(Node::stop)).await;
    }

    /// Stops a node gracefully, and starts it again.
    pub async fn restart(&mut self, id: u16) {
        self.stop(id).await;
        self.start_nodes(&[id]).await;
    }

    /// Restarts the running nodes with empty spools and disk caches.
    pub async fn restart_without_spools(&mut self) {
        let running = self.running_ids();
        self.stop_all().await;
        for node in self.nodes() {
            fs::remove_dir_all(node.dir().join("wal/spool")).expect("the spool can be deleted");
            node.delete_cache();
        }
        self.start_nodes(&running).await;
    }

    /// Kills nodes at the same moment, so that none of them reacts to the death of another.
    pub fn kill(&mut self, ids: &[u16]) {
        self.peaks_mib();
        ids.iter().for_each(|id| self.node(*id).freeze());
        ids.iter().for_each(|id| self.node_mut(*id).kill());
    }

    /// Kills nodes, and deletes their metadata, WALs and spools.
    pub fn destroy(&mut self, ids: &[u16]) {
        self.kill(ids);
        for id in ids {
            for name in ["metadata", "wal"] {
                fs::remove_dir_all(self.node(*id).dir().join(name)).expect("the directory can be deleted");
            }
        }
    }
}
