//! Dispatches each subcommand to its implementation.

use std::error::Error;
use std::pin::Pin;
use std::process::ExitCode;

use aquifer_cli::{Outcome, acl, cluster, config, consume, group, produce, quota, show, topic, user};
use aquifer_daemon::runtime;
use clap::CommandFactory as _;

use crate::arguments::{Certs, Cli, Command, DemoCommand, StoreCommand};
use crate::certs::{self, HostKeystore};
use crate::deleted_topics::{self, TopicCommand};
use crate::{
    access_commands, balance, bundle, doctor, manual, node_commands, probe, quickstart, serve, store,
};

/// Runs a subcommand to its end; what the process exits with.
pub(crate) fn run(command: Command) -> Result<ExitCode, Box<dyn Error>> {
    let done: Outcome = match command {
        Command::Serve(arguments) => serve::serve(&arguments),
        Command::Quickstart(arguments) => quickstart::run(&arguments),
        Command::Demo(DemoCommand::Balance(arguments)) => ask(quickstart::balance::run(&arguments)),
        Command::Check(arguments) => serve::check(&arguments),
        Command::Bundle(arguments) => bundle::run(&arguments),
        Command::Doctor(arguments) => return doctor::run(&arguments),
        Command::Certs(Certs { dir, nodes, host, if_needed }) => {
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
        Command::Access(command) => return access_commands::run(&command),
        Command::Node(command) => return node_commands::run(&command),
        Command::Balance(command) => return balance::run(&command),
        Command::Recover(recover) => return node_commands::recover(&recover),
        Command::Restore(arguments) => crate::restore::run(&arguments),
        Command::Quorum(command) => crate::restore::quorum(&command),
        Command::Cluster(arguments) => return ask(cluster::run(&arguments)),
        Command::Topic(TopicCommand::Kafka(arguments)) => ask(topic::run(&arguments)),
        Command::Topic(TopicCommand::Deleted(command)) => ask(deleted_topics::run(&command)),
        Command::Group(arguments) => ask(group::run(&arguments)),
        Command::Config(arguments) => ask(config::run(&arguments)),
        Command::Acl(arguments) => ask(acl::run(&arguments)),
        Command::User(arguments) => ask(user::run(&arguments)),
        Command::Quota(arguments) => ask(quota::run(&arguments)),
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

/// Carries out a command that speaks to a cluster.
fn ask<T>(work: impl Future<Output = Result<T, Box<dyn Error>>>) -> Result<T, Box<dyn Error>> {
    let runtime = runtime()?;
    // Of one type: otherwise the program has several copies of each command.
    let work: Pin<Box<dyn Future<Output = _>>> = Box::pin(work);
    let outcome = runtime.block_on(work);
    // A read of standard input that nobody ends must not keep the process.
    runtime.shutdown_background();
    outcome
}
