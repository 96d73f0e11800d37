//! The `aquifer` binary as a process.

mod check;
mod client;
mod cluster;
mod console_pages;
mod console_sign_in;
mod damage;
mod demo;
mod durability;
mod first_hour;
mod fixture;
mod help;
mod kafka_metrics;
mod logging;
mod process;
mod records_at_risk;
mod recovery;
mod schema_registry;
mod stored;
mod systemd;
mod undo;
