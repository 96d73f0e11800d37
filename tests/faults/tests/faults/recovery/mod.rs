//! Disaster recovery with real processes and real clients, through the commands that an operator runs.

mod abandoned_reads;
mod bank;
pub(crate) mod clients;
pub(crate) mod cluster;
mod erasure;
mod healing;
mod majority;
mod records;
mod restore;
mod store_change;
pub(crate) mod stores;
mod undelete;
mod undo;
mod verify;
