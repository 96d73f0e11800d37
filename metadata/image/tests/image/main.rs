//! Tests of the image's public API, with one file per subject.

mod balancing;
mod brokers;
mod columns;
mod deleted;
mod features;
mod fixture;
mod format;
mod generations;
mod histories;
mod leaving;
mod limits;
mod manifests;
mod merges;
mod moves;
mod objects;
mod points;
mod recovery_format;
mod restore;
mod retention;
mod scale;
mod security;
mod segments;
mod spool;
mod store_change;
mod takeover;
mod topics;
