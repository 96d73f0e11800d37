//! Tests against real stores: conformance, faults and probe results.

mod conformance;
mod encryption;
mod hdfs_faults;
mod hdfs_ha;
mod hdfs_hosts;
mod hdfs_redundancy;
mod hdfs_site;
mod names;
mod probe;
mod s3_dialects;
mod s3_faults;
mod s3_mock;
mod s3_servers;
mod simulated;
mod suite;
mod vendors;
