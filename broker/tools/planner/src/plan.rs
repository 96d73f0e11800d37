//! Chooses the number of brokers, and derives what each of them needs.

use serde::Serialize;

use crate::comparison::{self, Alternative, System};
use crate::flow::{COPIES, Flow};
use crate::limits::{self, Limit};
use crate::site::{Site, StoreKind};
use crate::units::{GIB, MIB};

/// The smallest cluster that survives the loss of a host.
pub(crate) const FEWEST_BROKERS: u32 = 3;
/// The search for a size ends here.
const MOST_BROKERS: u32 = 1000;
/// The default of `wal.size` and of `wal.mirror.size`.
const LOG_BYTES: f64 = 2.0 * GIB;
/// The share of the WAL drive that the logs and the spool may use. The rest is for the metadata and the file system.
const DRIVE_FILL: f64 = 0.8;
/// The largest HDFS block that a broker asks for.
const HDFS_BLOCK_BYTES: f64 = 256.0 * MIB;

/// What a site needs.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// The number of hosts. Three of them also run the controllers.
    pub brokers: u32,
    /// The memory of each broker.
    pub memory_bytes: f64,
    /// The size of a broker's WAL, and also that of its mirror log.
    pub wal_bytes: f64,
    /// The space that remains for a broker's spool.
    pub spool_bytes: f64,
    /// The writes to each WAL drive.
    pub drive_bytes_per_day: f64,
    /// How long the spools bridge an outage of the store, at the average rate.
    pub outage_seconds: f64,
    /// The raw capacity of the store.
    pub store_raw_bytes: f64,
    /// The average work of the cluster.
    pub flow: Flow,
    /// The load on the NameNode, if the store is HDFS.
    pub namenode: Option<NameNode>,
    /// The limits, the nearest first.
    pub limits: Vec<Limit>,
    /// The options that the plan assumes on every broker.
    pub settings: Vec<Setting>,
    /// Aquifer and its alternatives.
    pub comparison: Vec<Alternative>,
    /// The system with the lowest cost, if prices were given. Kafka wins a tie.
    pub cheapest: Option<System>,
}

/// What the NameNode keeps in memory.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct NameNode {
    /// One for each object.
    pub files: f64,
    /// Their blocks.
    pub blocks: f64,
    /// Their directories.
    pub directories: f64,
}

/// A broker option with its value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Setting {
    /// The name of the option.
    pub name: &'static str,
    /// The value, as in a configuration file.
    pub value: String,
}

impl Plan {
    /// Sizes the site.
    pub fn new(site: &Site) -> Self {
        let brokers = site.brokers.unwrap_or_else(|| fewest_brokers(site));
        let flow = Flow::of(site, brokers);
        let scale = limits::upload_scale(site, brokers);
        let wal_bytes = LOG_BYTES * scale;
        let spool_bytes =
            ((site.host.drive_bytes * DRIVE_FILL - 2.0 * wal_bytes) / GIB).floor().max(0.0) * GIB;
        let spools = (f64::from(brokers) / COPIES).clamp(1.0, f64::from(site.load.partitions));
        let store_raw_bytes = flow.stored_bytes * site.store.overhead / site.store.fill;
        let comparison = comparison::compare(site, brokers, &flow, store_raw_bytes);
        Self {
            brokers,
            memory_bytes: limits::memory_bytes(site, brokers, &flow),
            wal_bytes,
            spool_bytes,
            drive_bytes_per_day: limits::drive_bytes_per_day(site, brokers, &flow),
            outage_seconds: spool_bytes * spools / site.load.write_bytes_per_second,
            store_raw_bytes,
            flow,
            namenode: (site.store.kind == StoreKind::Hdfs).then(|| namenode(site, &flow)),
            limits: limits::limits(site, brokers, &flow),
            settings: settings(scale, spool_bytes),
            cheapest: comparison::cheapest(&comparison),
            comparison,
        }
    }

    /// Whether the load is within all limits.
    pub fn fits(&self) -> bool {
        !self.limits.iter().any(Limit::is_exceeded)
    }
}

/// The smallest cluster that fits. If no size does, it is the smallest one with as few exceeded limits as possible.
fn fewest_brokers(site: &Site) -> u32 {
    let exceeded = |brokers: &u32| {
        let limits = limits::limits(site, *brokers, &Flow::of(site, *brokers));
        limits.iter().filter(|limit| limit.resource.is_shared_by_brokers() && limit.is_exceeded()).count()
    };
    (FEWEST_BROKERS..=MOST_BROKERS).min_by_key(exceeded).unwrap_or(FEWEST_BROKERS)
}

fn namenode(site: &Site, flow: &Flow) -> NameNode {
    // Most bytes are in merged objects, and every other file has one block.
    let large = (flow.stored_bytes / flow.object_bytes).min(flow.objects);
    let blocks = flow.objects + large * ((flow.object_bytes / HDFS_BLOCK_BYTES).ceil() - 1.0);
    NameNode { files: flow.objects, blocks, directories: limits::directories(site, flow) }
}

fn settings(scale: f64, spool_bytes: f64) -> Vec<Setting> {
    let scaled = [
        ("wal.size", 2.0, "GiB"),
        ("wal.mirror.size", 2.0, "GiB"),
        ("wal.unoffloaded.max.bytes", 256.0, "MiB"),
        ("store.offload.max.in.flight", 4.0, ""),
        ("store.upload.bytes.in.flight", 128.0, "MiB"),
        // Merging must be able to catch up.
        ("store.background.bytes.in.flight", 256.0, "MiB"),
    ];
    let scaled = scaled.into_iter().filter(|_| scale > 1.0);
    let all = scaled.map(|(name, default, unit)| (name, default * scale, unit));
    all.chain([("wal.spool.size", spool_bytes / GIB, "GiB")])
        .map(|(name, value, unit)| Setting { name, value: format!("{value}{unit}") })
        .collect()
}
