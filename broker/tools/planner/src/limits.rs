//! The share of each limited resource that a load uses.

use serde::Serialize;

use crate::broker::{Broker, survivors};
use crate::cache::DiskCache;
use crate::flow::{COPIES, Flow};
use crate::memory::Memory;
use crate::metadata::Metadata;
use crate::site::Site;
use crate::units::DAY;

/// The share of a link, a CPU or a drive that a plan uses. The rest absorbs bursts, uneven load and the spool's writes.
pub(crate) const USABLE: f64 = 0.7;
/// The CPU seconds that a cluster needs to accept a GB with three copies.
const CPU_PER_WRITTEN_GB: f64 = 7.3;
/// The CPU seconds that each record batch adds to that.
const CPU_PER_BATCH: f64 = 160e-6;
/// The CPU seconds to read a GB, from memory or from the store.
const CPU_PER_READ_GB: f64 = 0.7;
/// The CPU seconds to merge a GB: one read and one upload.
const CPU_PER_MERGED_GB: f64 = 1.7;
/// The most written partitions that a plan gives to one broker.
pub(crate) const PARTITIONS_PER_BROKER: f64 = 4000.0;
/// The most partitions that a cluster accepts.
const PARTITIONS_PER_CLUSTER: f64 = 1e6;
/// The rate at which the serial stage of the mirror log limits a broker.
const BROKER_BYTES_PER_SECOND: f64 = 2.5e9;
/// The share of a controller's link, and of its drive's endurance, that the metadata may use beside a broker.
const METADATA_SHARE: f64 = 0.1;
/// A group that is behind must read this many times as fast as the broker writes.
const CATCH_UP: f64 = 2.0;
/// The object ids that share a directory.
const OBJECTS_PER_DIRECTORY: f64 = 1000.0;

/// Something that a growing load exhausts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// The busier direction of a broker's link, in bytes per second.
    Network,
    /// A broker's cores.
    Cpu,
    /// The write rate of a WAL drive, in bytes per second.
    DriveSpeed,
    /// The endurance of a WAL drive, in bytes per day.
    DriveEndurance,
    /// The rate at which one broker can accept records, in bytes per second.
    BrokerThroughput,
    /// The written partitions of one broker.
    BrokerPartitions,
    /// A node's memory.
    Memory,
    /// The partitions of the cluster.
    ClusterPartitions,
    /// The rate of a broker's concurrent uploads, in bytes per second.
    UploadRate,
    /// The rate at which a broker merges, in bytes per second.
    MergeRate,
    /// The rate at which a broker reads from the store for consumers that are behind, in bytes per second.
    CatchUpRate,
    /// The one core with which a node applies the metadata of all brokers.
    MetadataCpu,
    /// The metadata that a controller sends, in bytes per second.
    MetadataFeed,
    /// The writes to a controller's drive, in bytes per day.
    ControllerDrive,
}

impl Resource {
    /// Whether more brokers use less of it.
    pub fn is_shared_by_brokers(self) -> bool {
        !matches!(
            self,
            Self::Memory
                | Self::ClusterPartitions
                | Self::MetadataCpu
                | Self::MetadataFeed
                | Self::ControllerDrive
        )
    }
}

/// How much of a resource a load needs.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Limit {
    /// The resource, which determines the unit.
    pub resource: Resource,
    /// The amount that the load needs.
    pub needed: f64,
    /// The amount that a plan may use.
    pub usable: f64,
    /// The factor by which the load can grow until the limit is reached. It is below 1 if the limit is exceeded.
    pub growth: f64,
}

impl Limit {
    fn new(resource: Resource, needed: f64, usable: f64) -> Self {
        Self { resource, needed, usable, growth: usable / needed }
    }

    /// Whether the load needs more than is usable.
    pub fn is_exceeded(&self) -> bool {
        self.needed > self.usable
    }
}

