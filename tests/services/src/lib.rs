//! Real programs for tests: S3 stores, HDFS, a KDC, Apache Kafka, each started on free ports in a temporary
//! directory and ended with the test. Nothing here knows Aquifer.
//!
//! ```text
//!   install.sh ──> cache ($AQUIFER_TEST_CACHE)      once per machine
//!                    │
//!   Minio::start  Hdfs::start  HaHdfs::start  Kdc::start  Kafka::start_cluster  python  kcat   Proxy: an HTTP proxy with faults on demand
//!                    │
//!                 Process     killed on drop, and by the kernel should the test die
//! ```
//!
//! Starting something that is not installed panics with the command that installs it. A test that starts a service
//! therefore has an attribute such as `#[ignore = "needs MinIO"]`.

mod artifact;
pub mod evidence;
mod hdfs;
pub mod http;
mod kafka;
mod kdc;
mod minio;
mod ports;
mod private_ca;
mod process;
mod proxy;
mod ready;
mod s3;
mod skip;

pub use artifact::{Artifact, QUICK_JVM, kcat, python, target_directory};
pub use hdfs::{HaHdfs, Hdfs, KmsFront};
pub use kafka::{Kafka, KafkaConfig};
pub use kdc::{Kdc, Protection};
pub use minio::Minio;
pub use ports::{PORT_BLOCK, free_port, free_ports, many_free_ports};
pub use private_ca::PrivateCa;
pub use process::Process;
pub use proxy::{Fault, Proxy};
pub use ready::known_brokers;
pub use s3::{Ceph, S3Server};
pub use skip::{skip, test_name};

use std::path::PathBuf;
use std::time::Duration;

/// Why a service did not start.
#[derive(Debug, thiserror::Error)]
pub enum ServiceError {
    /// Its process could not be started, or a file could not be written.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// Why it failed.
        source: std::io::Error,
    },
    /// It ended by itself.
    #[error("{name} ended while starting; the end of its log:\n{log}")]
    Ended {
        /// Which process.
        name: String,
        /// The last lines of its output.
        log: String,
    },
    /// It was not ready in time.
    #[error("{name} was not ready after {limit:?}; the end of {path}:\n{log}")]
    NotReady {
        /// Which process.
        name: String,
        /// How long we waited.
        limit: Duration,
        /// Its log.
        path: PathBuf,
        /// The last lines of its output.
        log: String,
    },
}

impl ServiceError {
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> Self {
        let what = what.into();
        move |source| Self::Io { what, source }
    }
}
