//! Builds the image of a history by applying commands.

use std::ops::Range;

use aquifer_image::{
    Bootstrap, Command, CommitObject, CreateTopic, Endpoint, Image, MergeRanges, MergedRange, NewManifest,
    Outcome, PrepareObjects, RegisterBroker, RemoveObjects, SealRanges, SecurityProtocol, StreamRange,
    Summary, objects_read,
};
use aquifer_runtime::Random;
use aquifer_types::{BrokerEpoch, ClusterId, LogIndex, NodeId, ObjectId, StreamId, TopicId};

use super::shape::Shape;
use crate::BenchError;
use crate::scale::{CHECKPOINT_BYTES, RECORD_BYTES, failed};

/// The approximate sizes in an object: of an entry of its index, and of a range in a manifest.
const INDEX_ENTRY_BYTES: u64 = 64;
pub(in crate::scale) const SEALED_RANGE_BYTES: u64 = 60;
pub(in crate::scale) const PREPARED_LIMIT_MS: i64 = 3_600_000;

/// How a history is built. Both methods end with the same uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Every upload, merge and seal. This takes thousands of times longer than the shortcut.
    #[cfg_attr(
        not(test),
        expect(dead_code, reason = "it is the reference that a test compares the shortcut with")
    )]
    FullSequence,
    /// Only the objects and manifests that remain at the end. A sealed object has a few long ranges instead of one for each partition.
    Shortcut,
}

struct Broker {
    number: u64,
    node: NodeId,
    epoch: BrokerEpoch,
    /// The data stream and the meta stream of each partition.
    streams: Vec<(StreamId, StreamId)>,
    /// The number of uploads that have been committed or skipped.
    uploads: u64,
    /// The passes that each manifest of a partition covers. With the shortcut, these are the final manifests from the beginning.
    manifests: Vec<Range<u64>>,
}

struct History<'a> {
    shape: &'a Shape,
    image: Image,
}

pub(super) fn build(shape: &Shape, method: Method) -> Result<Image, BenchError> {
    let (mut history, random) = (History { shape, image: Image::new() }, Random::seeded(1));
    history.apply(Bootstrap::new(ClusterId(random.uuid())))?;
    let mut brokers = Vec::new();
    for number in 0..shape.brokers {
        let mut broker = history.add_broker(number, &random)?;
        if method == Method::Shortcut {
            broker.manifests = shape.final_manifests(number);
        }
        brokers.push(broker);
    }
    for remaining in (1..=shape.passes_of(shape.brokers - 1)).rev() {
        for broker in &mut brokers {
            let Some(pass) = shape.passes_of(broker.number).checked_sub(remaining) else { continue };
            match method {
                Method::FullSequence => history.full_pass(broker, pass)?,
                Method::Shortcut => history.short_pass(broker, pass)?,
            }
        }
    }
    for broker in &mut brokers {
        history.upload_until(broker, shape.uploads_after(shape.passes_of(broker.number)))?;
    }
    Ok(history.image)
}

