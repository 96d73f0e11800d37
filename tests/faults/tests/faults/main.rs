//! Real nodes under faults of processes, disks, networks, clocks and stores.

mod balancing;
mod cache;
mod clients;
mod clock;
mod clones;
mod copies;
mod damage;
mod disk;
mod drives;
mod final_uploads;
mod hdfs;
mod hosts;
mod interruptions;
mod kills;
mod outage;
mod powercut;
mod recovery;
mod soak;
mod store;
mod tiers;
