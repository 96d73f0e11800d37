//! Follows the records from the WAL through their uploads and merges until they expire.

use aquifer_sizing::{CACHE_HOLD_TIME, FinalSizes, SINGLE_PUT_BYTES, cache_hold_bytes};
use serde::Serialize;

use crate::broker::{self, Broker};
use crate::site::Site;
use crate::units::{DAY, HOUR, MIB};

/// The copies of the WAL: the broker's own and two mirrors.
pub(crate) const COPIES: f64 = 3.0;
/// The WAL writes whole blocks.
const BLOCK_BYTES: f64 = 4096.0;
/// The headers of a WAL frame with one batch.
const FRAME_HEADER_BYTES: f64 = 168.0;
/// The size of a range in the index of an object.
const INDEX_ENTRY_BYTES: f64 = 64.0;
/// The size of a batch in an excerpt.
const BATCH_HEADER_BYTES: f64 = 40.0;
/// Above this rate, the batches of a broker share frames.
const MOST_FRAMES_PER_SECOND: f64 = 5000.0;
/// After a pause of this length, a log writes an empty frame.
const IDLE_SECONDS: f64 = 0.005;
/// After a pause of this length, and otherwise once a second, a log writes its witness.
const WITNESS_SECONDS: f64 = 0.05;
/// Smaller uploads do not wait in memory for their merge.
const SMALLEST_HELD_BYTES: f64 = 16.0 * MIB;
/// The part size of a multipart upload.
const PART_BYTES: f64 = 8.0 * MIB;
/// Batches below this size are copied into parts instead of being uploaded with one request.
const SMALL_BATCH_BYTES: f64 = 8192.0;
/// The largest request of a sequential reader.
const READ_BYTES: f64 = 4.0 * MIB;
/// A merge writes an object that is at least this many times larger than its sources.
const GROWTH: f64 = 4.0;
/// The most partitions in one object.
const PARTITIONS_PER_OBJECT: f64 = 8000.0;
/// The merged ranges of a partition that go into one manifest.
const RANGES_PER_SEAL: f64 = 16.0;
/// The shortest interval between two restore points.
const RESTORE_POINT_SECONDS: f64 = 30.0;
/// How long restore points are kept at least.
const JOURNAL_SECONDS: f64 = 600.0;
/// From each of these ages on, the kept points are as far apart as that age.
const KEPT_PERIODS: [f64; 3] = [600.0, HOUR, DAY];
/// The keep time has at least this many periods.
const FEWEST_KEPT_PERIODS: f64 = 7.0;
/// The interval at which each broker checks the store's identity and deletes objects.
const SWEEP_SECONDS: f64 = 10.0;
/// The requests of one such check.
const CHECK_REQUESTS: f64 = 4.0;

/// The average work of the whole cluster.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Flow {
    /// How often merging rewrites a record.
    pub rewrites: f64,
    /// The bytes on the brokers' drives for each byte of records, without the padding of frames and the disk cache.
    pub drive_copies: f64,
    /// Writes to all WAL drives, including the mirrors' copies and the excerpts, but not the disk cache.
    pub wal_bytes_per_second: f64,
    /// Writes to all disk caches.
    pub cache_written_bytes_per_second: f64,
    /// The reads from the object store that merges avoid because of the disk caches.
    pub cache_saved_bytes_per_second: f64,
    /// Bytes that all brokers send.
    pub sent_bytes_per_second: f64,
    /// Bytes that all brokers receive.
    pub received_bytes_per_second: f64,
    /// Writes to the object store.
    pub store_written_bytes_per_second: f64,
    /// Reads from the object store.
    pub store_read_bytes_per_second: f64,
    /// Requests to the object store.
    pub requests_per_second: Requests,
    /// Objects that uploads and merges create.
    pub new_objects_per_second: f64,
    /// Objects in the store, including those that wait for deletion.
    pub objects: f64,
    /// The size of these objects.
    pub stored_bytes: f64,
    /// The part of it that only kept restore points need.
    pub kept_bytes: f64,
    /// The size of an object after its last merge.
    pub object_bytes: f64,
}

/// Requests to the object store, by kind.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Requests {
    /// Whole objects and parts, and the starts and ends of multipart uploads.
    pub write: f64,
    /// Reads, lookups and listings.
    pub read: f64,
    /// Deletions.
    pub delete: f64,
}

/// The objects of one broker that were merged equally often.
#[derive(Clone, Copy, Debug)]
struct Generation {
    bytes: f64,
    /// The time that the records of one object span.
    span: f64,
    /// The average age of the records when their object is written.
    age: f64,
    /// The interval between two of the uploads or merges that write these objects.
    interval: f64,
    is_upload: bool,
}

