//! Integration tests of the quorum: members on real directories, in this process and in a child process that
//! is killed.

#![expect(clippy::unwrap_used, reason = "a failure here fails the test")]

mod damaged_files;
mod disk_full;
mod killed;
mod levels;
mod majority;
mod port;
mod refusals;
mod reverted;
mod simulated;
mod single;
mod site;
mod stored;
mod support;
mod survivor;
mod transfer;
mod voters;
