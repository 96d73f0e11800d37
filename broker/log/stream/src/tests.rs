//! Tests of streams with a simulated disk, an in-memory store and quorum, and nodes that can be killed
//! repeatedly.

mod basics;
mod checkpoints;
mod damage;
mod deleted;
mod disk_cache;
mod durable_in_store;
mod faults;
mod final_uploads;
mod healing;
mod history;
mod joined;
mod kills;
mod merge_backlog;
mod merging;
mod mirror_replacement;
mod mirrored;
mod missing;
mod older_copies;
mod outages;
mod pressure;
mod replay;
mod rewriting;
mod shortage;
mod sweeping;
mod takeover;
mod tiers;
mod world;
mod wrong_stores;

pub(crate) use faults::{Faults, Stage};
