//! Gives up parked objects whose copies are all lost, as an operator asks.
//!
//! Offsets stay. Batches without records take the place of the lost ones, by the command of a merge, so that consumers read past the gap.
//! State that an excerpt still has is kept. A lost checkpoint becomes an empty one: the partition is replayed from its start.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use aquifer_image::{CommittedRange, Image, KeptRecords, MergeRanges, MergedRange, Parked, objects_read};
use aquifer_types::{NodeId, ObjectId, StreamId};
use bytes::Bytes;
use tracing::warn;

use crate::cold::{Place, read_whole};
use crate::format::{StreamKind, WrittenRange};
use crate::outage::put_or_park;
use crate::shared::Shared;
use crate::upload::{Draft, STREAMS_PER_OBJECT, prepare_object};
use crate::{Batch, Streams};

/// Makes batches without records that cover these offsets. The layer above supplies it, as it knows the format.
pub type Filler = fn(Range<u64>) -> Vec<Batch>;

/// Records of a partition that were given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostRecords {
    /// The topic's name.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Their offsets.
    pub offsets: Range<u64>,
}

/// Whose copies are taken for lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostSpool {
    /// Those that this broker lacks. Objects that others hold are kept, also if these are away.
    Own,
    /// Those of this dead broker, and of the dead brokers that share its objects.
    Of(NodeId),
}

impl Streams {
    /// Number of parked objects that [`give_up`](Self::give_up) would give up now.
    pub fn lost_objects(&self, whose: LostSpool) -> usize {
        lost(&self.0, &self.0.metadata.image(), whose).len()
    }

    /// Gives up the parked objects that nobody holds any more, and those that only lost spools hold.
    ///
    /// # Errors
    /// Neither the store nor the spool takes what replaces them, or the metadata fails. It can be repeated.
    pub async fn give_up(&self, whose: LostSpool, filler: Filler) -> Result<Vec<LostRecords>, String> {
        let Streams(shared) = self;
        let mut given_up = Vec::new();
        loop {
            let image = shared.metadata.image();
            let runs = first_runs(&image, &lost(shared, &image, whose));
            if runs.is_empty() {
                return Ok(given_up);
            }
            for lost in replace(shared, &image, &runs, filler).await? {
                let LostRecords { topic, partition, offsets } = &lost;
                warn!(topic, partition, ?offsets, "gave up records that only a lost spool had");
                given_up.push(lost);
            }
        }
    }
}

fn lost(shared: &Shared, image: &Image, whose: LostSpool) -> BTreeSet<ObjectId> {
    let is_here = |object| shared.spool.as_ref().is_some_and(|spool| spool.held_for(object).is_some());
    let is_lost = |parked: &Parked| match whose {
        _ if parked.holders.is_empty() => true,
        LostSpool::Own => parked.holders == [shared.node],
        LostSpool::Of(node) => {
            parked.holders.contains(&node) && !parked.holders.iter().any(|holder| image.is_live(*holder))
        }
    };
    let lost = image.backlog().filter(|(object, parked)| is_lost(parked) && !is_here(*object));
    lost.map(|(object, _)| object).collect()
}

/// Of each stream the first adjacent ranges in lost objects; of as many streams as an object takes.
fn first_runs(image: &Image, lost: &BTreeSet<ObjectId>) -> Vec<Vec<CommittedRange>> {
    let is_lost = |range: &CommittedRange| lost.contains(&range.object);
    let run =
        |stream| image.ranges(stream, 0).skip_while(|range| !is_lost(range)).take_while(is_lost).collect();
    let streams = image.streams().filter(|_| !lost.is_empty());
    streams
        .map(|stream| run(stream.id))
        .filter(|run: &Vec<_>| !run.is_empty())
        .take(STREAMS_PER_OBJECT)
        .collect()
}

/// Puts one object in the place of the runs.
async fn replace(
    shared: &Arc<Shared>,
    image: &Image,
    runs: &[Vec<CommittedRange>],
    filler: Filler,
) -> Result<Vec<LostRecords>, String> {
    let (mut batches, mut given_up) = (Vec::new(), Vec::new());
    for run in runs {
        batches.extend(substitute(shared, image, run, filler, &mut given_up).await);
    }
    batches.sort_by_key(|(kind, stream, _)| (*kind, *stream));
    let object = prepare_object(shared).await.map_err(|error| error.to_string())?;
    let draft = Draft::new(shared, object, batches);
    let written = match put_or_park(shared, &draft).await {
        Ok(written) => written,
        Err(error) => draft.park().await.map_err(|refusal| format!("{error}; {refusal}"))?,
    };
    let merged = |range: &WrittenRange| {
        let &WrittenRange { stream, first, end, records, bytes, max_timestamp_ms, .. } = range;
        let run = &runs[runs.partition_point(|run| run[0].stream.get() < stream)];
        let read = objects_read(run.iter().map(|range| range.object));
        let kept = Some(KeptRecords { records, bytes, max_timestamp_ms });
        MergedRange { stream: StreamId(stream), first, end, read, kept }
    };
    let merge = MergeRanges {
        node: shared.node,
        broker_epoch: shared.broker_epoch,
        object,
        size_bytes: written.object_bytes,
        now_ms: shared.clock.wall_ms(),
        ranges: written.ranges.iter().map(merged).collect(),
    };
    let what = "the replacement of lost objects";
    shared.metadata.propose_until_known(merge, what).await.map_err(|rejection| rejection.to_string())?;
    Ok(given_up)
}

/// The batches that take the place of a run. Adds the records that they lack to `given_up`.
async fn substitute(
    shared: &Arc<Shared>,
    image: &Image,
    run: &[CommittedRange],
    filler: Filler,
    given_up: &mut Vec<LostRecords>,
) -> Vec<(StreamKind, u64, Batch)> {
    let stream = image.stream(run[0].stream).expect("an image has the streams of its ranges");
    let topic = image.topic(stream.topic).expect("an image has the topics of its streams").name.to_string();
    let is_meta = stream.kind == aquifer_image::StreamKind::Meta;
    let (mut batches, earlier) = (Vec::new(), given_up.len());
    for range in run {
        let place = Place::of(image, *range).expect("an image has the objects of its ranges");
        if place.is_state
            && let Ok(kept) = read_whole(shared, &[place]).await
        {
            batches.extend(kept.into_iter().map(|(_, batch)| batch));
            continue;
        }
        let CommittedRange { first, end, .. } = *range;
        if is_meta {
            batches.push(Batch {
                first,
                end,
                records: 1,
                max_timestamp_ms: -1,
                payload: Bytes::new().into(),
            });
            continue;
        }
        batches.extend(filler(first..end));
        match given_up[earlier..].last_mut().filter(|last| last.offsets.end == first) {
            Some(last) => last.offsets.end = end,
            None => {
                let offsets = first.max(stream.start)..end;
                given_up.push(LostRecords { topic: topic.clone(), partition: stream.partition, offsets });
            }
        }
    }
    let kind = if is_meta { StreamKind::Meta } else { StreamKind::Data };
    batches.into_iter().map(|batch| (kind, stream.id.get(), batch)).collect()
}