impl Generation {
    fn uploads(site: &Site, rate: f64, upload_bytes: f64) -> Self {
        let span = upload_seconds(site, rate, upload_bytes);
        Self { bytes: rate * span, span, age: span / 2.0, interval: span, is_upload: true }
    }

    fn has_small_ranges(&self, site: &Site, partitions: f64) -> bool {
        self.bytes / partitions < site.tuning.upload_bytes / 8.0
    }

    /// The most objects that a cluster can have while these are final uploads. It is 0 if they never are.
    fn final_objects_limit(&self, partitions: f64) -> f64 {
        let smallest = FinalSizes::SMALLEST;
        let is_large = self.bytes / partitions >= smallest.range_bytes as f64
            && self.bytes >= smallest.object_bytes as f64;
        if self.is_upload && is_large { FinalSizes::most_objects(self.bytes as u64) as f64 } else { 0.0 }
    }

    /// The objects into which these are merged, unless they are final, are large enough, or expire first.
    fn merged(&self, site: &Site, rate: f64, partitions: f64) -> Option<Self> {
        let Site { tuning, load, .. } = site;
        let objects = load.write_bytes_per_second * load.history_seconds() / self.bytes;
        if objects <= self.final_objects_limit(partitions) {
            return None;
        }
        let has_small_ranges = self.has_small_ranges(site, partitions);
        if self.bytes >= tuning.merged_bytes / 8.0 && !(self.is_upload && has_small_ranges) {
            return None;
        }
        let (merge_age, longest_span) = (tuning.merge_age_ms / 1000.0, DAY.min(load.retention_seconds / 4.0));
        let gap = self.bytes / rate;
        // The broker looks for work at an interval, so it finds more sources than the minimum.
        let prompt = tuning.merge_sources + tuning.merge_interval_ms / 2000.0 / gap;
        let is_prompt = has_small_ranges && tuning.merge_sources * gap <= merge_age.min(longest_span);
        let sources = if is_prompt { prompt } else { (merge_age.min(longest_span) / gap).max(GROWTH) };
        let sources = sources.min(2.0 * tuning.merge_sources);
        let (span, bytes) = (sources * gap, sources * self.bytes);
        let wait = if is_prompt { span / 2.0 } else { (merge_age - span / 2.0).max(span / 2.0) };
        // Longer spans are merged only when the records are twice as old as the span.
        let age = (self.age + wait).max(if span > longest_span { 2.0 * span } else { 0.0 });
        let outputs = (bytes / tuning.merged_bytes).round().max((partitions / PARTITIONS_PER_OBJECT).ceil());
        let merged = Self { bytes: bytes / outputs, span, age, interval: span, is_upload: false };
        (age < load.history_seconds() && merged.bytes > self.bytes).then_some(merged)
    }
}

impl Flow {
    /// The flow of the site's load on this number of brokers.
    pub(crate) fn of(site: &Site, brokers: u32) -> Self {
        let Site { load, .. } = site;
        let total = load.write_bytes_per_second;
        let writers = broker::writers(site, brokers);
        let (rate, partitions) = (total / writers, f64::from(load.partitions) / writers);
        let broker = Broker::of(site, brokers);
        let upload_bytes = broker::upload_bytes(site, brokers, total, broker.backlog_bytes());
        let first = Generation::uploads(site, rate, upload_bytes);
        let excerpts = excerpt_share(load.batch_bytes, first.bytes / partitions);
        let generations: Vec<_> =
            std::iter::successors(Some(first), |it| it.merged(site, rate, partitions)).collect();
        let rewrites = (generations.len() - 1) as f64;
        let copies = COPIES.min(f64::from(brokers));
        let mut flow = Self {
            rewrites,
            drive_copies: copies * (1.0 + excerpts),
            wal_bytes_per_second: writers * wal_rate(rate, load.batch_bytes, copies)
                + copies * excerpts * total,
            sent_bytes_per_second: (copies + rewrites + load.readers) * total,
            received_bytes_per_second: (copies + rewrites + load.late_readers) * total,
            store_written_bytes_per_second: (1.0 + rewrites) * total,
            store_read_bytes_per_second: (rewrites + load.late_readers) * total,
            ..Self::default()
        };
        for (index, generation) in generations.iter().enumerate() {
            // Large uploads and those of small batches are written in parts, like merged objects.
            let has_parts = index > 0
                || load.batch_bytes < SMALL_BATCH_BYTES
                || generation.bytes > SINGLE_PUT_BYTES as f64;
            if has_parts && generation.bytes > PART_BYTES {
                flow.requests_per_second.write += total / PART_BYTES + 1.5 * total / generation.bytes;
            }
            flow.add_objects(site, generation, generations.get(index + 1));
            if index > 0 {
                flow.add_merges(site, generation, writers);
            }
        }
        if rewrites > 0.0 {
            // Brokers keep uploads as final whenever the cluster is below the limit.
            let unmerged = total * load.history_seconds() / first.bytes;
            flow.objects = flow.objects.max(first.final_objects_limit(partitions).min(unmerged));
        }
        let range_bytes = rate * generations[generations.len() - 1].span / partitions;
        flow.requests_per_second.read += load.late_readers * total / range_bytes.min(READ_BYTES);
        // A sequential read transfers half a stripe too much at each end.
        let stripe_bytes = site.store.stripe_bytes;
        let per_range = stripe_bytes.min(flow.object_bytes - range_bytes).max(0.0);
        let sources = generations.iter().rev().skip(1);
        let indexes: f64 = sources.map(|source| index_share(site, source)).sum();
        let excess = (load.late_readers * per_range / range_bytes + indexes) * total;
        flow.store_read_bytes_per_second += excess;
        flow.received_bytes_per_second += excess;
        flow.add_bookkeeping(site, brokers);
        if broker.cache_bytes(site) > 0.0 {
            let merged = generations.get(1).filter(|_| first.has_small_ranges(site, partitions));
            let held = merged.map_or(0.0, |merged| held_share(site, &broker, rate, upload_bytes, merged));
            flow.cache_written_bytes_per_second = (1.0 - held + rewrites) * total;
            flow.subtract_cached_reads(site, &generations, broker.cache_bytes(site) / rate);
        }
        flow
    }

