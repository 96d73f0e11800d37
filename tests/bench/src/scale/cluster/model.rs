//! The commands of a busy broker with the default options, from an upload to the deletion of its records.
//!
//! The values are as irregular as in production, because the size of a packed command depends on that: the leaders are shuffled, the
//! offsets of the partitions are unrelated, and batches arrive at random.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use aquifer_image::{
    Bootstrap, Command, CommitObject, CommittedRange, CreateTopic, Image, MAX_UNSEALED_RANGES, ManifestSplit,
    MergeRanges, MergedRange, NewManifest, Outcome, PrepareObjects, RemoveObjects, SealRanges, StreamRange,
    Summary, TrimStreams, UnsealRanges, objects_read,
};
use aquifer_runtime::Random;
use aquifer_types::{BrokerEpoch, ClusterId, LogIndex, NodeId, ObjectId, StreamId, TopicId};

use super::ClusterArgs;
use crate::BenchError;
use crate::scale::history::build::{PREPARED_LIMIT_MS, SEALED_RANGE_BYTES, registration, sizes};
use crate::scale::{CHECKPOINT_BYTES, RECORD_BYTES, START_MS, TERA, failed};

const BATCH_BYTES: u64 = 16_000;
const MERGED_OBJECT_BYTES: u64 = 1 << 30;
const UPLOADS_PER_CHECKPOINT: u64 = 16;
const UPLOADS_PER_PASS: u64 = 32;
const PASSES_PER_SEAL: u64 = 16;
const RETENTION_INTERVAL: Duration = Duration::from_secs(300);
/// Retention loads the manifests of this many partitions at a time.
const RETENTION_PARTITIONS: usize = 50;
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
const DELETE_DELAY: Duration = Duration::from_secs(300);

type Result<T = ()> = std::result::Result<T, BenchError>;

/// Where commands take effect: in a local image for the history, and then in the quorum.
pub(super) trait Log {
    async fn append(&mut self, command: Command) -> Result<Outcome>;
}

impl Log for Image {
    async fn append(&mut self, command: Command) -> Result<Outcome> {
        self.apply(LogIndex(self.applied().get() + 1), &command).map_err(failed("apply a command"))
    }
}

/// Adjacent listed ranges that a merge replaces: their sum, and their objects.
type Run = (CommittedRange, Vec<ObjectId>);

struct Partition {
    data: StreamId,
    meta: StreamId,
    end: u64,
    checkpoint: Option<CommittedRange>,
    uploaded: Option<Run>,
    /// The sources of the running pass.
    merging: Option<Run>,
    merged: Vec<CommittedRange>,
    /// The ranges of the oldest manifest.
    expiring: Vec<CommittedRange>,
}

pub(super) struct Broker<'a> {
    args: &'a ClusterArgs,
    pub(super) node: NodeId,
    pub(super) epoch: BrokerEpoch,
    pub(super) stored_bytes: u64,
    random: Random,
    partitions: Vec<Partition>,
    now_ms: i64,
    uploads: u64,
    /// The number of uploads and of retention steps since the end of the history.
    progress: (u64, u64),
    /// The objects that the next pass and the running pass replace.
    sources: (Vec<ObjectId>, Vec<ObjectId>),
    /// The number of live ranges in each object of the oldest manifests.
    expiring: BTreeMap<ObjectId, usize>,
    unreferenced: VecDeque<ObjectId>,
}

