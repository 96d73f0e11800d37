//! A whole node in one process, spoken to over a pipe as a Kafka client speaks: the quorum, the WAL's disk
//! and the object store are the simulated twins.

mod acl_hosts;
mod admin;
mod audit;
mod before_login;
mod client;
mod cold;
mod connections;
mod consumer_groups;
mod control;
mod creations;
mod early_requests;
mod features;
mod forwarding;
mod group_configs;
mod groups;
mod keystores;
mod legacy_versions;
mod listed_configs;
mod login_sequences;
mod logins;
mod newest_versions;
mod node;
mod old_formats;
mod openings;
mod quotas;
mod racks;
mod reassignments;
mod records;
mod rights;
mod sequences;
mod sessions;
mod streams_groups;
mod transactions;
mod versions;
mod voters;
