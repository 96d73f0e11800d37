//! Reads the streams of a restore point.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use aquifer_format::{Batch, ObjectIndex};
use aquifer_image::{CommittedRange, Extent, Image, Partition, Point, Stream, StreamKind};
use aquifer_partition::{RestoredLog, lost_filler};
use aquifer_runtime::Pool;
use aquifer_tier::cold::{ColdReader, index, read_run, reads};
use aquifer_tier::{RangeLocation, manifest};
use aquifer_transactions::{DecidedCommits, TRANSACTIONS_TOPIC};
use aquifer_types::{LogIndex, ObjectId, StreamId};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use crate::Restorer;
use crate::error::{RestoreError, Result};

/// The number of concurrent requests of one reader. Each has at most [`WIDEST_WINDOW`](aquifer_tier::cold::WIDEST_WINDOW) bytes.
const READS_IN_FLIGHT: usize = 8;

/// A restore point, and access to its objects.
pub(crate) struct Original {
    pub(crate) point: Point,
    pub(crate) image: Image,
    /// The objects that are read as gaps.
    pub(crate) lost: BTreeSet<ObjectId>,
    /// The threads that verify the checksums.
    pub(crate) threads: Pool,
    cold: Arc<ColdReader>,
    aborted_per_chunk: usize,
}

/// A range of a stream in the point.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    /// The range with its [time](Image::timed). All ranges of a lost manifest form one part, which names the manifest's object.
    pub(crate) range: CommittedRange,
    /// `None` if the object is lost.
    place: Option<RangeLocation>,
}

/// The source of consecutive batches.
enum Read {
    Blocks(RangeLocation, Arc<ObjectIndex>, Range<usize>),
    Gap(Vec<Batch>),
}

impl Original {
    /// Reads a point from the journal.
    pub(crate) async fn load(restorer: &Restorer, point: Point) -> Result<Self> {
        let parts = &restorer.0;
        let image = match parts.recovery.load_kept_point(point.id).await.map_err(RestoreError::from) {
            Err(RestoreError::Refused(reason)) => return Err(unreadable(restorer, point.id, &reason).await),
            loaded => loaded?,
        };
        let (cold, aborted_per_chunk) = (Arc::clone(&parts.tier.cold), parts.partitions.aborted_per_chunk);
        Ok(Self { point, image, lost: BTreeSet::new(), threads: Pool::none(), cold, aborted_per_chunk })
    }

    pub(crate) fn stream(&self, id: StreamId) -> &Stream {
        self.image.stream(id).expect("a partition has its streams")
    }

    /// The data streams of the transaction log.
    pub(crate) fn transaction_log(&self) -> impl Iterator<Item = StreamId> {
        let topic = self.image.topic_by_name(TRANSACTIONS_TOPIC);
        topic
            .into_iter()
            .flat_map(|topic| self.image.partitions_of(topic.id))
            .map(|(_, partition)| partition.data)
    }

    /// The parts of an extent that end after `from`.
    pub(crate) async fn parts(&self, extent: Extent, from: u64) -> Result<Vec<Part>> {
        if let Extent::Sealed(manifest) = extent
            && self.lost.contains(&manifest.block.object)
        {
            let summary = manifest.summary;
            let range = CommittedRange {
                stream: manifest.stream,
                first: summary.first,
                end: summary.end,
                object: manifest.block.object,
                records: 0,
                bytes: 0,
                max_timestamp_ms: summary.max_timestamp_ms,
            };
            return Ok(vec![Part { range, place: None }]);
        }
        let ranges = manifest::expand(&self.cold, &self.image, extent, |range| range.end > from).await?;
        let part = |(range, place): (CommittedRange, RangeLocation)| {
            // The brokers keep no excerpts of released objects.
            let place = RangeLocation { is_state: false, ..place };
            let is_lost = self.lost.contains(&range.object);
            Part { range: self.image.timed(range), place: (!is_lost).then_some(place) }
        };
        Ok(ranges.into_iter().map(part).collect())
    }