    /// Subtracts the reads of the merges whose sources are still in a disk cache that holds `cached_seconds` of records.
    fn subtract_cached_reads(&mut self, site: &Site, generations: &[Generation], cached_seconds: f64) {
        let total = site.load.write_bytes_per_second;
        for (source, merged) in generations.iter().zip(&generations[1..]) {
            // The oldest source must stay until the merged objects are in the cache too.
            if merged.age + 1.5 * merged.span <= cached_seconds {
                self.cache_saved_bytes_per_second += (1.0 + index_share(site, source)) * total;
                self.requests_per_second.read -= 2.0 * total / source.bytes;
            }
        }
        let remaining = self.store_read_bytes_per_second - self.cache_saved_bytes_per_second;
        self.store_read_bytes_per_second = remaining.round().max(0.0);
        self.received_bytes_per_second -= self.cache_saved_bytes_per_second;
    }

    /// Adds the creation, the life and the deletion of the objects of one generation.
    fn add_objects(&mut self, site: &Site, generation: &Generation, next: Option<&Generation>) {
        let Site { load, .. } = site;
        let created = load.write_bytes_per_second / generation.bytes;
        // An object expires with its newest record.
        let released = next.map_or(load.retention_seconds + generation.span / 2.0, |next| next.age);
        let deleted = released + deletion_seconds(site);
        let life = (deleted.min(load.age_seconds.unwrap_or(deleted)) - generation.age).max(0.0);
        let kept = kept_seconds(site, released - generation.age, released);
        self.new_objects_per_second += created;
        self.objects += created * (life + kept);
        self.stored_bytes += load.write_bytes_per_second * (life + kept);
        self.kept_bytes += load.write_bytes_per_second * kept;
        self.object_bytes = generation.bytes;
        // The broker checks the store's identity after every write. A merge reads an object's index and then its records.
        let reads = if next.is_some() { 3.0 } else { 1.0 };
        let is_deleted = load.age_seconds.is_none_or(|age| age > deleted);
        let requests = &mut self.requests_per_second;
        requests.write += created;
        requests.read += created * reads;
        requests.delete += if is_deleted { created } else { 0.0 };
    }

    /// Adds the small objects of the merges that write a generation: their checkpoints, and the manifests of their ranges.
    fn add_merges(&mut self, site: &Site, generation: &Generation, writers: f64) {
        let requests = &mut self.requests_per_second;
        let small = writers / generation.interval * (1.0 + 1.0 / RANGES_PER_SEAL);
        requests.write += small;
        // They are checked and merged like any other object, and sealing reads the index of each merged object.
        requests.read += 3.0 * small + site.load.write_bytes_per_second / generation.bytes;
        requests.delete += small;
        self.new_objects_per_second += small;
        self.objects += small * (generation.interval + deletion_seconds(site));
    }

    /// Adds the requests that do not depend on the load: restore points, generation markers and each broker's checks.
    fn add_bookkeeping(&mut self, site: &Site, brokers: u32) {
        let (points, markers) = (1.0 / restore_point_seconds(site), 1.0 / SWEEP_SECONDS);
        let retention = JOURNAL_SECONDS.max(site.tuning.delete_delay_ms / 1000.0);
        let points_expire = site.load.age_seconds.is_none_or(|age| age > retention);
        let requests = &mut self.requests_per_second;
        requests.write += points + markers;
        requests.read += points + markers + f64::from(brokers) * CHECK_REQUESTS / SWEEP_SECONDS;
        requests.delete += markers + if points_expire { points } else { 0.0 };
    }
}

