//! A child process that runs only the metadata layer of a node, so that its memory is that of the metadata.

use std::collections::BTreeMap;
use std::env;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{ClientConfig, MetadataClient, Source};
use aquifer_peer::{Listener, Peers, Security, TcpTransport};
use aquifer_quorum::{Formation, PeerNetwork, Quorum, QuorumConfig, RemoteQuorum, Storage, stay_joined};
use aquifer_runtime::{OnEnd, Random, TaskGroup};
use aquifer_types::{LogIndex, NodeId};
use clap::{Args, ValueEnum};
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::time::{Instant, sleep, timeout};

use crate::BenchError;
use crate::meter::Meter;
use crate::scale::table::Column;
use crate::scale::{MIB, failed};

/// The node id of the first controller. It is above those of the brokers.
pub(super) const FIRST_CONTROLLER: u32 = 10_000;
const START_LIMIT: Duration = Duration::from_secs(180);
const REQUEST_LIMIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time that a node gets to release the buffers of its start before its memory is measured.
const SETTLE_LIMIT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Role {
    /// Starts from the snapshot in its directory.
    FirstController,
    /// Downloads the image from the first controller.
    Broker,
    /// Starts with an empty directory, and becomes a voter.
    NewController,
    /// Joins in the same way.
    ThirdController,
}

impl Role {
    fn name(self) -> String {
        self.to_possible_value().expect("no role is skipped").get_name().to_owned()
    }

    pub(super) fn node(self) -> NodeId {
        NodeId(FIRST_CONTROLLER + self as u32)
    }

    pub(super) fn directory(self, parent: &Path) -> PathBuf {
        parent.join(self.name())
    }
}

#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    role: Role,
    /// The node's `metadata.dir`
    directory: PathBuf,
    /// The address of the first controller
    controller: String,
    /// The last entry of the history
    applied: u64,
}

/// The state of a node, and its totals since its start.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Sample {
    pub(super) cpu_secs: f64,
    pub(super) written_bytes: f64,
    pub(super) resident_bytes: f64,
    pub(super) applied: u64,
    pub(super) listed_ranges: usize,
    pub(super) stored_bytes: u64,
    pub(super) leads: bool,
    pub(super) log_bytes: u64,
    pub(super) snapshot_bytes: u64,
    pub(super) all_snapshots_bytes: u64,
}

/// A running child process. It is killed when this value is dropped.
pub(super) struct Node {
    child: Child,
    start_time: Duration,
}

