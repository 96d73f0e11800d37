//! The load client: librdkafka or a generator of prebuilt batches, the same for every system.

mod connection;
mod java;
mod members;
mod options;
mod payload;
mod prebuilt;
mod produce;
mod read;
mod reassign;
mod steady;
mod topic;
mod watch;

pub(crate) use connection::configure_group;
pub(crate) use java::JavaLoad;
pub(crate) use members::Members;
pub(crate) use options::{Address, shown};
pub(crate) use prebuilt::Prebuilt;
pub(crate) use prebuilt::rounds::Rounds;
pub(crate) use produce::{Producers, Tally, pause};
pub(crate) use read::{Progress, Read, Reader, read};
pub(crate) use reassign::reassign;
pub(crate) use steady::Steady;
pub(crate) use topic::Topic;
pub(crate) use watch::{ClusterView, Partition, Watch};

/// The version of the library that is linked.
pub(crate) fn library_version() -> String {
    rdkafka::util::get_rdkafka_version().1
}
