//! The arguments of the `aquifer` binary. Commands that use the Kafka protocol define theirs in `aquifer-cli`.

use std::path::PathBuf;

use aquifer_cli::{OutputFormat, acl, cluster, config, consume, group, produce, quota, topic, user};
use aquifer_settings::Format;
use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

/// Where a quickstart goes that names no directory.
pub(crate) const QUICKSTART_DIR: &str = "aquifer-quickstart";
/// Where its clients connect if it names no address.
pub(crate) const QUICKSTART_LISTEN: &str = aquifer_cli::DEFAULT_ADDRESS;

/// Kafka for private datacenters: stateless brokers over the object store you already run.
#[derive(Debug, Parser)]
#[command(name = "aquifer", version, propagate_version = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node, or several as real processes, with everything under one directory, to try Aquifer out.
    Quickstart(Quickstart),
    /// Whether a cluster is well, and what to do if not.
    Cluster(cluster::ClusterArguments),
    /// Topics: list, describe, create, grow, delete.
    Topic(topic::TopicArguments),
    /// Write lines to a topic.
    Produce(produce::Produce),
    /// Print the records of a topic.
    Consume(consume::Consume),
    /// Consumer groups: list, describe with lag, move their offsets, delete.
    Group(group::GroupArguments),
    /// Options of topics, brokers and groups while they run: describe, alter.
    Config(config::ConfigArguments),
    /// Who may do what: list, create, delete rules.
    Acl(acl::AclArguments),
    /// Users who log in by SCRAM: list, create, delete.
    User(user::UserArguments),
    /// How much users, clients and addresses may do: list, alter.
    Quota(quota::QuotaArguments),
    /// Take a node out of service and back; ask whether it may stop. Any running node can be asked about any other.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Run a node in the foreground.
    Serve(Serve),
    /// Check a configuration as `serve` would, without starting anything.
    Check(Check),
    /// Look at this host, before a node is installed or while it runs: what is wrong, and what to do. Exits with 3 if a node could not
    /// run well.
    Doctor(Doctor),
    /// Collect what a report needs into one archive: configuration without secrets, states, metrics and logs of the node on this
    /// machine.
    Bundle(Bundle),
    /// What the takeover of a dead broker waits for; and giving up what only lost copies had.
    Recover(Recover),
    /// Make a CA, and certificates for nodes' internal ports or for listeners of clients.
    Certs(Certs),
    /// Users and ACLs of the cluster, through a running node.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Work with an object store.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Print what a shell needs to complete these commands.
    Completion {
        /// Which shell.
        shell: Shell,
    },
    /// Write the manual pages: of each command, and of the options in aquifer.properties(5).
    Man {
        /// Where they go.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print all options with their types, defaults and meaning.
    Options {
        /// How to print them.
        #[arg(long, value_enum, default_value = "markdown")]
        format: Format,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// A Java properties file; a Kafka broker's `server.properties` is a starting point.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Stop at once when the process that started this one ends: so do all others that it started.
    #[arg(long, hide = true)]
    pub(crate) end_with_parent: bool,
    #[command(flatten)]
    pub(crate) sets: Sets,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// The properties file that `serve` would be given.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) sets: Sets,
}

/// The node that is installed on this machine, or will be.
#[derive(Debug, Args)]
pub(crate) struct Installed {
    /// Its properties file, with `secrets.env` beside it. Default: /etc/aquifer/aquifer.properties, or that of a quickstart in this
    /// directory.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) sets: Sets,
}

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    pub(crate) installed: Installed,
    /// Look only at what depends on who looks: another process has this one do so with the rights of the unit.
    #[arg(long, hide = true)]
    pub(crate) as_unit: bool,
    /// Leave the object store alone. Otherwise some small objects are written and deleted there.
    #[arg(long)]
    pub(crate) skip_store: bool,
    /// How to answer.
    #[arg(long, value_enum, default_value = "text")]
    pub(crate) format: OutputFormat,
}