/// The image and the brokers at the end of the history.
pub(super) async fn history(args: &ClusterArgs) -> Result<(Image, Vec<Broker<'_>>)> {
    let (mut image, random, mut brokers) = (Image::new(), Random::seeded(1), Vec::new());
    image.append(Bootstrap::new(ClusterId(random.uuid())).into()).await?;
    for node in (1..=args.brokers as u32).map(NodeId) {
        image.append(registration(node, &random).into()).await?;
        brokers.push(Broker::new(args, node, image.broker_epoch(node).expect("the broker has registered")));
    }
    let mut leaders =
        brokers.iter().map(|broker| broker.node).collect::<Vec<_>>().repeat(args.partitions as usize);
    leaders.sort_by_cached_key(|_| random.next_u64());
    for (number, leaders) in leaders.chunks(1_000).enumerate() {
        let (name, id) = (format!("topic-{number}"), TopicId(random.uuid()));
        let topic =
            CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders: leaders.to_vec() };
        image.append(topic.into()).await?;
        for ((_, partition), leader) in image.partitions_of(id).zip(leaders) {
            brokers[leader.get() as usize - 1]
                .partitions
                .push(Partition::new(partition.data, partition.meta));
        }
    }
    for broker in &mut brokers {
        broker.write_sealed_history(&mut image).await?;
        broker.write_listed_history(&mut image).await?;
    }
    Ok((image, brokers))
}

impl Partition {
    fn new(data: StreamId, meta: StreamId) -> Self {
        let (checkpoint, uploaded, merging, merged, expiring) = Default::default();
        Self { data, meta, end: 0, checkpoint, uploaded, merging, merged, expiring }
    }

    /// Appends a range of about `bytes` bytes. `noise` is a random number.
    fn write(&mut self, object: ObjectId, bytes: u64, max_timestamp_ms: i64, noise: u64) -> CommittedRange {
        let bytes = bytes - bytes / 10 + noise % (bytes / 5);
        let (first, records) = (self.end, bytes.div_ceil(RECORD_BYTES));
        self.end += records;
        CommittedRange { stream: self.data, first, end: self.end, object, records, bytes, max_timestamp_ms }
    }
}

impl<'a> Broker<'a> {
    fn new(args: &'a ClusterArgs, node: NodeId, epoch: BrokerEpoch) -> Self {
        let (random, now_ms) = (Random::seeded(node.get().into()), START_MS);
        let (stored_bytes, partitions, uploads, progress, sources, expiring, unreferenced) =
            Default::default();
        Self {
            args,
            node,
            epoch,
            stored_bytes,
            random,
            partitions,
            now_ms,
            uploads,
            progress,
            sources,
            expiring,
            unreferenced,
        }
    }

    pub(super) fn listed_ranges(&self) -> usize {
        let listed = |it: &Partition| {
            let unmerged: usize =
                it.uploaded.iter().chain(&it.merging).map(|(_, objects)| objects.len()).sum();
            unmerged + it.merged.len() + usize::from(it.checkpoint.is_some())
        };
        self.partitions.iter().map(listed).sum()
    }

    fn pass_bytes(&self) -> u64 {
        UPLOADS_PER_PASS * (self.args.upload_mib << 20)
    }

    fn partitions_per_object(&self) -> usize {
        self.args.partitions.div_ceil(self.pass_bytes().div_ceil(MERGED_OBJECT_BYTES)) as usize
    }

    fn passes_per_retention(&self) -> u64 {
        self.args.uploads_in(RETENTION_INTERVAL).div_ceil(UPLOADS_PER_PASS)
    }

    /// The passes that expire during the run have their real shape. The others have one range in each object, which the image cannot
    /// tell from many ranges once they are sealed.
    async fn write_sealed_history(&mut self, log: &mut Image) -> Result {
        let (object, mut ranges) = (self.prepare(log).await?, Vec::new());
        for partition in &mut self.partitions {
            let deleted = (1 + self.random.below(4_000_000_000)) * RECORD_BYTES;
            ranges.push(CommittedRange { bytes: 0, ..partition.write(object, deleted, self.now_ms, 0) });
        }
        self.commit(log, object, &ranges).await?;
        self.trim(log, ranges.iter().map(|range| (range.stream, range.end)).collect()).await?;

        for _ in 0..=self.passes_per_retention() * (self.args.secs / RETENTION_INTERVAL.as_secs() + 1) {
            self.write_merged(log, self.partitions_per_object(), self.pass_bytes()).await?;
        }
        for partition in &mut self.partitions {
            partition.expiring.clone_from(&partition.merged);
            partition.merged.iter().for_each(|range| *self.expiring.entry(range.object).or_default() += 1);
        }
        self.seal(log).await?;

        let bytes =
            ((self.args.terabytes * TERA) as u64 / self.args.brokers).saturating_sub(self.stored_bytes);
        let rounds = (bytes as f64 / (self.args.partitions * MERGED_OBJECT_BYTES) as f64).round() as u64;
        for remaining in (0..rounds).rev() {
            self.write_merged(log, 1, bytes / rounds).await?;
            // Each manifest is about half as large as the one before it.
            if remaining == 0 || remaining.is_power_of_two() {
                self.seal(log).await?;
            }
        }
        Ok(())
    }

