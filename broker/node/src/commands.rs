//! The list of subcommands, and the dispatch of each to its implementation.

use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;

use aquifer_cli::{Outcome, acl, cluster, config, consume, group, produce, quota, show, topic, user};
use aquifer_settings::Format;
use clap::{CommandFactory as _, Parser, Subcommand};
use clap_complete::Shell;

use crate::admin::acl_explain::{self, AclCommand};
use crate::admin::deleted_topics::{self, TopicCommand};
use crate::admin::{access, balance, bundle, erase, link, node, store, table};
use crate::arguments::{
    AccessCommand, BalanceCommand, Bundle, Certs, CertsCommand, Check, DemoCommand, Doctor, NodeCommand,
    Quickstart, Recover, Serve, StoreCommand,
};
use crate::certs::{self, HostKeystore};
use crate::executor::ask;
use crate::{doctor, manual, probe, quickstart, serve};

/// Kafka for private datacenters: stateless brokers over the object store you already run.
#[derive(Debug, Parser)]
#[command(name = "aquifer", version = crate::version::VERSION, propagate_version = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local node or cluster for evaluation, with all data in one directory.
    Quickstart(Quickstart),
    /// Demonstrate a feature on a temporary local cluster.
    #[command(subcommand)]
    Demo(DemoCommand),
    /// Size a cluster for a load, and compare it with Apache Kafka.
    ///
    /// Give the load with --write-rate, --retention and --partitions, or measure a running cluster with --from. Exits with 3 if
    /// the load exceeds a limit. See docs/start/sizing.md.
    Plan(Box<aquifer_cli::plan::PlanArguments>),
    /// Check the health of a cluster.
    Cluster(cluster::ClusterArguments),
    /// List, describe, create, alter and delete topics.
    Topic(TopicCommand),
    /// Produce records to a topic: one for each input line, or one for a whole file.
    Produce(produce::Produce),
    /// Consume records from topics and print them.
    Consume(consume::Consume),
    /// List, describe and delete consumer, share and streams groups, and reset or delete their offsets.
    Group(group::GroupArguments),
    /// Describe and alter the dynamic configuration of topics, brokers and groups.
    Config(config::ConfigArguments),
    /// List, create, delete, export and import ACLs, and show who can access a resource.
    Acl(AclCommand),
    /// List, create and delete SCRAM users.
    User(user::UserArguments),
    /// List and alter client quotas.
    Quota(quota::QuotaArguments),
    /// Create, list, renew and revoke delegation tokens.
    Token(aquifer_cli::token::TokenArguments),
    /// Move partitions between brokers, and elect leaders.
    Partition(aquifer_cli::partition::PartitionArguments),
    /// List and describe transactions, and abort hanging ones.
    Transaction(aquifer_cli::transaction::TransactionArguments),
    /// List, raise and lower the cluster's feature levels.
    Feature(aquifer_cli::feature::FeatureArguments),
    /// Measure the throughput and the latency of a cluster with a load test.
    Perf(aquifer_cli::perf::PerfArguments),
    /// Store the connection settings of clusters under names, and select one.
    Profile(aquifer_cli::profile::ProfileArguments),
    /// Drain, resume, decommission and inspect nodes.
    ///
    /// These commands can target any node of the cluster. They use the admin socket of a running node on this host, or the
    /// cluster that --bootstrap-server, --command-config or --profile selects.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Show how the load is distributed over the brokers, and control automatic balancing.
    ///
    /// These commands use the admin socket of a running node on this host, or the cluster that --bootstrap-server,
    /// --command-config or --profile selects.
    #[command(subcommand)]
    Balance(BalanceCommand),
    /// Move from Apache Kafka or another Aquifer cluster at the same offsets, or keep a standby. See docs/start/migration.md.
    ///
    /// All commands except `check` and `verify` use the admin socket of a running broker on this host, or the cluster that
    /// --bootstrap-server, --command-config or --profile selects.
    #[command(subcommand)]
    Link(link::LinkCommand),
    /// Show, resume and drop the Iceberg tables of topics. See docs/operate/tables.md.
    ///
    /// A topic gets a table with `aquifer config alter topic TOPIC --set table.enable=true`. These commands use the admin socket of a
    /// running broker on this host, or the cluster that --bootstrap-server, --command-config or --profile selects.
    #[command(subcommand)]
    Table(table::TableCommand),
    /// Follow the erasure of removed records, and erase purged topics. See docs/operate/compliance.md.
    ///
    /// Uses the admin socket of a running broker on this host, or the cluster that --bootstrap-server, --command-config or --profile
    /// selects.
    #[command(subcommand)]
    Erase(erase::EraseCommand),
    /// Verify a node's audit log. See docs/operate/compliance.md.
    #[command(subcommand)]
    Audit(crate::audit::AuditCommand),
    /// Run a node in the foreground.
    Serve(Serve),
    /// Validate a node's configuration without starting the node.
    Check(Check),
    /// Diagnose this host and its node, and suggest fixes.
    ///
    /// Run it before installing a node or while the node is running. Exits with 3 if it finds a problem.
    Doctor(Doctor),
    /// Create a support bundle for the whole cluster.
    ///
    /// The archive contains each node's configuration with secrets redacted, its state, its metrics and its recent log, and
    /// the cluster's topics and groups. On the host of a node, it also contains that node's host checks and its longer log.
    Bundle(Bundle),
    /// Show what blocks the takeover of a failed broker, or force the takeover.
    ///
    /// Exits with 3 while the takeover is blocked.
    Recover(Recover),
    /// Restore a cluster from its object store, after the loss of all controllers.
    ///
    /// Run it on one stopped controller whose `metadata.dir` and `wal.dir` are empty. It prints the restore point and asks for
    /// confirmation. The other nodes then start with empty directories and join. See docs/operate/recovery.md.
    Restore(crate::restore::Restore),
    /// Show the metadata quorum, or recover it after the loss of a majority of the controllers.
    #[command(subcommand)]
    Quorum(crate::restore::QuorumCommand),
    /// Create a CA and TLS certificates for internal ports and client listeners.
    Certs(Certs),
    /// Manage users and ACLs declaratively, through a node's admin socket.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Test an object store, or inspect, verify and change the cluster's store.
    ///
    /// All commands except `probe` use the admin socket of a running broker on this host, or the cluster that
    /// --bootstrap-server, --command-config or --profile selects.
    #[command(subcommand)]
    Store(StoreCommand),
    /// Print a shell completion script.
    Completion {
        /// Shell to generate the script for.
        shell: Shell,
    },
    /// Generate the man pages for all commands and for aquifer.properties(5).
    Man {
        /// Output directory.
        #[arg(value_name = "DIR")]
        dir: PathBuf,
    },
    /// Print all configuration options with their types, defaults and descriptions.
    Options {
        /// Output format.
        #[arg(long, value_enum, default_value = "markdown")]
        format: Format,
    },
}

