//! The quorum as its users see it: members on real directories, in one process and in one that is killed.

#![expect(clippy::unwrap_used, reason = "a failure here fails the test")]

mod disk_full;
mod killed;
mod levels;
mod port;
mod refusals;
mod simulated;
mod single;
mod stored;
mod support;
mod survivor;
mod transfer;
mod voters;