impl History<'_> {
    fn apply(&mut self, command: impl Into<Command>) -> Result<Outcome, BenchError> {
        let index = LogIndex(self.image.applied().get() + 1);
        self.image.apply(index, &command.into()).map_err(failed("apply a command"))
    }

    /// Registers a broker, and creates a topic that it leads.
    fn add_broker(&mut self, number: u64, random: &Random) -> Result<Broker, BenchError> {
        let (node, id) = (NodeId(number as u32 + 1), TopicId(random.uuid()));
        self.apply(registration(node, random))?;
        let (name, leaders) = (format!("topic-{number}"), vec![node; self.shape.partitions as usize]);
        self.apply(CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders })?;
        let streams = self.image.partitions_of(id).map(|(_, partition)| (partition.data, partition.meta));
        let epoch = self.image.broker_epoch(node).expect("the broker has registered");
        Ok(Broker { number, node, epoch, streams: streams.collect(), uploads: 0, manifests: Vec::new() })
    }

    fn full_pass(&mut self, broker: &mut Broker, pass: u64) -> Result<(), BenchError> {
        let shape = self.shape;
        self.upload_until(broker, shape.uploads_after(pass + 1))?;
        let now_ms = shape.time_ms(broker.number, broker.uploads);
        let ranges = self.ranges(broker, shape.uploads_of(pass..pass + 1));
        let (size_bytes, index_bytes) = sizes(&ranges);
        let merged = |&StreamRange { stream, first, end, .. }: &StreamRange| {
            let sources = self.image.ranges(stream, first).take_while(|range| range.first < end);
            MergedRange {
                stream,
                first,
                end,
                read: objects_read(sources.map(|range| range.object)),
                kept: None,
            }
        };
        let ranges = ranges.iter().map(merged).collect();
        let (node, broker_epoch, object) = (broker.node, broker.epoch, self.prepare(broker, now_ms)?);
        self.apply(MergeRanges { node, broker_epoch, object, size_bytes, now_ms, ranges, index_bytes })?;
        if let Some(passes) = shape.seal(&mut broker.manifests, pass + 1) {
            self.seal(broker, passes, now_ms)?;
        }
        let objects = self.image.marked_until(now_ms - shape.removal_delay_ms).collect();
        self.apply(RemoveObjects { objects }).map(drop)
    }

    /// Commits the object of a pass directly.
    fn short_pass(&mut self, broker: &mut Broker, pass: u64) -> Result<(), BenchError> {
        let shape = self.shape;
        let [now_ms, end_ms] = [pass + 1, shape.passes_of(broker.number)]
            .map(|passes| shape.time_ms(broker.number, shape.uploads_after(passes)));
        // Merged uploads remain in the image until they are deleted. An object without ranges reaches that state immediately.
        if now_ms > end_ms - shape.removal_delay_ms {
            let upload_bytes = shape.partitions * shape.upload_records * RECORD_BYTES;
            for _ in 0..shape.uploads_per_pass {
                self.commit(broker, Vec::new(), upload_bytes, now_ms)?;
            }
        }
        let manifest = broker.manifests.iter().find(|passes| passes.contains(&pass)).cloned();
        let ranges = match &manifest {
            Some(passes) => self.long_ranges(broker, passes, pass),
            None => self.ranges(broker, shape.uploads_of(pass..pass + 1)),
        };
        self.commit(broker, ranges, 0, now_ms)?;
        broker.uploads = shape.uploads_of(0..pass + 1).end;
        manifest
            .filter(|passes| passes.end == pass + 1)
            .map_or(Ok(()), |passes| self.seal(broker, passes, now_ms))
    }

    /// The ranges of one pass's object, if the objects of a manifest's `passes` are filled with one partition after the other.
    fn long_ranges(&self, broker: &Broker, passes: &Range<u64>, pass: u64) -> Vec<StreamRange> {
        let (shape, length) = (self.shape, passes.end - passes.start);
        // A cell is the range of one partition in one pass. Each partition has `length` cells, and an object has `partitions` cells.
        let first_cell = (pass - passes.start) * shape.partitions;
        let end_cell = first_cell + shape.partitions;
        let range = |partition: u64| {
            let own = partition * length;
            let [first, end] =
                [first_cell.max(own), end_cell.min(own + length)].map(|cell| passes.start + cell - own);
            shape.range(broker.number, broker.streams[partition as usize].0, shape.uploads_of(first..end))
        };
        (first_cell / length..end_cell.div_ceil(length)).map(range).collect()
    }

    /// One range of each partition.
    fn ranges(&self, broker: &Broker, uploads: Range<u64>) -> Vec<StreamRange> {
        broker
            .streams
            .iter()
            .map(|(data, _)| self.shape.range(broker.number, *data, uploads.clone()))
            .collect()
    }

    /// Commits uploads that contain records and a checkpoint of each partition.
    fn upload_until(&mut self, broker: &mut Broker, uploads: u64) -> Result<(), BenchError> {
        for upload in broker.uploads..uploads {
            let mut ranges = self.ranges(broker, upload..upload + 1);
            ranges.extend(broker.streams.iter().map(|&(_, stream)| {
                let first = self.image.stream(stream).expect("the topic was created").end;
                StreamRange {
                    stream,
                    first,
                    end: upload + 1,
                    records: 1,
                    bytes: CHECKPOINT_BYTES,
                    max_timestamp_ms: -1,
                    replaces_older: true,
                }
            }));
            self.commit(broker, ranges, 0, self.shape.time_ms(broker.number, upload + 1))?;
        }
        broker.uploads = uploads;
        Ok(())
    }

    /// Replaces the extents of `passes` with one manifest for each partition.
    fn seal(&mut self, broker: &Broker, passes: Range<u64>, now_ms: i64) -> Result<(), BenchError> {
        let length = passes.end - passes.start;
        let (uploads, size) = (self.shape.uploads_of(passes), length * SEALED_RANGE_BYTES);
        for batch in self.ranges(broker, uploads).chunks(self.shape.batch_ranges.div_ceil(length) as usize) {
            let manifest = |(range, at): (&StreamRange, u64)| {
                let extents = self.image.extents(range.stream, range.first);
                let extents = extents.take_while(|extent| extent.first() < range.end);
                let summary = Summary::join(extents.map(|extent| extent.summary(&self.image)));
                let summary = summary.expect("the extents of a stream are adjacent");
                NewManifest { stream: range.stream, position: at * size, size, summary }
            };
            let manifests = batch.iter().zip(0..).map(manifest).collect();
            let size_bytes = batch.len() as u64 * (size + INDEX_ENTRY_BYTES);
            let (node, broker_epoch, object) = (broker.node, broker.epoch, self.prepare(broker, now_ms)?);
            self.apply(SealRanges { node, broker_epoch, object, size_bytes, now_ms, manifests })?;
        }
        Ok(())
    }

    /// Commits an object of at least `min_bytes` bytes.
    fn commit(
        &mut self,
        broker: &Broker,
        ranges: Vec<StreamRange>,
        min_bytes: u64,
        now_ms: i64,
    ) -> Result<(), BenchError> {
        let (size_bytes, index_bytes) = sizes(&ranges);
        let size_bytes = size_bytes.max(min_bytes);
        let (node, broker_epoch, object) = (broker.node, broker.epoch, self.prepare(broker, now_ms)?);
        self.apply(CommitObject {
            node,
            broker_epoch,
            object,
            size_bytes,
            now_ms,
            ranges,
            index_bytes,
            is_final: false,
        })
        .map(drop)
    }

    fn prepare(&mut self, broker: &Broker, now_ms: i64) -> Result<ObjectId, BenchError> {
        let (node, broker_epoch, object) = (broker.node, broker.epoch, self.image.next_object());
        self.apply(PrepareObjects {
            node,
            broker_epoch,
            count: 1,
            now_ms,
            time_limit_ms: PREPARED_LIMIT_MS,
        })?;
        Ok(object)
    }
}

pub(in crate::scale) fn registration(node: NodeId, random: &Random) -> RegisterBroker {
    let (listener, host) = ("PLAINTEXT".to_owned(), "localhost".to_owned());
    let endpoint = Endpoint { listener, host, port: 9092, security: SecurityProtocol::Plaintext };
    RegisterBroker::new(node, random.uuid(), vec![endpoint], None)
}

/// The size of an object with these ranges, and of its index. Each block has an entry in the index.
pub(in crate::scale) fn sizes(ranges: &[StreamRange]) -> (u64, u32) {
    let block_bytes = aquifer_format::BLOCK_TARGET_BYTES as u64;
    let index_bytes =
        INDEX_ENTRY_BYTES * ranges.iter().map(|range| range.bytes.div_ceil(block_bytes)).sum::<u64>();
    (ranges.iter().map(|range| range.bytes).sum::<u64>() + index_bytes, index_bytes as u32)
}