/// The share of a source that a merge reads twice, because the index is in the last stripe.
fn index_share(site: &Site, source: &Generation) -> f64 {
    (site.store.stripe_bytes / 2.0 / source.bytes).min(1.0)
}

/// The share of the uploaded bytes that stays in memory until it is merged, and so is never written to the disk cache.
fn held_share(site: &Site, broker: &Broker, rate: f64, upload_bytes: f64, merged: &Generation) -> f64 {
    let hold_bytes = cache_hold_bytes(broker.budgets().log_cache_bytes) as f64;
    // Only full uploads are held, and each restore point ends one upload early.
    let largest = hold_bytes.min(rate * site.tuning.upload_interval_ms / 1000.0);
    if !(SMALLEST_HELD_BYTES..=largest).contains(&upload_bytes) {
        return 0.0;
    }
    let full = 1.0 - upload_bytes / 2.0 / (rate * restore_point_seconds(site));
    let merge_seconds = merged.bytes / broker::lane_bytes_per_second(site);
    let in_time = (CACHE_HOLD_TIME.as_secs_f64() - merge_seconds) / merged.span;
    (full * in_time.clamp(0.0, 1.0)).min(hold_bytes / (rate * (merged.span + merge_seconds)))
}

/// The interval between the uploads of a broker with this write rate.
pub(crate) fn upload_seconds(site: &Site, rate: f64, upload_bytes: f64) -> f64 {
    let (by_size, by_time) = (rate / upload_bytes, 1000.0 / site.tuning.upload_interval_ms);
    // Each restore point ends an upload early, on average halfway.
    1.0 / (by_size.max(by_time) + 0.5 / restore_point_seconds(site))
}

/// The size of the excerpts relative to the records. Merging writes the batch headers and the checkpoints a second time.
fn excerpt_share(batch_bytes: f64, range_bytes: f64) -> f64 {
    let checkpoints = if batch_bytes < 1000.0 { 1.0 / 20.0 } else { 1.0 / 64.0 };
    INDEX_ENTRY_BYTES / range_bytes.max(batch_bytes) + 2.0 * (BATCH_HEADER_BYTES / batch_bytes + checkpoints)
}

fn restore_point_seconds(site: &Site) -> f64 {
    RESTORE_POINT_SECONDS.max(site.tuning.upload_interval_ms / 1000.0)
}

/// The time from an object's release to its deletion. The newest restore point may need the object until the next one is taken.
fn deletion_seconds(site: &Site) -> f64 {
    (site.tuning.delete_delay_ms / 1000.0).max(restore_point_seconds(site) / 2.0) + SWEEP_SECONDS / 2.0
}

/// The average time for which kept points postpone the deletion of an object that is in use for `used` seconds, and is released when
/// its records are `released` seconds old. An object stays only while a point from its time of use is kept.
fn kept_seconds(site: &Site, used: f64, released: f64) -> f64 {
    let keep = site.tuning.keep_ms / 1000.0;
    let end = site.load.age_seconds.map_or(keep, |age| keep.min(age - released));
    let (mut from, mut period, mut seconds) = (deletion_seconds(site), 0.0_f64, 0.0);
    for until in KEPT_PERIODS.into_iter().chain([f64::INFINITY]) {
        let gap = period.min(keep / FEWEST_KEPT_PERIODS).max(restore_point_seconds(site));
        seconds += (until.min(end) - from).max(0.0) * (used / gap).clamp(0.0, 1.0);
        (from, period) = (from.max(until), until);
    }
    seconds
}

/// The rate at which all copies of a broker's WAL are written, if its batches arrive at random times.
fn wal_rate(rate: f64, batch_bytes: f64, copies: f64) -> f64 {
    let (frames, mirrors) = ((rate / batch_bytes).min(MOST_FRAMES_PER_SECOND), copies - 1.0);
    let pauses = |frames: f64, seconds: f64| frames * (-frames * seconds).exp();
    let witnesses = |frames: f64| pauses(frames, WITNESS_SECONDS).max(frames.min(1.0));
    let frame_bytes = (rate / frames + FRAME_HEADER_BYTES + BLOCK_BYTES / 2.0).max(BLOCK_BYTES);
    let segment = frames * frame_bytes + pauses(frames, IDLE_SECONDS) * BLOCK_BYTES;
    // A mirror log wraps whole blocks in frames of its own, so their headers take another block.
    let wrappers = (mirrors * frames).min(MOST_FRAMES_PER_SECOND);
    let blocks = wrappers + pauses(wrappers, IDLE_SECONDS) + witnesses(wrappers) + witnesses(frames);
    copies * segment + blocks * BLOCK_BYTES
}
