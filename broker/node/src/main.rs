//! The `aquifer` binary: options, wiring of the layers, the operator's HTTP port and the command line.
//!
//! The only crate that names concrete backends. It decides nothing about records or metadata; it opens
//! what the options name, hands each layer the ones below it, and stops them in the opposite order.
//!
//! ```text
//!   command line ──> options ──> node: quorum, client, store, WAL, streams, partitions, coordinator,
//!                                      server ──> HTTP with console, systemd
//! ```

mod access_commands;
mod admin;
mod bundle;
mod certs;
mod cli;
mod commands;
mod console;
mod console_port;
mod demo;
mod disk_id;
mod doctor;
mod escape;
mod file_modes;
mod health;
mod http;
mod huge_pages;
mod installed;
mod internal_certificate;
mod keys;
mod lag;
mod listeners;
mod local_cluster;
mod log_levels;
mod logging;
mod logins;
mod manual;
mod metrics;
mod mirrors;
mod node;
mod node_commands;
mod notify;
mod options;
mod options_file;
mod port;
mod process_use;
mod quickstart;
mod quickstart_advice;
mod quickstart_security;
mod sampling;
mod self_check;
mod start;
mod stop;
mod text_input;
mod waiting;

use std::process::ExitCode;

use clap::Parser;

/// Large buffers come and go with every request; the system's allocator would return and refault their pages.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match commands::run(cli::Cli::parse().command) {
        Ok(code) => code,
        Err(error) => {
            commands::report(&*error);
            ExitCode::FAILURE
        }
    }
}
