//! Consumer groups (KIP-848), share groups and streams groups with real clients and Kafka's tools, on three nodes, while partitions
//! and coordinators move and brokers are killed.

mod consumer;
mod share;
mod streams;
mod testbed;
