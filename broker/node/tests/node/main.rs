//! The `aquifer` binary as a process.

mod cluster;
mod console_sign_in;
mod demo;
mod logging;
mod process;
