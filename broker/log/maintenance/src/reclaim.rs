//! Frees the spool space of deleted records while the store is unavailable.
//!
//! An object has records of many partitions, and a single live range keeps all of it in the spool: a committed offset, or a checkpoint.
//! The first spool replica of a mostly deleted object therefore copies the live ranges into a new spooled object, as a merge does.
//! The old object is then unreferenced, and its spool replicas delete their copies.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;

use aquifer_image::{CommittedRange, Image, ObjectState};
use aquifer_spool::{Quota, Spool};
use aquifer_tier::cold::{ColdReader, read_whole};
use aquifer_tier::put::{Draft, STREAMS_PER_OBJECT};
use aquifer_tier::replace::{self, Run};
use aquifer_tier::{Context, RangeLocation, StoreAccess};
use aquifer_types::{ObjectId, StreamId};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::contents::ranges_in;
use crate::run::next_run;

/// Smaller objects are not worth an entry of the metadata log.
const SMALLEST_OBJECT_BYTES: u64 = 64 << 10;
/// An upper bound of what the object format adds to a range. Without it an object of many tiny ranges would look mostly deleted, and
/// would be rewritten again and again.
const RANGE_OVERHEAD_BYTES: u64 = 256;
/// The most objects that are replaced in one round.
const OBJECTS_PER_ROUND: usize = 1_000;

/// The handles of the task that frees spool space.
pub(crate) struct Reclaimer {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Arc<StoreAccess>,
    pub(crate) cold: Arc<ColdReader>,
}

/// Reclaims space until the streams stop.
pub(crate) async fn run(reclaimer: Reclaimer, spool: Spool) -> Result<(), Infallible> {
    let reclaiming = async {
        loop {
            sleep(reclaimer.context.config.sweep_interval).await;
            let mut tried = BTreeSet::new();
            // With a working store the spool empties by uploads.
            while reclaimer.access.outage.is_on() && spool.is_on() {
                let (image, began) = (reclaimer.context.metadata.image(), Instant::now());
                let objects = choose(&reclaimer, &spool, &image, &tried);
                if objects.is_empty() {
                    break;
                }
                if let Err(reason) = round(&reclaimer, &image, &objects).await {
                    warn!(reason, "could not free the spool space of deleted records; retrying later");
                    break;
                }
                info!(objects = objects.len(), "rewrote spooled objects without their deleted records");
                tried.extend(objects);
                // Like merges, this uses at most half of the time.
                sleep(began.elapsed()).await;
            }
        }
    };
    reclaimer.context.stop.run_until_cancelled(reclaiming).await;
    Ok(())
}

/// The size that a copy of the object's live ranges would have, if that is less than half of the object.
fn reclaimable(state: &ObjectState) -> Option<u64> {
    let ObjectState::Committed { commit, live_ranges, live_bytes, .. } = *state else { return None };
    let needed = live_bytes + live_ranges * RANGE_OVERHEAD_BYTES;
    (commit.size_bytes >= SMALLEST_OBJECT_BYTES && needed < commit.size_bytes / 2).then_some(needed)
}

/// The objects of the next round, oldest first. Their live ranges are in the spool twice until it ends, so it is limited to about the
/// size of one upload.
fn choose(
    reclaimer: &Reclaimer,
    spool: &Spool,
    image: &Image,
    tried: &BTreeSet<ObjectId>,
) -> BTreeSet<ObjectId> {
    let own = spool
        .held(image)
        .filter(|(object, _, first)| *first == reclaimer.context.node && !tried.contains(object));
    let sparse = own.filter_map(|(object, ..)| Some((object, reclaimable(image.object(object)?)?)));
    let (mut objects, mut bytes) = (BTreeSet::new(), 0);
    for (object, needed) in sparse.filter(|(object, _)| spool.holds(*object)).take(OBJECTS_PER_ROUND) {
        objects.insert(object);
        bytes += needed;
        if bytes >= reclaimer.context.config.upload_bytes {
            break;
        }
    }
    objects
}

