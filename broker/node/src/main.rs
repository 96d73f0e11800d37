//! The `aquifer` binary: its arguments, the commands that work on this host, and those that use the admin API.
//!
//! The running node is in `aquifer-daemon`, its configuration in `aquifer-settings`, and the commands that use the Kafka protocol
//! are in `aquifer-cli`.

mod admin;
mod arguments;
mod audit;
mod certs;
mod check;
mod commands;
mod configuration;
mod doctor;
mod equivalents;
mod executor;
mod installed;
mod manual;
mod options_file;
mod probe;
mod quickstart;
mod restore;
mod revoke;
mod serve;
mod version;

use std::process::ExitCode;

use clap::Parser;

/// Every request allocates and frees large buffers. The system allocator would release their pages and fault them in again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() {
    let outcome = match commands::Cli::try_parse() {
        Ok(cli) => commands::run(cli.command),
        Err(usage) if usage.use_stderr() => {
            equivalents::with_equivalent(usage, &Vec::from_iter(std::env::args_os())).exit()
        }
        // clap would ignore a failure to write the help or the version.
        Err(help) => {
            aquifer_cli::show(&help.to_string());
            Ok(ExitCode::SUCCESS)
        }
    };
    let code = outcome.unwrap_or_else(|error| {
        report(&*error);
        ExitCode::FAILURE
    });
    aquifer_daemon::process::exit(code)
}

/// Prints the error that ends the process.
fn report(error: &dyn std::error::Error) {
    let text = format!("aquifer: {}", aquifer_cli::describe(error));
    aquifer_cli::note(&aquifer_daemon::logging::with_error_priority(text));
}