impl Node {
    /// Starts a node, and waits until it has the whole history.
    pub(super) fn start(
        role: Role,
        parent: &Path,
        controller: &str,
        applied: LogIndex,
    ) -> Result<Self, BenchError> {
        let mut command = Command::new(env::current_exe().map_err(BenchError::io("find this program"))?);
        command.args(["scale", "node", &role.name()]).arg(role.directory(parent));
        command.args([controller, &applied.get().to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let launched = Instant::now();
        let child = command.spawn().map_err(BenchError::io("start a node"))?;
        let mut node = Self { child, start_time: Duration::ZERO };
        let mut output = BufReader::new(node.child.stdout.as_mut().expect("the output is piped")).lines();
        let mut next_line = || match output.next() {
            Some(line) => line.map(drop).map_err(BenchError::io("read the output of a node")),
            None => Err(BenchError::Wrong(format!("the {} exited before it was ready", role.name()))),
        };
        next_line()?;
        let start_time = launched.elapsed();
        next_line()?;
        node.start_time = start_time;
        Ok(node)
    }

    /// Waits until the node has applied all committed entries, and returns its state.
    pub(super) fn sample(&mut self) -> Result<Sample, BenchError> {
        let (mut line, Child { stdin, stdout, .. }) = (String::new(), &mut self.child);
        let (input, output) = stdin.as_mut().zip(stdout.as_mut()).expect("both are piped");
        let read = writeln!(input).and_then(|()| BufReader::new(output).read_line(&mut line));
        read.map_err(BenchError::io("query a node"))?;
        serde_json::from_str(&line).map_err(failed("read the state of a node"))
    }

    pub(super) fn report(&self, name: &str, column: &mut Column) -> Result<(), BenchError> {
        let meter = Meter::of(vec![self.child.id()]);
        column.add(format!("{name}: seconds until ready"), self.start_time.as_secs_f64());
        column.add(format!("{name}: resident MiB"), meter.resident_bytes()? / MIB);
        column.add(format!("{name}: peak MiB"), meter.peak_bytes()? / MIB);
        Ok(())
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The child's side. It prints one line when it is ready and another when it has settled. It then answers each line of its input
/// with a [`Sample`].
pub(super) fn serve(args: &NodeArgs) -> Result<(), BenchError> {
    let runtime = tokio::runtime::Runtime::new().map_err(BenchError::io("start a runtime"))?;
    let print =
        |line: &str| writeln!(io::stdout(), "{line}").map_err(BenchError::io("write to the benchmark"));
    let tasks = TaskGroup::new();
    let (_listener, source, metadata) = runtime.block_on(async {
        let launched = Instant::now();
        let running =
            timeout(START_LIMIT, Box::pin(start(args, &tasks))).await.map_err(failed("start a node"))??;
        print("ready")?;
        sleep(launched.elapsed().min(SETTLE_LIMIT)).await;
        print("settled").map(|()| running)
    })?;
    let mut snapshots = BTreeMap::new();
    let mut quorum_sample = || {
        let Source::Member(quorum) = &source else { return Sample::default() };
        let status = quorum.status();
        snapshots.entry(status.snapshot).or_insert(status.snapshot_bytes);
        Sample {
            leads: status.leader == Some(status.node),
            log_bytes: status.appended_bytes,
            snapshot_bytes: status.snapshot_bytes,
            all_snapshots_bytes: snapshots.values().sum(),
            ..Sample::default()
        }
    };
    runtime.block_on(async {
        let input = io::stdin().as_fd().try_clone_to_owned().and_then(pipe::Receiver::from_owned_fd);
        let mut input = input.map_err(BenchError::io("read from the benchmark"))?;
        loop {
            match timeout(SNAPSHOT_POLL_INTERVAL, input.read_u8()).await {
                Err(_) => _ = quorum_sample(),
                Ok(Err(_)) => return Ok(()),
                Ok(Ok(_)) => {
                    timeout(START_LIMIT, metadata.wait_until_current()).await.map_err(failed("catch up"))?;
                    let (image, meter) = (metadata.image(), Meter::of_this_process());
                    let sample = Sample {
                        cpu_secs: meter.cpu_seconds()?,
                        written_bytes: meter.written_bytes()?,
                        resident_bytes: meter.resident_bytes()?,
                        applied: image.applied().get(),
                        listed_ranges: image.range_count(),
                        stored_bytes: image.streams().map(|stream| stream.bytes).sum(),
                        ..quorum_sample()
                    };
                    print(&serde_json::to_string(&sample).expect("numbers can be serialized"))?;
                }
            }
        }
    })
}

async fn start(args: &NodeArgs, tasks: &TaskGroup) -> Result<(Listener, Source, MetadataClient), BenchError> {
    let (node, random) = (args.role.node(), Random::from_os());
    let listen = if args.role == Role::FirstController { args.controller.as_str() } else { "127.0.0.1:0" };
    let transport = TcpTransport::bind(listen, node, &Security::Plain).await.map_err(failed("listen"))?;
    let address = transport.local_address().map_err(failed("listen"))?.to_string();
    let peers = Peers::new(node, node.get().into(), aquifer_peer::channels::ALL, Arc::new(transport), tasks);
    let (listener, servers) = (Listener::start(&peers), vec![args.controller.clone()]);
    let source: Source = if args.role == Role::Broker {
        RemoteQuorum::new(peers, servers, REQUEST_LIMIT).into()
    } else {
        let config = QuorumConfig::new(node, Storage::Directory(args.directory.clone()), Formation::Join);
        let quorum = Quorum::start(config, PeerNetwork::new(peers.clone()), &random, tasks).await;
        let quorum = quorum.map_err(failed("start the quorum"))?;
        aquifer_quorum::serve(&quorum, &listener);
        let joining = stay_joined(quorum.clone(), peers, address, servers, tasks.stopping().clone());
        tasks.spawn("metadata-join", OnEnd::StopGroup, joining);
        while !quorum.status().voters.contains(&node) || quorum.image().applied().get() < args.applied {
            sleep(POLL_INTERVAL).await;
        }
        quorum.into()
    };
    let config = ClientConfig { form_limit: None, ..ClientConfig::default() };
    let metadata = MetadataClient::start(source.clone(), config, &random, tasks).await;
    let metadata = metadata.map_err(failed("follow the metadata"))?;
    metadata.wait_until_current().await;
    assert!(
        metadata.image().applied().get() >= args.applied,
        "a node that has caught up has the whole history"
    );
    Ok((listener, source, metadata))
}