/// The limits of a cluster, the nearest first.
pub(crate) fn limits(site: &Site, brokers: u32, flow: &Flow) -> Vec<Limit> {
    let Site { load, host, .. } = site;
    let at_peak = |average: f64| average * load.peak / sharing(site, brokers);
    let network = flow.sent_bytes_per_second.max(flow.received_bytes_per_second);
    let worn = drive_bytes_per_day(site, brokers, flow);
    let partitions = f64::from(load.partitions);
    let broker = Broker::of(site, brokers);
    let (accepted, memory) = (broker.peak_bytes_per_second, Memory::of(site, &broker, flow));
    let (average, peak) = (Metadata::of(site, brokers, 1.0), Metadata::of(site, brokers, load.peak));
    let endurance = host.drive_bytes * host.drive_writes_per_day;
    let mut limits = vec![
        Limit::new(Resource::Network, at_peak(network), host.network_bytes_per_second * USABLE),
        Limit::new(
            Resource::Cpu,
            at_peak(cores(site, flow.rewrites)) + peak.controller_cores,
            f64::from(host.cores) * USABLE,
        ),
        Limit::new(
            Resource::DriveSpeed,
            at_peak(flow.wal_bytes_per_second)
                + accepted * flow.cache_written_bytes_per_second / load.write_bytes_per_second,
            host.drive_bytes_per_second * USABLE,
        ),
        Limit::new(Resource::DriveEndurance, worn, endurance * USABLE),
        Limit::new(Resource::BrokerThroughput, accepted, BROKER_BYTES_PER_SECOND * USABLE),
        Limit::new(Resource::BrokerPartitions, partitions / survivors(brokers), PARTITIONS_PER_BROKER),
        Limit {
            growth: memory.growth(site, &broker),
            ..Limit::new(Resource::Memory, memory.total_bytes(), host.memory_bytes)
        },
        Limit::new(Resource::ClusterPartitions, partitions, PARTITIONS_PER_CLUSTER),
        Limit::new(Resource::UploadRate, accepted, broker.upload_bytes_per_second(site)),
        Limit::new(
            Resource::CatchUpRate,
            accepted * (CATCH_UP + load.late_readers),
            broker.read_bytes_per_second(site),
        ),
        Limit::new(Resource::MetadataCpu, peak.broker_cores, USABLE),
        Limit::new(
            Resource::MetadataFeed,
            peak.feed_bytes_per_second,
            host.network_bytes_per_second * METADATA_SHARE,
        ),
        Limit::new(Resource::ControllerDrive, average.drive_bytes_per_day, endurance * METADATA_SHARE),
    ];
    if flow.rewrites > 0.0 {
        limits.push(Limit::new(
            Resource::MergeRate,
            accepted * flow.rewrites,
            broker.merge_bytes_per_second(site),
        ));
    }
    limits.sort_by(|one, other| one.growth.total_cmp(&other.growth));
    limits
}

/// The survivors that get a part of the traffic. A partition is written to its leader and to two mirrors.
fn sharing(site: &Site, brokers: u32) -> f64 {
    survivors(brokers).min(f64::from(site.load.partitions) * COPIES)
}

/// The average writes to the busiest WAL drive. With few partitions, not every broker has a log to write.
pub(crate) fn drive_bytes_per_day(site: &Site, brokers: u32, flow: &Flow) -> f64 {
    flow.wal_bytes_per_second * DAY / f64::from(brokers).min(f64::from(site.load.partitions) * COPIES)
        + DiskCache::of(site, brokers, flow).drive_bytes_per_day
}

/// The cores that the average load keeps busy in the whole cluster.
pub(crate) fn cores(site: &Site, rewrites: f64) -> f64 {
    let per_gb = CPU_PER_WRITTEN_GB + site.load.readers * CPU_PER_READ_GB + rewrites * CPU_PER_MERGED_GB;
    site.load.write_bytes_per_second * (per_gb / 1e9 + CPU_PER_BATCH / site.load.batch_bytes)
}

/// The directories that contain objects.
pub(crate) fn directories(site: &Site, flow: &Flow) -> f64 {
    (flow.new_objects_per_second * site.load.history_seconds() / OBJECTS_PER_DIRECTORY)
        .min(flow.objects)
        .ceil()
}