    /// The batches of some parts in order, several at a time. Each part comes with the offset after which its batches are wanted, and
    /// with a label for them.
    pub(crate) fn read<'a>(
        &'a self,
        parts: impl Iterator<Item = (StreamId, u64, Part)> + Send + 'a,
    ) -> BoxStream<'a, Result<(StreamId, Vec<Batch>)>> {
        let plan = move |(label, from, part): (StreamId, u64, Part)| async move {
            let reads = self.plan_reads(part, from).await?;
            Ok::<_, RestoreError>(stream::iter(reads.into_iter().map(move |read| Ok((label, from, read)))))
        };
        let execute = move |(label, from, read): (StreamId, u64, Read)| async move {
            let mut batches = self.threads.run(execute(Arc::clone(&self.cold), read), || true).await?;
            batches.retain(|batch| batch.end > from);
            Ok((label, batches))
        };
        let reads = stream::iter(parts).map(plan).buffered(READS_IN_FLIGHT).try_flatten().boxed();
        reads.map_ok(execute).try_buffered(READS_IN_FLIGHT).boxed()
    }

    async fn plan_reads(&self, Part { range, place }: Part, from: u64) -> Result<Vec<Read>> {
        let Some(place) = place else {
            let (first, end) = (range.first.max(from), range.end);
            let gap = match self.stream(range.stream).kind {
                StreamKind::Data => lost_filler(first..end),
                // A partition rebuilds an empty checkpoint or attachment from its records.
                StreamKind::Meta => {
                    vec![Batch { first, end, records: 1, max_timestamp_ms: -1, payload: Bytes::new().into() }]
                }
            };
            return Ok(vec![Read::Gap(gap)]);
        };
        let index = index(&self.cold, &place).await?;
        let blocks = index.blocks_of(range.stream.get()).filter(|block| index.entries[*block].end > from);
        let requests = reads(&index, &blocks.collect::<Vec<_>>()).into_iter();
        Ok(requests.map(|blocks| Read::Blocks(place.clone(), Arc::clone(&index), blocks)).collect())
    }

    /// Passes the batches of a stream that end after `from` to `visit`.
    async fn visit(
        &self,
        stream: StreamId,
        from: u64,
        mut visit: impl FnMut(Batch) -> Result<()> + Send,
    ) -> Result<()> {
        let mut parts = Vec::new();
        for extent in self.image.extents(stream, from).collect::<Vec<_>>() {
            parts.extend(self.parts(extent, from).await?.into_iter().map(|part| (stream, from, part)));
        }
        let mut reads = self.read(parts.into_iter());
        while let Some((_, batches)) = reads.try_next().await? {
            batches.into_iter().try_for_each(&mut visit)?;
        }
        Ok(())
    }

    /// The state of a partition at the point, and the entries of its meta stream.
    pub(crate) async fn open_log(&self, partition: Partition) -> Result<(RestoredLog, Vec<Batch>)> {
        let (data, meta) = (self.stream(partition.data), self.stream(partition.meta));
        let mut entries = Vec::new();
        let keep = |entry: Batch| {
            // A slice would keep the whole response in memory.
            entries.push(Batch { payload: entry.payload.copied(), ..entry });
            Ok(())
        };
        self.visit(meta.id, meta.start, keep).await?;
        let checkpoint = entries.last().map(|entry| &entry.payload[..]).filter(|bytes| !bytes.is_empty());
        let mut log = RestoredLog::new(checkpoint, data.start, self.point.at_ms, self.aborted_per_chunk)?;
        self.visit(data.id, log.replay_from(), |batch| Ok(log.replay(&batch)?)).await?;
        log.reach(data.end);
        Ok((log, entries))
    }

    /// The transactions whose commit was decided at the point, and whose markers may be missing in it.
    pub(crate) async fn decided_commits(&self) -> Result<DecidedCommits> {
        let mut decided = DecidedCommits::default();
        for stream in self.transaction_log().collect::<Vec<_>>() {
            let replay = |batch: Batch| {
                let replayed = decided.replay(&batch.payload.into());
                Ok(replayed
                    .map_err(|reason| format!("the point's transaction log cannot be decoded: {reason}"))?)
            };
            self.visit(stream, self.stream(stream).start, replay).await?;
        }
        Ok(decided)
    }
}

async fn execute(cold: Arc<ColdReader>, read: Read) -> Result<Vec<Batch>> {
    let (place, index, blocks) = match read {
        Read::Gap(batches) => return Ok(batches),
        Read::Blocks(place, index, blocks) => (place, index, blocks),
    };
    let run = read_run(&cold, &place, &index, blocks.clone()).await?;
    let mut batches = Vec::new();
    for number in blocks {
        batches.extend_from_slice(&run.block(number)?.batches);
    }
    Ok(batches)
}

/// The error for a point that the store lacks, or that cannot be decoded. A store that is not mounted lacks all points.
async fn unreadable(restorer: &Restorer, point: LogIndex, reason: &str) -> RestoreError {
    match aquifer_tier::fence::check(&restorer.0.tier.access).await {
        Ok(()) => format!("restore point {point} cannot be used: {reason}").into(),
        Err(error) => RestoreError::Transient(error.to_string()),
    }
}
