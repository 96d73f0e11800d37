//! Abandons objects that the store or all their spools have lost, at an operator's request.
//!
//! Offsets do not change. Batches without records replace the lost batches, so that consumers read past the
//! gap. State that survives in an excerpt is kept. A lost checkpoint becomes an empty one, and its partition
//! is replayed from the start.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use aquifer_image::{CommittedRange, Image, Parked, StreamKind};
use aquifer_objects::ErrorKind;
use aquifer_tier::cold::read_whole;
use aquifer_tier::replace::{first_runs, replace};
use aquifer_tier::{RangeLocation, Tier, fence, object_key, state};
use aquifer_types::{NodeId, ObjectId, StreamId};
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::{Batch, Streams};

/// The timeout for checking whether the store has an object.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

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

/// Selects the copies that are treated as lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostSpool {
    /// The copies that this broker is missing. Objects that other brokers hold are kept, even if those
    /// brokers are unavailable.
    Own,
    /// The copies on this dead broker, and on the dead brokers that share its objects.
    Of(NodeId),
}

impl Streams {
    /// The number of spooled objects that [`give_up`](Self::give_up) would abandon now.
    pub fn lost_objects(&self, whose: LostSpool) -> usize {
        lost(self.tier(), &self.0.context.metadata.image(), whose).len()
    }

    /// Abandons the spooled objects that have no holder, or that only lost spools hold.
    ///
    /// # Errors
    /// Neither the store nor the spool accepted the replacement objects, or the quorum failed. The call can
    /// be repeated.
    pub fn give_up(
        &self,
        whose: LostSpool,
        filler: Filler,
    ) -> BoxFuture<'_, Result<Vec<LostRecords>, String>> {
        Box::pin(async move {
            let tier = self.tier();
            check_unlisted(tier).await;
            find_stored(tier, whose).await?;
            let select = |image: &Image| lost(tier, image, whose);
            replace_with_gaps(tier, &select, filler, "whose only replicas were in a lost spool").await
        })
    }

    /// Abandons the unsealed ranges of objects that the store has lost.
    ///
    /// # Errors
    /// As for [`give_up`](Self::give_up).
    pub fn give_up_missing(
        &self,
        objects: BTreeSet<ObjectId>,
        filler: Filler,
    ) -> BoxFuture<'_, Result<Vec<LostRecords>, String>> {
        Box::pin(async move {
            replace_with_gaps(self.tier(), &|_| objects.clone(), filler, "that the object store has lost")
                .await
        })
    }
}

/// Replaces the listed ranges of the selected objects, and returns their records.
async fn replace_with_gaps(
    tier: &Tier,
    select: &(dyn Fn(&Image) -> BTreeSet<ObjectId> + Sync),
    filler: Filler,
    cause: &str,
) -> Result<Vec<LostRecords>, String> {
    let mut given_up = Vec::new();
    loop {
        let image = tier.context.metadata.image();
        let runs = first_runs(&image, &select(&image));
        if runs.is_empty() {
            return Ok(given_up);
        }
        let (mut batches, mut gaps) = (Vec::new(), Vec::new());
        for run in &runs {
            batches.extend(substitute(tier, &image, run, filler, &mut gaps).await);
        }
        replace(&tier.access, &image, &runs, batches).await?;
        for lost in gaps {
            let LostRecords { topic, partition, offsets } = &lost;
            warn!(topic, partition, ?offsets, "accepted data loss: discarded records {cause}");
            given_up.push(lost);
        }
    }
}

/// Reads this broker's copies of objects that have no holder. Damage that an earlier process found in them is not known here yet.
async fn check_unlisted(tier: &Tier) {
    let (Some(spool), image) = (&tier.access.spool, tier.context.metadata.image()) else { return };
    for (object, parked) in image.backlog().filter(|(_, parked)| parked.holders.is_empty()) {
        // The spool remembers the result.
        let _ = spool.verify(object, parked.size_bytes).await;
    }
}

fn lost(tier: &Tier, image: &Image, whose: LostSpool) -> BTreeSet<ObjectId> {
    let is_here = |object| tier.access.spool.as_ref().is_some_and(|spool| spool.holds(object));
    let is_lost = |parked: &Parked| match whose {
        _ if parked.holders.is_empty() => true,
        LostSpool::Own => parked.holders == [tier.context.node],
        LostSpool::Of(node) => {
            parked.holders.contains(&node) && !parked.holders.iter().any(|holder| image.is_live(*holder))
        }
    };
    let lost = image.backlog().filter(|(object, parked)| is_lost(parked) && !is_here(*object));
    lost.map(|(object, _)| object).collect()
}

/// Marks lost objects as uploaded if the store responds and has them. That happens if a holder died after its
/// PUT, or if the metadata comes from a backup.
async fn find_stored(tier: &Tier, whose: LostSpool) -> Result<(), String> {
    let (Some(spool), image) = (&tier.access.spool, tier.context.metadata.image()) else { return Ok(()) };
    for object in lost(tier, &image, whose) {
        let size = async {
            fence::ensure_ours(&tier.access).await.ok()?;
            match tier.access.store().head(&object_key(object)).await {
                Ok(found) => Some(Some(found.size)),
                Err(error) => (error.kind == ErrorKind::NotFound).then_some(None),
            }
        };
        let Ok(Some(size)) = timeout(ANSWER_LIMIT, size).await else {
            warn!(
                "could not check whether the object store has the objects of a lost spool; treating them as lost"
            );
            break;
        };
        if size == image.parked(object).map(|parked| parked.size_bytes) {
            info!(%object, "found an object of a lost spool in the object store; its records are not lost");
            spool.mark_stored(object).await.map_err(|rejection| rejection.to_string())?;
        }
    }
    Ok(())
}

/// Builds the batches that replace a run, and adds the lost records to `given_up`.
async fn substitute(
    tier: &Tier,
    image: &Image,
    run: &[CommittedRange],
    filler: Filler,
    given_up: &mut Vec<LostRecords>,
) -> Vec<(StreamId, Batch)> {
    let stream = image.stream(run[0].stream).expect("an image has the streams of its ranges");
    let topic = image.topic_of(stream).name.to_string();
    let is_meta = stream.kind == StreamKind::Meta;
    let (mut batches, earlier) = (Vec::new(), given_up.len());
    for range in run {
        let place = RangeLocation::of(image, *range).expect("an image has the objects of its ranges");
        // The excerpt of an object without header blocks has the replayed records.
        if (place.is_state || state::is_replayed(image, range))
            && let Ok(kept) = read_whole(&tier.cold, &[RangeLocation { is_state: true, ..place }]).await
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
    batches.into_iter().map(|batch| (stream.id, batch)).collect()
}
