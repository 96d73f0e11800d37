//! Chooses the number of brokers, and derives what each of them needs.

use aquifer_sizing::option_text;
use serde::Serialize;

use crate::broker::Broker;
use crate::cache::{CacheConflict, DiskCache};
use crate::comparison::{self, Alternative, System};
use crate::flow::{COPIES, Flow};
use crate::limits::{self, Limit};
use crate::memory::Memory;
use crate::metadata::Metadata;
use crate::site::{Site, StoreKind, Tuning};
use crate::units::{GIB, MIB};

/// The smallest cluster that survives the loss of a host.
pub(crate) const FEWEST_BROKERS: u32 = 3;
/// The search for a size ends here.
const MOST_BROKERS: u32 = 1000;
/// The largest HDFS block that a broker asks for.
const HDFS_BLOCK_BYTES: f64 = 256.0 * MIB;

/// What a site needs.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// The number of hosts. Three of them also run the controllers.
    pub brokers: u32,
    /// The memory of each broker.
    pub memory_bytes: f64,
    /// The uses of that memory.
    pub memory: Memory,
    /// The size of a broker's WAL, and also that of its mirror log.
    pub wal_bytes: f64,
    /// The space that remains for a broker's spool.
    pub spool_bytes: f64,
    /// The disk cache, which uses the space of the empty spool.
    pub disk_cache: DiskCache,
    /// The writes to each WAL drive, including those of the disk cache.
    pub drive_bytes_per_day: f64,
    /// How long the spools bridge an outage of the store, at the average rate.
    pub outage_seconds: f64,
    /// The raw capacity of the store.
    pub store_raw_bytes: f64,
    /// The average work of the cluster.
    pub flow: Flow,
    /// The average work for the metadata.
    pub metadata: Metadata,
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
    /// Sizes the site. Unless the site sets its size, the disk cache is disabled if it would need more hardware.
    pub fn new(site: &Site) -> Self {
        let tuning = Tuning { disk_cache_bytes: Some(0.0), ..site.tuning };
        let (with, without) = (Self::as_configured(site), Self::as_configured(&Site { tuning, ..*site }));
        let conflict = CacheConflict::between(site, &with, &without);
        let mut plan =
            if conflict.is_some() && site.tuning.disk_cache_bytes.is_none() { without } else { with };
        plan.disk_cache.conflict = conflict;
        plan
    }

    fn as_configured(site: &Site) -> Self {
        let brokers = site.brokers.unwrap_or_else(|| fewest_brokers(site));
        let flow = Flow::of(site, brokers);
        let broker = Broker::of(site, brokers);
        let (wal_bytes, memory) = (broker.log_bytes as f64, Memory::of(site, &broker, &flow));
        let spool_bytes = broker.spool_bytes(site);
        let spools = (f64::from(brokers) / COPIES).clamp(1.0, f64::from(site.load.partitions));
        let store_raw_bytes = flow.stored_bytes * site.store.overhead / site.store.fill;
        let comparison = comparison::compare(site, brokers, &flow, store_raw_bytes);
        Self {
            brokers,
            memory_bytes: memory.total_bytes(),
            memory,
            wal_bytes,
            spool_bytes,
            disk_cache: DiskCache::of(site, brokers, &flow),
            drive_bytes_per_day: limits::drive_bytes_per_day(site, brokers, &flow),
            outage_seconds: spool_bytes * spools / site.load.write_bytes_per_second,
            store_raw_bytes,
            flow,
            metadata: Metadata::of(site, brokers, 1.0),
            namenode: (site.store.kind == StoreKind::Hdfs).then(|| namenode(site, &flow)),
            limits: limits::limits(site, brokers, &flow),
            settings: settings(site.tuning, &broker, spool_bytes),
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
        let exceeded = || limits.iter().filter(|limit| limit.is_exceeded());
        let shared = exceeded().filter(|limit| limit.resource.is_shared_by_brokers()).count();
        // More brokers also have fewer ranges in each upload, and smaller log caches.
        (shared, exceeded().next().is_some())
    };
    (FEWEST_BROKERS..=MOST_BROKERS).min_by_key(exceeded).unwrap_or(FEWEST_BROKERS)
}

fn namenode(site: &Site, flow: &Flow) -> NameNode {
    // Most bytes are in merged objects, and every other file has one block.
    let large = (flow.stored_bytes / flow.object_bytes).min(flow.objects);
    let blocks = flow.objects + large * ((flow.object_bytes / HDFS_BLOCK_BYTES).ceil() - 1.0);
    NameNode { files: flow.objects, blocks, directories: limits::directories(site, flow) }
}

fn settings(mut tuning: Tuning, broker: &Broker, spool_bytes: f64) -> Vec<Setting> {
    let gib = |name, bytes: f64| Setting { name, value: format!("{}GiB", bytes / GIB) };
    let mut settings = Vec::new();
    for ((name, &mut value), (_, &mut default)) in
        tuning.options().into_iter().zip(Tuning::default().options())
    {
        if value != default {
            let value = if name.ends_with(".bytes") { option_text(value as u64) } else { value.to_string() };
            settings.push(Setting { name, value });
        }
    }
    if let Some(budgets) = broker.advised {
        settings.extend(["wal.size", "wal.mirror.size"].map(|name| gib(name, broker.log_bytes as f64)));
        settings
            .extend(budgets.write_options().map(|(name, value)| Setting { name, value: option_text(value) }));
    }
    settings.push(gib("wal.spool.size", spool_bytes));
    if let Some(bytes) = tuning.disk_cache_bytes {
        let value = if bytes > 0.0 { option_text(bytes as u64) } else { "0".to_owned() };
        settings.push(Setting { name: Tuning::DISK_CACHE, value });
    }
    settings
}