/// Runs a subcommand, and returns the exit code.
pub(crate) fn run(command: Command) -> Result<ExitCode, Box<dyn Error>> {
    let done: Outcome = match command {
        Command::Serve(arguments) => return serve::run(&arguments),
        Command::Quickstart(arguments) => quickstart::run(&arguments),
        Command::Demo(DemoCommand::Balance(arguments)) => ask(quickstart::balance::run(&arguments)),
        Command::Check(arguments) => return crate::check::run(&arguments),
        Command::Bundle(arguments) => bundle::run(&arguments),
        Command::Doctor(arguments) => return doctor::run(&arguments),
        Command::Certs(Certs { dir, command: Some(CertsCommand::Revoke { certificates }), .. }) => {
            crate::revoke::revoke(&dir, &certificates).map(|advice| show(&advice))
        }
        Command::Certs(Certs { dir, nodes, host, if_needed, command: None }) => {
            if !nodes.is_empty() {
                certs::make(&dir, &nodes)?;
                show(&certs::advice(&dir, &nodes));
            }
            if !host.is_empty() {
                match certs::make_for_host(&dir, &host, if_needed)? {
                    HostKeystore::Made(place) => show(&certs::advice_for_host(&place)),
                    HostKeystore::Kept(place) => {
                        show(&format!("{} has these names already", place.display()));
                    }
                }
            }
            Ok(())
        }
        Command::Access(command) => return ask(access::run(&command)),
        Command::Node(command) => return ask(node::run(&command)),
        Command::Balance(command) => return ask(balance::run(&command)),
        Command::Link(command) => return ask(link::run(&command)),
        Command::Table(command) => return ask(table::run(&command)),
        Command::Erase(command) => return ask(erase::run(&command)),
        Command::Audit(command) => return crate::audit::run(&command),
        Command::Recover(recover) => return ask(node::recover(&recover)),
        Command::Restore(arguments) => crate::restore::run(&arguments),
        Command::Quorum(command) => crate::restore::quorum(&command),
        Command::Plan(arguments) => return ask(aquifer_cli::plan::run(&arguments)),
        Command::Cluster(arguments) => return ask(cluster::run(&arguments)),
        Command::Topic(TopicCommand::Kafka(arguments)) => ask(topic::run(&arguments)),
        Command::Topic(TopicCommand::Admin(command)) => ask(deleted_topics::run(&command)),
        Command::Group(arguments) => ask(group::run(&arguments)),
        Command::Config(arguments) => ask(config::run(&arguments)),
        Command::Acl(AclCommand::Kafka(arguments)) => {
            ask(acl::run(&arguments, acl_explain::check_principals))
        }
        Command::Acl(AclCommand::Admin(command)) => ask(acl_explain::run(&command)),
        Command::User(arguments) => ask(user::run(&arguments)),
        Command::Profile(arguments) => aquifer_cli::profile::run(&arguments),
        Command::Quota(arguments) => ask(quota::run(&arguments)),
        Command::Token(arguments) => ask(aquifer_cli::token::run(&arguments)),
        Command::Partition(arguments) => ask(aquifer_cli::partition::run(&arguments)),
        Command::Transaction(arguments) => return ask(aquifer_cli::transaction::run(&arguments)),
        Command::Feature(arguments) => ask(aquifer_cli::feature::run(&arguments)),
        Command::Perf(arguments) => ask(aquifer_cli::perf::run(&arguments)),
        Command::Produce(arguments) => ask(produce::run(&arguments)),
        Command::Consume(arguments) => ask(consume::run(&arguments)),
        Command::Store(StoreCommand::Probe { url, config, overrides }) => {
            probe::run(&url, config.as_deref(), &overrides)
        }
        Command::Store(StoreCommand::Admin(command)) => return ask(store::run(&command)),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "aquifer", &mut script);
            show(&String::from_utf8_lossy(&script));
            Ok(())
        }
        Command::Man { dir } => manual::write(&dir).map_err(Into::into),
        Command::Options { format } => {
            show(&format.render());
            Ok(())
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}
