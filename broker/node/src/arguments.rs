//! The arguments of the commands that work on this host or through the admin API. Commands that use the Kafka protocol define theirs in `aquifer-cli`.

use std::path::PathBuf;

use aquifer_cli::{ConnectionArgs, OutputFormat};
use clap::{Args, Subcommand, ValueEnum};

/// The default directory of a quickstart.
pub(crate) const QUICKSTART_DIR: &str = "aquifer-quickstart";
/// The default client address of a quickstart.
pub(crate) const QUICKSTART_LISTEN: &str = aquifer_cli::DEFAULT_ADDRESS;

#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Configuration file in Java properties format. A Kafka broker's `server.properties` works as a starting point.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Shut down immediately when the parent process exits.
    #[arg(long, hide = true)]
    pub(crate) end_with_parent: bool,
    #[command(flatten)]
    pub(crate) overrides: ConfigOverrides,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Configuration file to validate.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Also test this host's addresses and directories, the object stores, the identity provider and the sources of links.
    /// Run it as the node's user and with its secrets. The node may be running.
    #[arg(long)]
    pub(crate) connect: bool,
    /// Comma-separated services that are not contacted.
    #[arg(long, value_enum, value_name = "SERVICE,…", value_delimiter = ',')]
    pub(crate) skip: Vec<Service>,
    #[command(flatten)]
    pub(crate) overrides: ConfigOverrides,
}

/// An external service that a broker depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Service {
    Store,
    Directory,
    IdentityProvider,
    Links,
}

impl Service {
    /// The name in `--skip`, which is also the subject of the service's findings.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Directory => "directory",
            Self::IdentityProvider => "identity-provider",
            Self::Links => "links",
        }
    }
}

/// The node that is installed on this machine, or will be.
#[derive(Debug, Args)]
pub(crate) struct Installed {
    /// The node's configuration file; `secrets.env` in the same directory is read too. Default:
    /// /etc/aquifer/aquifer.properties, or the file of a quickstart in the current directory.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) overrides: ConfigOverrides,
}

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    pub(crate) installed: Installed,
    /// Run only the checks that depend on the user. The parent process sets this to run them as the systemd unit's user.
    #[arg(long, hide = true)]
    pub(crate) as_unit: bool,
    /// Skip the object store check, which writes and deletes a few small objects.
    #[arg(long)]
    pub(crate) skip_store: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub(crate) format: OutputFormat,
}