    /// The brokers end at all stages between two seals and between two passes.
    async fn write_listed_history(&mut self, log: &mut Image) -> Result {
        let number = u64::from(self.node.get());
        for _ in 0..(PASSES_PER_SEAL - 1) * number % PASSES_PER_SEAL {
            self.write_merged(log, self.partitions_per_object(), self.pass_bytes()).await?;
        }
        // An object without ranges is unreferenced immediately.
        for _ in 0..self.args.uploads_in(DELETE_DELAY) {
            let object = self.prepare(log).await?;
            self.commit(log, object, &[]).await?;
            self.unreferenced.push_back(object);
        }
        for _ in 0..UPLOADS_PER_PASS / 2 + UPLOADS_PER_PASS * number / self.args.brokers {
            self.upload_and_merge(log).await?;
        }
        Ok(())
    }

    /// Commits `bytes` in all partitions as if they had been merged, in objects of `width` partitions.
    async fn write_merged(&mut self, log: &mut Image, width: usize, bytes: u64) -> Result {
        self.now_ms += (bytes / self.args.rate / 1_000) as i64;
        for first in (0..self.partitions.len()).step_by(width) {
            let (object, mut ranges) = (self.prepare(log).await?, Vec::new());
            for partition in self.partitions[first..].iter_mut().take(width) {
                let noise = self.random.next_u64();
                ranges.push(partition.write(
                    object,
                    bytes / self.args.partitions,
                    self.now_ms - (noise >> 54) as i64,
                    noise,
                ));
                partition.merged.extend(ranges.last());
            }
            self.commit(log, object, &ranges).await?;
        }
        Ok(())
    }

    /// Commits the next upload, and the merges and seals that are due. A pass takes half as long as its uploads.
    pub(super) async fn upload_and_merge(&mut self, log: &mut impl Log) -> Result {
        self.upload(log).await?;
        let (step, steps) = ((self.uploads % UPLOADS_PER_PASS) as usize, UPLOADS_PER_PASS as usize / 2);
        if step == 0 {
            self.partitions.iter_mut().for_each(|partition| partition.merging = partition.uploaded.take());
            self.sources.1 = take(&mut self.sources.0);
        }
        if self.sources.1.is_empty() {
            return Ok(());
        }
        let width = self.partitions_per_object();
        let objects = self.partitions.len().div_ceil(width);
        for number in objects * step.saturating_sub(1) / steps..objects * step / steps {
            let (object, mut runs) = (self.prepare(log).await?, Vec::new());
            for partition in self.partitions[number * width..].iter_mut().take(width) {
                let Some(run) = partition.merging.take() else { continue };
                partition.merged.push(CommittedRange { object, ..run.0 });
                runs.push(run);
            }
            self.merge(log, object, runs).await?;
        }
        if step == steps {
            let object = self.prepare(log).await?;
            let checkpoints =
                self.partitions.iter_mut().filter_map(|partition| partition.checkpoint.as_mut());
            let runs = checkpoints
                .map(|range| (*range, vec![std::mem::replace(&mut range.object, object)]))
                .collect();
            self.merge(log, object, runs).await?;
            self.sources.0.push(object);
            self.unreferenced.extend(take(&mut self.sources.1));
            if self.partitions[0].merged.len() as u64 >= PASSES_PER_SEAL {
                self.seal(log).await?;
            }
        }
        Ok(())
    }

