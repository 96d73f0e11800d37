use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_harness::{LIMIT, Node};
use aquifer_image::Image;
use aquifer_services::free_ports;
use tokio::time::{Instant, sleep};

use crate::{memory_mib, stored_metadata, until_metric};

/// Pause between two looks.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Three nodes on loopback, numbered from 1, each broker and controller. Every process is the test's own child, so how it ends and
/// how much memory it took are known.
#[derive(Debug)]
pub struct Trio {
    nodes: [Node; 3],
    up: [bool; 3],
    /// The most memory that a process of each has held, in MiB.
    peaks: [u64; 3],
}

impl Trio {
    /// Starts them below `dir`, and waits until each has three copies of its WAL. `settings` must name a store.
    pub async fn start(dir: &Path, settings: &[(&str, &str)]) -> Self {
        let internal = free_ports::<3>().map(|port| format!("127.0.0.1:{port}"));
        let controllers = internal.join(",");
        let nodes = [1, 2, 3].map(|id| {
            let node = Node::prepare(&dir.join(format!("node-{id}")), &[]);
            let listeners = format!("PLAINTEXT://{},CONTROLLER://{}", node.bootstrap(), internal[id - 1]);
            let id = id.to_string();
            let own = [
                ("node.id", id.as_str()),
                ("process.roles", "broker,controller"),
                ("listeners", &listeners),
                ("controller.quorum.bootstrap.servers", &controllers),
            ];
            node.configure(&[&own, settings].concat());
            node
        });
        let mut trio = Self { nodes, up: [false; 3], peaks: [0; 3] };
        trio.start_all().await;
        trio
    }

    /// Starts all nodes, which must be down, and waits until each has three copies of its WAL.
    pub async fn start_all(&mut self) {
        self.start_together([true; 3]).await;
        self.until_mirrored().await;
    }

    async fn start_together(&mut self, which: [bool; 3]) {
        let start = async |node: &mut Node, wanted: bool| {
            if wanted {
                node.start_again().await;
            }
        };
        let [one, two, three] = &mut self.nodes;
        tokio::join!(start(one, which[0]), start(two, which[1]), start(three, which[2]));
        self.up = which;
    }

    /// The addresses that clients begin with.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.nodes.each_ref().map(Node::bootstrap).join(",")
    }

    /// One of them.
    #[must_use]
    pub fn node(&self, id: usize) -> &Node {
        &self.nodes[id - 1]
    }

    /// Those that run.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().zip(self.up).filter_map(|(node, up)| up.then_some(node))
    }

    /// A metric without labels, summed over those that run.
    ///
    /// # Panics
    /// If one does not answer.
    pub async fn sum(&self, name: &str) -> u64 {
        let mut sum = 0;
        for node in self.running() {
            sum += until_metric(node, name, LIMIT, |_| true).await;
        }
        sum
    }

    /// Waits until the WAL of each has a copy on all that run.
    async fn until_mirrored(&self) {
        let all = self.running().count() as u64;
        for node in self.running() {
            until_metric(node, "aquifer_wal_copies", LIMIT, |copies| copies == all).await;
        }
    }

    /// Waits until a node says that it may be stopped, as an operator's tool does.
    ///
    /// # Panics
    /// If it does not within `limit`.
    pub async fn until_safe(&self, id: usize, limit: Duration) {
        let start = Instant::now();
        loop {
            let said =
                self.node(id).node_command(&["safe-to-stop", &id.to_string(), "--format", "json"]).await;
            if said.contains(r#""safe":true"#) {
                return;
            }
            assert!(start.elapsed() < limit, "node {id} may never be stopped: {said}");
            sleep(LOOK_AGAIN).await;
        }
    }

    /// Asks a node to stop; it must end well.
    pub async fn stop(&mut self, id: usize) {
        self.goes(id).stop().await;
    }

    /// kill -9.
    pub fn kill(&mut self, id: usize) {
        self.goes(id).kill();
    }

    fn goes(&mut self, id: usize) -> &mut Node {
        self.peaks_mib();
        self.up[id - 1] = false;
        &mut self.nodes[id - 1]
    }

    /// Starts a node that is down, and waits until it is ready.
    pub async fn start_again(&mut self, id: usize) {
        self.nodes[id - 1].start_again().await;
        self.up[id - 1] = true;
    }

    /// The most memory that each has held so far, over all its starts, in MiB.
    pub fn peaks_mib(&mut self) -> [u64; 3] {
        for at in (0..3).filter(|at| self.up[*at]) {
            let node = &mut self.nodes[at];
            assert!(node.ended().is_none(), "node {} has ended by itself:\n{}", at + 1, node.log());
            self.peaks[at] = self.peaks[at].max(memory_mib(node.id()).1);
        }
        self.peaks
    }

    /// Stops those that run, all at once: what is left of a quorum one by one decides nothing any more.
    pub async fn stop_all(&mut self) {
        let stop = async |node: &mut Node, up: bool| {
            if up {
                node.stop().await;
            }
        };
        let (up, [one, two, three]) = (std::mem::take(&mut self.up), &mut self.nodes);
        tokio::join!(stop(one, up[0]), stop(two, up[1]), stop(three, up[2]));
    }

    /// Reads the metadata from the nodes' disks.
    ///
    /// # Panics
    /// If a node is running, or the metadata cannot be read.
    pub async fn stored_metadata(&self) -> Image {
        assert_eq!(self.up, [false; 3], "a running node locks its metadata");
        stored_metadata::read(self.nodes.iter().map(|node| node.dir().join("metadata"))).await
    }

    /// Restarts those that run, with nothing in their spools.
    ///
    /// # Panics
    /// If a spool cannot be removed.
    pub async fn restart_without_spools(&mut self) {
        let up = self.up;
        self.stop_all().await;
        for node in &self.nodes {
            fs::remove_dir_all(node.dir().join("wal/spool")).expect("the spool can be removed");
        }
        self.start_together(up).await;
    }
}