#[derive(Debug, Args)]
pub(crate) struct Bundle {
    #[command(flatten)]
    pub(crate) installed: Installed,
    /// The archive. Default: aquifer-node-ID-TIME.tar.gz here.
    #[arg(long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// A file that the node logs to. Default: what a running node writes to, or the journal of the unit `aquifer`. May be repeated.
    #[arg(long = "log", value_name = "FILE")]
    pub(crate) logs: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct Certs {
    /// Where they go. A CA that is there already is used again.
    #[arg(long, default_value = "certs")]
    pub(crate) dir: PathBuf,
    /// Node ids, separated by commas: a certificate for the internal port of each.
    #[arg(long, value_name = "ID,…", value_delimiter = ',', required_unless_present = "host")]
    pub(crate) nodes: Vec<u32>,
    /// All names and addresses of one host, separated by commas: a certificate for its TLS listeners, where clients connect.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) host: Vec<String>,
    /// With --host: leave a certificate that has these names, and replace one that has others.
    #[arg(long, requires = "host")]
    pub(crate) if_needed: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Make users and ACLs as a file wants them. What it does not name stays. docs/security.md has the form.
    Apply(Apply),
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// A JSON file; `-` reads from standard input, where no password stays behind.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Only tell what would change.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// How to answer.
    #[arg(long, value_enum, default_value = "text")]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    pub(crate) way: Way,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Quickstart {
    /// Where WAL, metadata and (unless --store is given) objects go. Kept between runs.
    #[arg(long, default_value = QUICKSTART_DIR)]
    pub(crate) dir: PathBuf,
    /// Where Kafka clients connect. Port 0 takes a free one.
    #[arg(long, value_name = "HOST:PORT", default_value = QUICKSTART_LISTEN)]
    pub(crate) listen: String,
    /// How many nodes: several run as processes of their own, on ports from --listen upwards.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub(crate) nodes: u32,
    /// With TLS, a user who logs in by SCRAM, and ACLs. It prints settings for clients. On one node.
    #[arg(long, conflicts_with_all = ["nodes", "demo"])]
    pub(crate) secure: bool,
    /// The object store; default: a directory under --dir.
    #[arg(long, value_name = "URL")]
    pub(crate) store: Option<String>,
    /// Create a topic, produce, consume and verify 100 000 records, then stop. On one node.
    #[arg(long, conflicts_with = "nodes")]
    pub(crate) demo: bool,
    #[command(flatten)]
    pub(crate) sets: Sets,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Measure and report what a store can and cannot do. Writes and deletes some objects below the URL.
    Probe {
        /// `s3://bucket/prefix`, `hdfs://nameservice/path` or `file:///path`.
        url: String,
        /// A properties file with `store.*` options; other options in it are not looked at.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        sets: Sets,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Have others lead its partitions and give it nothing new until it is resumed. Waits until it leads nothing.
    Drain(NodeWait),
    /// Put it back into service after `drain` or `decommission`.
    Resume(NodeTarget),
    /// Drain it, take its vote, and forget it. Waits until nothing of it is left; then it may be switched off.
    Decommission(NodeWait),
    /// How it stands with it: in service, drained, on its way out, and what it leads. Exits with 3 if the metadata quorum is lost.
    Status(NodeTarget),
    /// Whether stopping it now would harm: exits 0 if not, 3 with every reason if so, 1 on an error.
    SafeToStop(NodeTarget),
}

#[derive(Debug, Args)]
pub(crate) struct NodeTarget {
    /// The node's `node.id`.
    pub(crate) id: u32,
    /// How to answer.
    #[arg(long, value_enum, default_value = "text")]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    pub(crate) way: Way,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    pub(crate) target: NodeTarget,
    /// Take the broker over with the copies that answer, however few. Acknowledged records may be lost: what is given up is
    /// printed. Also what only its spool and those of other dead brokers had. Only when those disks will not come back.
    #[arg(long)]
    pub(crate) accept_loss: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NodeWait {
    #[command(flatten)]
    pub(crate) target: NodeTarget,
    /// How long to wait. What was asked for goes on afterwards.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub(crate) timeout: u64,
}

/// Which running node is asked: its admin socket.
#[derive(Debug, Args)]
pub(crate) struct Way {
    /// The properties file of a node on this machine, for its `metadata.dir`. Default: /etc/aquifer/aquifer.properties, or that of a
    /// quickstart in this directory.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) sets: Sets,
    /// The socket itself, instead of `admin.sock` in `metadata.dir`.
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Sets {
    /// Give an option a value; goes before the file and the environment. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub(crate) assignments: Vec<String>,
}