    async fn upload(&mut self, log: &mut impl Log) -> Result {
        let (object, interval_ms) =
            (self.prepare(log).await?, self.args.upload_interval().as_millis() as u64);
        (self.uploads, self.now_ms) = (self.uploads + 1, self.now_ms + interval_ms as i64);
        // A linear congruential generator, because `Random` would take a large part of the benchmark's CPU time.
        let mut state = self.random.next_u64();
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            ((state >> 32) * bound) >> 32
        };
        let mut sizes = vec![0; self.partitions.len()];
        for _ in 0..(self.args.upload_mib << 20) / BATCH_BYTES {
            sizes[below(self.args.partitions) as usize] += BATCH_BYTES;
        }
        let (mut ranges, mut checkpoints) = (Vec::with_capacity(2 * sizes.len()), Vec::new());
        for (partition, bytes) in self.partitions.iter_mut().zip(sizes).filter(|(_, bytes)| *bytes > 0) {
            let range = partition.write(object, bytes, self.now_ms - below(interval_ms) as i64, below(bytes));
            let (sum, objects) = partition
                .uploaded
                .get_or_insert((CommittedRange { records: 0, bytes: 0, ..range }, Vec::new()));
            *sum = CommittedRange {
                first: sum.first,
                records: sum.records + range.records,
                bytes: sum.bytes + range.bytes,
                ..range
            };
            objects.push(object);
            ranges.push(range);
            if partition.checkpoint.is_none() || below(UPLOADS_PER_CHECKPOINT) == 0 {
                let (first, end) =
                    partition.checkpoint.map_or((0, 1 + below(100_000)), |last| (last.end, last.end + 1));
                let (stream, bytes) = (partition.meta, CHECKPOINT_BYTES + below(4_000));
                let checkpoint =
                    CommittedRange { stream, first, end, object, records: 1, bytes, max_timestamp_ms: -1 };
                self.stored_bytes -= partition.checkpoint.replace(checkpoint).map_or(0, |last| last.bytes);
                checkpoints.push(checkpoint);
            }
        }
        ranges.append(&mut checkpoints);
        self.sources.0.push(object);
        self.commit(log, object, &ranges).await
    }

    /// Performs the retention and the deletions that are due after one more upload.
    pub(super) async fn expire_and_delete(&mut self, log: &mut impl Log) -> Result {
        let passes = self.passes_per_retention() as usize;
        let width = RETENTION_PARTITIONS.min(MAX_UNSEALED_RANGES / passes);
        let groups = self.args.partitions.div_ceil(width as u64);
        let phase = self.progress.0 + u64::from(self.node.get() - 1);
        self.progress.0 += 1;
        let uploads_per_group = (self.args.uploads_in(RETENTION_INTERVAL) / groups).max(1);
        if phase.is_multiple_of(uploads_per_group) {
            self.expire(log, (self.progress.1 % groups) as usize * width, width, passes).await?;
            self.progress.1 += 1;
        }
        let due = self.unreferenced.len().saturating_sub(self.args.uploads_in(DELETE_DELAY) as usize);
        if due > 0 && phase.is_multiple_of(self.args.uploads_in(SWEEP_INTERVAL)) {
            log.append(RemoveObjects { objects: self.unreferenced.drain(..due).collect() }.into()).await?;
        }
        Ok(())
    }

    async fn expire(&mut self, log: &mut impl Log, first: usize, width: usize, passes: usize) -> Result {
        let (mut trims, mut splits) = (Vec::new(), Vec::new());
        for partition in
            self.partitions[first..].iter_mut().take(width).filter(|it| it.expiring.len() > passes)
        {
            trims.push((partition.data, partition.expiring[passes].first));
            splits.push(ManifestSplit::new(&partition.expiring, 0..passes));
            for range in partition.expiring.drain(..passes) {
                let live = self.expiring.entry(range.object).or_default();
                (*live, self.stored_bytes) = (*live - 1, self.stored_bytes - range.bytes);
                self.unreferenced.extend((*live == 0).then_some(range.object));
            }
        }
        self.trim(log, trims).await?;
        let Self { node, epoch: broker_epoch, now_ms, .. } = *self;
        log.append(UnsealRanges { node, broker_epoch, now_ms, splits }.into()).await.map(drop)
    }

    async fn prepare(&self, log: &mut impl Log) -> Result<ObjectId> {
        let Self { node, epoch: broker_epoch, now_ms, .. } = *self;
        let prepare =
            PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: PREPARED_LIMIT_MS };
        match log.append(prepare.into()).await? {
            Outcome::ObjectsPrepared { first, .. } => Ok(first),
            other => Err(BenchError::Wrong(format!("PrepareObjects returned {other:?}"))),
        }
    }

    async fn commit(&mut self, log: &mut impl Log, object: ObjectId, ranges: &[CommittedRange]) -> Result {
        let Self { node, epoch: broker_epoch, now_ms, .. } = *self;
        let ranges: Vec<_> = ranges.iter().map(uncommitted).collect();
        let (size_bytes, index_bytes) = sizes(&ranges);
        self.stored_bytes += size_bytes - u64::from(index_bytes);
        let commit = CommitObject {
            node,
            broker_epoch,
            object,
            size_bytes,
            now_ms,
            ranges,
            index_bytes,
            is_final: false,
        };
        log.append(commit.into()).await.map(drop)
    }

    async fn merge(&self, log: &mut impl Log, object: ObjectId, runs: Vec<Run>) -> Result {
        let Self { node, epoch: broker_epoch, now_ms, .. } = *self;
        let (size_bytes, index_bytes) =
            sizes(&runs.iter().map(|(sum, _)| uncommitted(sum)).collect::<Vec<_>>());
        let merged = |(CommittedRange { stream, first, end, .. }, objects): Run| MergedRange {
            stream,
            first,
            end,
            read: objects_read(objects),
            kept: None,
        };
        let ranges = runs.into_iter().map(merged).collect();
        let merge = MergeRanges { node, broker_epoch, object, size_bytes, now_ms, ranges, index_bytes };
        log.append(merge.into()).await.map(drop)
    }

    async fn seal(&mut self, log: &mut impl Log) -> Result {
        let Self { node, epoch: broker_epoch, now_ms, .. } = *self;
        let (object, mut manifests, mut size_bytes) = (self.prepare(log).await?, Vec::new(), 0);
        for partition in &mut self.partitions {
            let Some(summary) = Summary::join(take(&mut partition.merged).iter().map(Summary::of)) else {
                continue;
            };
            let size = summary.ranges * SEALED_RANGE_BYTES;
            manifests.push(NewManifest { stream: partition.data, position: size_bytes, size, summary });
            size_bytes += size;
        }
        log.append(SealRanges { node, broker_epoch, object, size_bytes, now_ms, manifests }.into())
            .await
            .map(drop)
    }

    async fn trim(&self, log: &mut impl Log, trims: Vec<(StreamId, u64)>) -> Result {
        let Self { node, epoch: broker_epoch, now_ms, .. } = *self;
        log.append(TrimStreams { node, broker_epoch, now_ms, trims }.into()).await.map(drop)
    }
}

/// In this model, only checkpoints have no timestamp.
fn uncommitted(range: &CommittedRange) -> StreamRange {
    let CommittedRange { stream, first, end, records, bytes, max_timestamp_ms, .. } = *range;
    StreamRange { stream, first, end, records, bytes, max_timestamp_ms, replaces_older: max_timestamp_ms < 0 }
}