#[derive(Debug, Args)]
pub(crate) struct Bundle {
    #[command(flatten)]
    pub(crate) installed: Installed,
    /// Path of the archive. Default: aquifer-node-ID-TIME.tar.gz in the current directory, or
    /// aquifer-cluster-TIME.tar.gz if the bundle includes no node on this host.
    #[arg(long, value_name = "FILE")]
    pub(crate) output: Option<PathBuf>,
    /// Log file to include. May be repeated. Default: the running node's log file, or the journal of the `aquifer` unit.
    #[arg(long = "log", value_name = "FILE")]
    pub(crate) logs: Vec<PathBuf>,
    /// Include only the node on this host, and neither the other nodes nor the cluster's topics and groups.
    #[arg(long)]
    pub(crate) node_only: bool,
    #[command(flatten)]
    pub(crate) connect: ConnectionArgs,
}

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct Certs {
    #[command(subcommand)]
    pub(crate) command: Option<CertsCommand>,
    /// Output directory. An existing CA in this directory is reused.
    #[arg(long, default_value = "certs", global = true)]
    pub(crate) dir: PathBuf,
    /// Comma-separated node ids. Creates a certificate for each node's internal port.
    #[arg(long, value_name = "ID,…", value_delimiter = ',', required_unless_present = "host")]
    pub(crate) nodes: Vec<u32>,
    /// Comma-separated names and IP addresses of one host. Creates a certificate for its client TLS listeners.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) host: Vec<String>,
    /// With --host: keep an existing certificate if it has exactly these names, and replace it otherwise.
    #[arg(long, requires = "host")]
    pub(crate) if_needed: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertsCommand {
    /// Add certificates that this CA has issued to its revocation list, `crl.pem`.
    Revoke {
        /// PEM files with the certificates, such as `certs/node-2/keystore.pem`. Without any, the list is only created.
        #[arg(value_name = "FILE")]
        certificates: Vec<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Create or update the users and ACLs that a file declares.
    ///
    /// Users and ACLs that the file does not mention are unchanged. See docs/operate/security.md#managing-users-and-acls-from-a-file for the file format.
    Apply(Apply),
}

#[derive(Debug, Args)]
pub(crate) struct Apply {
    /// JSON file, or `-` for standard input, which keeps passwords off the disk.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// Show the changes without applying them.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub(crate) format: OutputFormat,
    #[command(flatten)]
    pub(crate) admin: AdminSocketArgs,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Quickstart {
    /// Directory for the WAL, the metadata and, unless --store is set, the objects. It is kept between runs.
    #[arg(long, default_value = QUICKSTART_DIR)]
    pub(crate) dir: PathBuf,
    /// Address for Kafka clients. Port 0 selects a free port.
    #[arg(long, value_name = "HOST:PORT", default_value = QUICKSTART_LISTEN)]
    pub(crate) listen: String,
    /// Number of nodes. Multiple nodes run as separate processes, on consecutive ports starting at --listen.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=9))]
    pub(crate) nodes: u32,
    /// Enable TLS, SCRAM authentication and ACLs, and print the client settings.
    #[arg(long, conflicts_with = "demo")]
    pub(crate) secure: bool,
    /// Object store URL. Default: a directory under --dir.
    #[arg(long, value_name = "URL")]
    pub(crate) store: Option<String>,
    /// Create a topic, produce, consume and verify 100 000 records, then exit. Single node only.
    #[arg(long, conflicts_with = "nodes")]
    pub(crate) demo: bool,
    #[command(flatten)]
    pub(crate) overrides: ConfigOverrides,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DemoCommand {
    /// Show how partitions follow the load. Takes about a minute.
    ///
    /// Starts three nodes in a temporary directory, skews the load, adds a fourth node, and verifies every record. Exits
    /// with 1 if the load does not become balanced, or if a record is lost or duplicated.
    Balance(BalanceDemo),
}

#[derive(Debug, Args)]
pub(crate) struct BalanceDemo {
    /// Write a chart of the brokers' load to this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    /// Keep the temporary directory, which contains the nodes' logs.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Set a configuration option on all nodes. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub(crate) assignments: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Test the features and the performance of an object store. Writes and deletes a few objects under the URL.
    Probe {
        /// Object store URL: `s3://bucket/prefix`, `hdfs://nameservice/path` or `file:///path`.
        url: String,
        /// Properties file with `store.*` options. Other options are ignored.
        #[arg(long, value_name = "FILE")]
        config: Option<PathBuf>,
        #[command(flatten)]
        overrides: ConfigOverrides,
    },
    #[command(flatten)]
    Admin(crate::admin::store::StoreAdminCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Move all partition leadership off a node, and wait until that is done.
    ///
    /// The node gets no new partitions until it is resumed.
    Drain(NodeWait),
    /// Return a node to service after `drain`, cancel a `decommission` in progress, or clear its degraded mark.
    Resume(NodeTarget),
    /// Permanently remove a node from the cluster.
    ///
    /// Drains the node, removes it from the metadata quorum and unregisters it. When the command succeeds, the host can
    /// be switched off.
    Decommission(NodeWait),
    /// Show a node's state and the number of partitions that it leads. Exits with 3 if the metadata quorum is lost.
    Status(NodeTarget),
    /// Check whether a node can be stopped safely. Exits with 0 if it can, 3 with the reasons if it cannot, and 1 on an
    /// error.
    SafeToStop(NodeTarget),
    /// List the health conditions that all nodes report. Exits with 3 if there are any.
    ///
    /// Unlike `cluster status`, it works on a node's host without credentials, and while no broker serves clients.
    Conditions(AdminArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum BalanceCommand {
    /// Show each broker's load, the recent moves, and why partitions are moving or are not.
    ///
    /// Exits with 3 if the metadata quorum is lost.
    Status(AdminArgs),
    /// Show the moves that the balancer would make now if it did not wait, even during a pause. Moves nothing.
    ///
    /// Exits with 3 if the metadata quorum is lost.
    Plan(AdminArgs),
    /// Stop automatic moves in the whole cluster until `resume`. Drains and takeovers still move partitions.
    Pause(AdminArgs),
    /// Resume automatic moves after `pause`.
    Resume(AdminArgs),
    /// Remove the manual replica assignment of partitions, so that the balancer may move them.
    Unpin(Unpin),
}

#[derive(Debug, Args)]
pub(crate) struct Unpin {
    /// The topic's name.
    #[arg(value_parser = crate::admin::balance::topic_name)]
    pub(crate) topic: String,
    /// Partition to unpin. May be repeated, or be a comma-separated list. Default: all partitions of the topic.
    #[arg(long = "partition", value_name = "N", value_delimiter = ',', value_parser = clap::value_parser!(i32).range(0..))]
    pub(crate) partitions: Vec<i32>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Args)]
pub(crate) struct NodeTarget {
    /// The node's `node.id`.
    pub(crate) id: u32,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Args)]
pub(crate) struct Recover {
    #[command(flatten)]
    pub(crate) target: NodeTarget,
    /// Force the takeover with the WAL copies that are available, however few, and discard data that only the spools of
    /// failed brokers held. Acknowledged records may be lost; the command prints what was discarded. Use this only if
    /// the failed disks are permanently lost.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Do not ask for confirmation if a restore from the store would lose less.
    #[arg(long, requires = "accept_loss")]
    pub(crate) yes: bool,
}

#[derive(Debug, Args)]
pub(crate) struct NodeWait {
    #[command(flatten)]
    pub(crate) target: NodeTarget,
    /// Maximum time to wait. The operation continues in the cluster after a timeout.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub(crate) timeout: u64,
}

/// The flags of a command that uses either the admin socket of a node on this host, or a broker's client listener.
#[derive(Debug, Args)]
pub(crate) struct AdminArgs {
    #[command(flatten)]
    pub(crate) local: AdminSocketArgs,
    #[command(flatten)]
    pub(crate) connect: ConnectionArgs,
}

/// The flags that locate the admin socket of a running node.
#[derive(Debug, Args)]
pub(crate) struct AdminSocketArgs {
    /// Configuration file of a node on this host, used to find the admin socket in its `metadata.dir`. Default:
    /// /etc/aquifer/aquifer.properties, or the file of a quickstart in the current directory.
    #[arg(long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) overrides: ConfigOverrides,
    /// Path of the admin socket. Default: `admin.sock` in `metadata.dir`.
    #[arg(long, value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
pub(crate) struct ConfigOverrides {
    /// Set a configuration option, overriding the file and the environment. May be repeated.
    #[arg(long = "set", value_name = "NAME=VALUE")]
    pub(crate) assignments: Vec<String>,
}
