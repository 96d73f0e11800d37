//! The budgets and the uploads of one broker, by the rules that brokers use.

use aquifer_sizing::{
    Budgets, CLUSTER_RANGES_PER_SECOND, FinalSizes, SINGLE_PUT_BYTES, UploadLoad, cache_room_bytes,
};

use crate::site::{Site, StoreKind};
use crate::units::{GIB, MIB};

/// The share of the WAL drive that the logs and the spool may use. The rest is for the metadata and the file system.
const DRIVE_FILL: f64 = 0.8;
/// The size of the upload whose duration is [`Store::put_seconds`](crate::Store::put_seconds).
const TIMED_UPLOAD_BYTES: f64 = 32.0 * MIB;
/// The parts of one object that a broker sends to S3 concurrently.
const S3_PARALLEL_PARTS: f64 = 4.0;
/// With slower uploads, a broker does not reliably raise their concurrency by itself.
const SLOW_PUT_SECONDS: f64 = 1.0;
/// The rate at which one core merges.
const MERGE_LANE_BYTES_PER_SECOND: f64 = 0.55e9;

/// One broker of a plan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Broker {
    /// Its write rate at the peak, while another broker is down.
    pub(crate) peak_bytes_per_second: f64,
    /// The defaults of its host.
    pub(crate) defaults: Budgets,
    /// The budgets for writes, if the load needs other values than the defaults.
    pub(crate) advised: Option<Budgets>,
    /// The size of the WAL, and also that of the mirror log.
    pub(crate) log_bytes: u64,
}

impl Broker {
    pub(crate) fn of(site: &Site, brokers: u32) -> Self {
        let Site { load, host, store, .. } = site;
        let peak = load.write_bytes_per_second * load.peak;
        let rate = peak / survivors(brokers).min(f64::from(load.partitions));
        let defaults = Budgets::of(host.cores.into(), host.memory_bytes as u64);
        let for_rate = rate * store.put_seconds / Budgets::SMALL.transfer_bytes() as f64;
        let for_size = upload_bytes(site, brokers, peak, f64::INFINITY) / TIMED_UPLOAD_BYTES;
        let scale = for_rate.max(for_size).log2().ceil().clamp(0.0, 20.0).exp2() as u64;
        let needed = Budgets { scale, ..defaults };
        let log_bytes = defaults.log_bytes(host.drive_bytes as u64);
        let is_slow = for_rate > 1.0 && store.put_seconds > SLOW_PUT_SECONDS;
        let advised = (needed.log_bytes(u64::MAX) > log_bytes || is_slow).then_some(needed);
        let log_bytes = advised.map_or(log_bytes, |advised| advised.log_bytes(u64::MAX));
        Self { peak_bytes_per_second: rate, defaults, advised, log_bytes }
    }

    /// The budgets for writes.
    pub(crate) fn budgets(&self) -> Budgets {
        self.advised.unwrap_or(self.defaults)
    }

    /// The backlog for which the memory and the mirrors have space. A mirror grants an eighth of its log.
    pub(crate) fn backlog_bytes(&self) -> f64 {
        self.budgets().backlog_bytes().min(self.log_bytes / 8) as f64
    }

    /// The space that remains for the spool, in whole GiB.
    pub(crate) fn spool_bytes(&self, site: &Site) -> f64 {
        ((site.host.drive_bytes * DRIVE_FILL - 2.0 * self.log_bytes as f64) / GIB).floor().max(0.0) * GIB
    }

    /// The capacity of the disk cache while the spool is empty.
    pub(crate) fn cache_bytes(&self, site: &Site) -> f64 {
        let most = cache_room_bytes((site.host.drive_bytes as u64).saturating_sub(2 * self.log_bytes));
        site.tuning.disk_cache_bytes.unwrap_or_else(|| self.spool_bytes(site)).min(most as f64)
    }

    /// Uploads in flight may take half of the backlog.
    pub(crate) fn upload_bytes_per_second(&self, site: &Site) -> f64 {
        self.backlog_bytes() / 2.0 / site.store.put_seconds
    }

    /// A broker merges in one lane for each step of its scale, and a lane writes one object at a time.
    pub(crate) fn merge_bytes_per_second(&self, site: &Site) -> f64 {
        self.budgets().scale as f64 * lane_bytes_per_second(site)
    }

    /// Reads from the store have half of `memory.fetch.bytes`, in requests of up to an eighth of a timed upload.
    pub(crate) fn read_bytes_per_second(&self, site: &Site) -> f64 {
        self.defaults.transfer_bytes() as f64 / 2.0 / (site.store.put_seconds / 8.0)
    }
}

/// The brokers that remain while one is down.
pub(crate) fn survivors(brokers: u32) -> f64 {
    f64::from(brokers.max(2) - 1)
}

/// The brokers that lead a partition.
pub(crate) fn writers(site: &Site, brokers: u32) -> f64 {
    f64::from(brokers.min(site.load.partitions))
}

/// The partitions that have records in an upload of this size.
pub(crate) fn ranges_per_upload(site: &Site, brokers: u32, bytes: f64) -> f64 {
    (f64::from(site.load.partitions) / writers(site, brokers)).min(bytes / site.load.batch_bytes)
}

/// The rate at which the store takes one large object.
fn object_bytes_per_second(Site { store, .. }: &Site) -> f64 {
    TIMED_UPLOAD_BYTES / store.put_seconds * if store.kind == StoreKind::S3 { S3_PARALLEL_PARTS } else { 1.0 }
}

/// The rate of one merge.
pub(crate) fn lane_bytes_per_second(site: &Site) -> f64 {
    object_bytes_per_second(site).min(MERGE_LANE_BYTES_PER_SECOND)
}

/// The next estimate of the upload size that large partitions need. Larger uploads make fewer objects, which ask for smaller
/// uploads, so the size settles at the geometric mean.
fn final_upload_bytes(site: &Site, brokers: u32, total: f64, bytes: f64) -> f64 {
    let range_bytes = bytes / ranges_per_upload(site, brokers, bytes);
    let average = site.load.write_bytes_per_second.min(total);
    let sizes = FinalSizes::SMALLEST.among((average * site.load.history_seconds() / bytes) as u64);
    if range_bytes >= sizes.range_bytes as f64 { (bytes * sizes.upload_bytes() as f64).sqrt() } else { 0.0 }
}

/// The size at which the uploads settle while the cluster receives `total` bytes per second.
pub(crate) fn upload_bytes(site: &Site, brokers: u32, total: f64, backlog_bytes: f64) -> f64 {
    const STEPS: usize = 16;
    let least = site.tuning.upload_bytes;
    let next = |bytes: f64| {
        let load = UploadLoad {
            bytes_per_second: total / writers(site, brokers),
            ranges: ranges_per_upload(site, brokers, bytes),
            allowed_ranges_per_second: CLUSTER_RANGES_PER_SECOND as f64 / f64::from(brokers),
            upload_bytes_per_second: match bytes > SINGLE_PUT_BYTES as f64 {
                true => object_bytes_per_second(site),
                false => TIMED_UPLOAD_BYTES / site.store.put_seconds,
            },
            backlog_bytes,
            final_upload_bytes: final_upload_bytes(site, brokers, total, bytes),
        };
        load.upload_bytes(least as u64) as f64
    };
    if site.tuning.is_upload_size_fixed { least } else { (0..STEPS).fold(least, |bytes, _| next(bytes)) }
}
