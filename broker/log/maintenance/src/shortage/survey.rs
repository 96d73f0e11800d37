//! Finds the steps that would free space, and how much.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_format::{ObjectIndex, StreamKind};
use aquifer_image::{DeletedTopic, Image, ObjectState};
use aquifer_tier::state::internal_streams;
use aquifer_tier::{OpenStreams, RangeLocation, Tier};
use aquifer_types::{LogIndex, ObjectId, StreamId};
use futures::{StreamExt as _, stream};

use super::order::{Offer, Safeguard, safeguard_of};
use crate::sweep::is_uncopied;

const INDEX_READS_IN_FLIGHT: usize = 8;
/// A survey ends when it has found this many objects without live records, because these are given up first.
const ENOUGH_OBJECTS: usize = 10_000;
/// One step frees at least this fraction of the bytes that kept points hold, because each step takes a period.
const STEPS_FOR_KEPT_POINTS: u64 = 4;

/// The subject of a step.
#[derive(Debug)]
pub(super) enum Target {
    Topic(DeletedTopic),
    Objects(Vec<ObjectId>),
    Restore(LogIndex),
    /// The kept points up to this one.
    Points(LogIndex),
}

/// The result of a search of the store.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) offers: Vec<Offer<Target>>,
    /// Whether an index could not be read. Its object counts as the most expensive kind.
    pub(super) is_incomplete: bool,
}

/// The steps that free space in the store, apart from the objects that are already `given_up`.
pub(super) async fn of_store(tier: &Tier, image: &Image, given_up: &BTreeSet<ObjectId>) -> Survey {
    let protected = image.marked_until(i64::MAX).filter(|object| image.is_protected(*object));
    let is_movable = |object: &ObjectId| {
        tier.access.can_park()
            && image.is_stored(*object)
            && !image.store_copy().is_some_and(|copy| is_uncopied(copy, *object))
    };
    let candidates = protected.chain(image.sparse_objects().filter(is_movable));
    let candidates: Vec<_> = candidates.filter(|object| !given_up.contains(object)).collect();
    let to_erase: BTreeSet<_> = image.objects_to_erase(tier.context.clock.wall_ms()).collect();
    let internal = internal_streams(image);

    let read = |object| async move {
        let place = RangeLocation::of_object(image, object).expect("a candidate was committed");
        (object, place.object_bytes, tier.cold.read_checked_index(&place).await)
    };
    let mut reads = stream::iter(candidates).map(read).buffered(INDEX_READS_IN_FLIGHT);
    let mut found = BTreeMap::<Safeguard, (u64, Vec<ObjectId>)>::new();
    let mut is_incomplete = false;
    while let Some((object, size_bytes, index)) = reads.next().await {
        is_incomplete |= index.is_err();
        let mut safeguard =
            index.map_or(Safeguard::RewrittenObjects, |index| classify(image, &internal, &index));
        if safeguard == Safeguard::RewrittenObjects && to_erase.contains(&object) {
            // Compaction has removed records, and their deadline leaves no time to wait.
            safeguard = Safeguard::MostlyDeletedObjects;
        }
        let (bytes, objects) = found.entry(safeguard).or_default();
        *bytes += size_bytes.saturating_sub(referenced_bytes(image, object));
        objects.push(object);
        if safeguard == Safeguard::DeletedRecords && objects.len() >= ENOUGH_OBJECTS {
            break;
        }
    }
    let mut offers = topics(image, |deleted| image.deleted_bytes(deleted));
    offers.extend(restores(image).chain(oldest_points(image, tier.context.config.upload_bytes)));
    for (safeguard, (bytes, objects)) in found {
        offers.push(Offer { safeguard, bytes, target: Target::Objects(objects) });
    }
    Survey { offers, is_incomplete }
}

/// The steps that free space in the spool or in this broker's WAL.
pub(super) fn of_spool(tier: &Tier, image: &Image, streams: &dyn OpenStreams) -> Survey {
    let bytes_on_brokers = |stream| {
        let spooled = image.ranges(stream, 0).filter(|range| image.parked(range.object).is_some());
        // The size of a stream's part of the WAL is unknown here.
        let in_wal = if streams.is_dirty(stream) { tier.context.config.upload_bytes } else { 0 };
        in_wal + spooled.map(|range| range.bytes).sum::<u64>()
    };
    let offers = topics(image, |deleted| deleted.partitions.iter().map(|it| bytes_on_brokers(it.data)).sum());
    Survey { offers, is_incomplete: false }
}

/// The deleted topics, oldest first.
fn topics(image: &Image, bytes_of: impl Fn(&DeletedTopic) -> u64) -> Vec<Offer<Target>> {
    let mut topics: Vec<_> = image.deleted_topics().collect();
    topics.sort_by_key(|deleted| deleted.deleted_at);
    let offer = |deleted: &DeletedTopic| Offer {
        safeguard: Safeguard::GracePeriod,
        bytes: bytes_of(deleted),
        target: Target::Topic(deleted.clone()),
    };
    topics.into_iter().map(offer).collect()
}

/// The running restores, newest first, each with the space that it would take.
fn restores(image: &Image) -> impl Iterator<Item = Offer<Target>> {
    image.running_restores().rev().map(|(id, restore)| Offer {
        safeguard: Safeguard::TopicRestore,
        bytes: restore.bytes(),
        target: Target::Restore(id),
    })
}

/// The oldest kept points that together free a useful amount of space.
fn oldest_points(image: &Image, upload_bytes: u64) -> Option<Offer<Target>> {
    let wanted_bytes = (image.held_bytes() / STEPS_FOR_KEPT_POINTS).max(upload_bytes);
    let (mut through, mut bytes) = (None, 0);
    for (kept, freed_bytes) in image.held_bytes_by_point() {
        // A point that stays takes over the objects of newer ones.
        if bytes >= wanted_bytes || image.is_restoring_from(kept.point.id) {
            break;
        }
        if freed_bytes > 0 {
            through = Some(kept.point.id);
            bytes += freed_bytes;
        }
    }
    Some(Offer { safeguard: Safeguard::KeptPoints, bytes, target: Target::Points(through?) })
}

fn referenced_bytes(image: &Image, object: ObjectId) -> u64 {
    match image.object(object) {
        Some(ObjectState::Committed { live_bytes, .. }) => *live_bytes,
        _ => 0,
    }
}

/// A record is live as long as its stream has its offset, even if the cluster now reads it from another object.
fn classify(image: &Image, internal: &BTreeSet<u64>, index: &ObjectIndex) -> Safeguard {
    let (mut deleted_bytes, mut live_bytes) = (0, 0);
    for block in &index.entries {
        match image.stream(StreamId(block.stream)) {
            // The restore point lacks the later records that have superseded those of an internal topic.
            Some(stream) if block.end > stream.start || internal.contains(&block.stream) => {
                live_bytes += block.size;
            }
            // No one has deleted a replaced checkpoint, and a restored partition can rebuild it.
            Some(_) if block.kind == StreamKind::Meta => {}
            _ => deleted_bytes += block.size,
        }
    }
    safeguard_of(deleted_bytes, live_bytes)
}