/// Moves all live ranges out of the objects. An object takes only one run of each stream, so this may write several.
async fn round(reclaimer: &Reclaimer, image: &Image, objects: &BTreeSet<ObjectId>) -> Result<(), String> {
    let mut live = BTreeMap::<StreamId, Vec<CommittedRange>>::new();
    for &object in objects {
        for (stream, first) in ranges_in(&reclaimer.cold, object).await.map_err(|error| error.to_string())? {
            if let Some(range) = image.range_at(stream, first).filter(|range| range.object == object) {
                live.entry(stream).or_default().push(range);
            }
        }
    }
    let mut left: BTreeMap<_, _> =
        live.into_iter().map(|(stream, ranges)| (stream, runs_of(reclaimer, image, ranges))).collect();
    while !left.is_empty() {
        // Ranges may have been deleted or superseded meanwhile, and their objects with them.
        let image = reclaimer.context.metadata.image();
        let is_live = |range: &CommittedRange| image.range_at(range.stream, range.first) == Some(*range);
        let next = left.values_mut().take(STREAMS_PER_OBJECT).filter_map(VecDeque::pop_front);
        let runs: Vec<Run> = next.filter(|run| run.iter().all(is_live)).collect();
        left.retain(|_, runs| !runs.is_empty());
        if !runs.is_empty() {
            rewrite(reclaimer, &image, &runs).await?;
        }
    }
    Ok(())
}

/// Divides ranges of a stream into runs that may each become one range. The rule of merges applies, so that retention is not delayed.
fn runs_of(reclaimer: &Reclaimer, image: &Image, mut ranges: Vec<CommittedRange>) -> VecDeque<Run> {
    ranges.sort_unstable_by_key(|range| range.first);
    let mut runs = VecDeque::new();
    for mut adjacent in ranges.chunk_by(|before, next| before.end == next.first) {
        while let (Some(first), Some(last)) = (adjacent.first(), adjacent.last()) {
            let length =
                next_run(&reclaimer.context, image, first.stream, first.first, last.end).len().max(1);
            let (run, rest) = adjacent.split_at(length);
            runs.push_back(run.to_vec());
            adjacent = rest;
        }
    }
    runs
}

async fn rewrite(reclaimer: &Reclaimer, image: &Image, runs: &[Run]) -> Result<(), String> {
    let mut places = BTreeMap::<ObjectId, Vec<RangeLocation>>::new();
    for range in runs.iter().flatten() {
        let place = RangeLocation::of(image, *range).expect("an image has the objects of its ranges");
        places.entry(range.object).or_default().push(place);
    }
    let mut batches = Vec::new();
    for places in places.into_values() {
        batches.extend(read_whole(&reclaimer.cold, &places).await.map_err(|error| error.to_string())?);
    }
    batches.sort_unstable_by_key(|(stream, batch)| (*stream, batch.first));
    // Space is needed most when the spools are full.
    let draft = Draft { quota: Quota::Reserve, ..replace::draft(&reclaimer.access, image, batches).await? };
    let written = draft.park().await.map_err(|error| error.to_string())?;
    let committed = replace::commit(&reclaimer.access, runs, draft.target.object(), &written).await;
    if let (Err(_), Some(spool)) = (&committed, &reclaimer.access.spool) {
        spool.abandon(draft.target.object(), reclaimer.context.clock.wall_ms()).await;
    }
    committed
}

#[cfg(test)]
mod tests {
    use aquifer_image::{Commit, Share};

    use super::*;

    #[test]
    fn only_objects_that_would_shrink_by_half_are_rewritten() {
        let is_rewritten = |size_bytes, live_ranges, live_bytes| {
            let commit = Commit {
                at_ms: 0,
                size_bytes,
                fingerprint: 0,
                index_bytes: 0,
                is_upload: false,
                is_final: false,
            };
            reclaimable(&ObjectState::Committed { commit, live_ranges, live_bytes, sealed: Share::default() })
                .is_some()
        };
        assert!(is_rewritten(1 << 20, 2, 400_000));
        assert!(!is_rewritten(1 << 20, 2, 600_000));
        assert!(!is_rewritten(10_000, 1, 100), "it is too small");
        assert!(!is_rewritten(8_000 * 238, 8_000, 8_000 * 70), "the format takes most of it");
    }
}
