//! Copies the records of a topic. An object gets one *run* of adjacent ranges from each of several partitions.
//!
//! A run becomes one range, so it ends where a merged range would end. Retention and compaction then treat the copy like the original.

use std::collections::BTreeMap;

use aquifer_format::StreamKind;
use aquifer_image::Image;
use aquifer_tier::MergePolicy;
use aquifer_tier::put::STREAMS_PER_OBJECT;
use aquifer_types::{LeaderEpoch, StreamId};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::mpsc;

use super::object::CopyObject;
use super::{CopiedTopic, Copier, Pair};
use crate::error::{RestoreError, Result};
use crate::original::Part;

/// An object ends at this size, because a kill repeats the object and progress is reported between objects.
const LARGEST_OBJECT_BYTES: u64 = 256 << 20;
/// Limits the memory for the plan of one object.
const MAX_PARTS_PER_OBJECT: usize = 50_000;
const RUNS_PLANNED_IN_FLIGHT: usize = 8;

/// The next ranges of one partition.
pub(super) struct Run {
    /// The new stream.
    stream: StreamId,
    /// Its end so far.
    from: u64,
    /// Never empty.
    parts: Vec<Part>,
}

impl Run {
    fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.range.bytes).sum()
    }

    fn time_ms(&self) -> i64 {
        self.parts.iter().map(|part| part.range.max_timestamp_ms).max().unwrap_or(-1)
    }
}

impl Copier {
    /// The runs of the next object. Empty if all records of the topic have been copied.
    pub(super) async fn next_runs(&self, image: &Image, topic: &CopiedTopic) -> Result<Vec<Run>> {
        let config = &self.restorer.context().config;
        let object_bytes = config.merged_object_bytes.min(LARGEST_OBJECT_BYTES);
        // The original's retention is the likely one, even if the copy begins without a limit.
        let policy = self
            .restorer
            .topic_config(image, Some(&topic.source.configs))
            .merge_policy(config.removal_delay_ms);
        let range_bytes = policy.range_bytes(object_bytes, config.upload_bytes);
        let unfinished = |pair: &Pair| {
            let copied = image.stream(pair.new.data)?.end;
            (copied < self.original.stream(pair.source.data).end).then_some((*pair, copied))
        };
        let unfinished: Vec<_> =
            topic.partitions.iter().filter_map(unfinished).take(STREAMS_PER_OBJECT).collect();
        let planned =
            stream::iter(unfinished).map(|(pair, from)| self.next_run(pair, from, policy, range_bytes));
        let mut planned = planned.buffered(RUNS_PLANNED_IN_FLIGHT);
        let (mut runs, mut bytes, mut parts) = (Vec::new(), 0, 0);
        while bytes < object_bytes
            && parts < MAX_PARTS_PER_OBJECT
            && let Some(run) = planned.try_next().await?
        {
            bytes += run.bytes();
            parts += run.parts.len();
            runs.push(run);
        }
        Ok(runs)
    }

    async fn next_run(&self, pair: Pair, from: u64, policy: MergePolicy, range_bytes: u64) -> Result<Run> {
        let (source, now_ms) =
            (self.original.stream(pair.source.data), self.restorer.context().clock.wall_ms());
        let period = |part: &Part| {
            policy.period(part.range.max_timestamp_ms, part.range.end <= source.compacted, now_ms)
        };
        let mut run = Run { stream: pair.new.data, from, parts: Vec::new() };
        let (mut next, mut bytes) = (from, 0);
        while let Some(extent) = { self.original.image.extents(source.id, next).next() } {
            for part in self.original.parts(extent, from).await? {
                let is_same_period = run.parts.first().is_none_or(|first| period(first) == period(&part));
                if !is_same_period || bytes >= range_bytes || run.parts.len() >= MAX_PARTS_PER_OBJECT {
                    return Ok(run);
                }
                bytes += part.range.bytes;
                run.parts.push(part);
            }
            next = extent.end();
        }
        debug_assert!(!run.parts.is_empty(), "the ranges of a stream reach from its start to its end");
        Ok(run)
    }

    pub(super) async fn copy_runs(&self, runs: Vec<Run>) -> Result<()> {
        let mut object = CopyObject::begin(&self.restorer, runs.iter().map(Run::bytes).sum()).await?;
        let times: BTreeMap<_, _> = runs.iter().map(|run| (run.stream, run.time_ms())).collect();
        let parts = runs
            .into_iter()
            .flat_map(|Run { stream, from, parts }| parts.into_iter().map(move |part| (stream, from, part)));
        // The channel keeps the reads going while the writer waits for the store.
        let (sender, mut receiver) = mpsc::channel(1);
        let reading = async {
            let (sender, mut reads) = (sender, self.original.read(parts.collect::<Vec<_>>().into_iter()));
            while let Some(read) = reads.try_next().await? {
                // If the writer has failed, its error ends the copy.
                let _ = sender.send(read).await;
            }
            Ok::<_, RestoreError>(())
        };
        let writing = async {
            while let Some((stream, batches)) = object.while_sending(receiver.recv()).await? {
                object.add(StreamKind::Data, stream, batches).await?;
            }
            Ok(())
        };
        futures::future::try_join(reading, writing).await?;
        object.commit(self.id, &times, LeaderEpoch(0)).await
    }
}
