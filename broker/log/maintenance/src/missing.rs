//! Reports the objects that the metadata needs and the store lacks, from the listings of the search for orphaned objects.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_image::{Image, ObjectState};
use aquifer_objects::{ErrorKind, ObjectInfo};
use aquifer_tier::{MaintenanceCounters, ObjectFolder, fence, object_key, object_of};
use aquifer_types::ObjectId;
use futures::{StreamExt as _, stream};
use tracing::{error, info};

use crate::sweep::Sweeper;

/// The number of missing objects that one round of the sweeper looks for again.
const RECHECKS_PER_ROUND: usize = 64;
const REQUESTS_IN_FLIGHT: usize = 8;
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// The size of an object that must be in a store.
fn stored_size(image: &Image, object: ObjectId) -> Option<u64> {
    match image.object(object)? {
        ObjectState::Committed { commit, .. } if image.parked(object).is_none() => Some(commit.size_bytes),
        _ => None,
    }
}

/// Compares a folder's listing with an image from before that listing, so that no upload can be mistaken for a loss.
pub(crate) async fn compare(sweeper: &Sweeper, image: &Image, folder: ObjectFolder, listing: &[ObjectInfo]) {
    let (metadata, missing) = (&sweeper.context.metadata, &sweeper.counters.missing_objects);
    let unlisted = unlisted(image, folder, listing, &missing.lock());
    // A listing can be outdated.
    let mut absent = select(sweeper, image, unlisted, false).await;
    // A wrong store lacks all objects, and another broker may have deleted some that this broker's image still has.
    if absent.is_empty()
        || fence::check(&sweeper.access).await.is_err()
        || metadata.catch_up(CATCH_UP_LIMIT).await.is_err()
    {
        return;
    }
    let current = metadata.image();
    let is_same_store = current.store_switched_at() == image.store_switched_at();
    absent.retain(|object| is_same_store && stored_size(&current, *object).is_some());
    let Some(first) = absent.first() else { return };
    error!(
        objects = absent.len(),
        first = object_key(*first),
        store = sweeper.access.store().url(),
        "objects that the cluster needs are missing from the object store, or have a wrong size; list them with \
         `aquifer store verify`, and restore them from a backup or a replica of the store"
    );
    missing.lock().extend(absent);
}

/// The objects of a folder that the listing should have had, apart from those that are `known` to be missing.
fn unlisted(
    image: &Image,
    folder: ObjectFolder,
    listing: &[ObjectInfo],
    known: &BTreeSet<ObjectId>,
) -> Vec<ObjectId> {
    let listed: BTreeSet<_> = listing.iter().filter_map(|it| Some((object_of(&it.key)?, it.size))).collect();
    // Older objects may still be only in the previous store.
    let copy_end = image.store_copy().filter(|copy| !copy.is_complete()).map_or(0, |copy| copy.end.get());
    let objects = image.objects_from(ObjectId(folder.ids().start.max(copy_end))).map(|(object, _)| object);
    objects
        .take_while(|object| object.get() < folder.ids().end)
        .filter(|object| stored_size(image, *object).is_some_and(|size| !listed.contains(&(*object, size))))
        .filter(|object| !known.contains(object))
        .take(MaintenanceCounters::MAX_MISSING.saturating_sub(known.len()))
        .collect()
}

/// Forgets the missing objects that are no longer needed, and those from `from` on that are back. Returns where to continue.
pub(crate) async fn recheck(sweeper: &Sweeper, from: ObjectId) -> ObjectId {
    let (image, missing) = (sweeper.context.metadata.image(), &sweeper.counters.missing_objects);
    missing.lock().retain(|object| stored_size(&image, *object).is_some());
    let due = missing.lock().range(from..).take(RECHECKS_PER_ROUND).copied().collect();
    let next = missing.lock().range(from..).nth(RECHECKS_PER_ROUND).copied();
    for object in select(sweeper, &image, due, true).await {
        info!(key = object_key(object), "a missing object is back in the object store");
        missing.lock().remove(&object);
    }
    next.unwrap_or(ObjectId(0))
}

/// Those of the objects that are `present`, or those that are not. Stops at the first failure of the store.
async fn select(sweeper: &Sweeper, image: &Image, objects: Vec<ObjectId>, present: bool) -> Vec<ObjectId> {
    let query = |object| async move {
        let key = object_key(object);
        match sweeper.access.stores.read(image, |store| store.head_once(&key)).await {
            Ok(found) => Some((object, Some(found.size) == stored_size(image, object))),
            Err(error) => (error.kind == ErrorKind::NotFound).then_some((object, false)),
        }
    };
    let (mut answers, mut selected) =
        (stream::iter(objects).map(query).buffered(REQUESTS_IN_FLIGHT), Vec::new());
    while let Some(Some((object, is_present))) = answers.next().await {
        selected.extend((is_present == present).then_some(object));
    }
    selected
}
