//! During a long outage, another store answers at the store's address for a while: an empty one, or an outdated copy.
//!
//! Whatever is written to it is discarded afterwards. The checkers only see the real store, so they report every object that was committed
//! to the substitute, or whose spool copies were deleted for it.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_objects::StoreFaults;
use tokio::time::sleep;

use crate::event;
use crate::nemesis::{self, random_duration};
use crate::planted::Planted;
use crate::world::{World, numbered};

/// How long the store is unavailable before and after the substitute. Requests in flight end meanwhile.
const GAP: Duration = Duration::from_millis(2_500);
/// The outdated copy lacks this many generations: more than a store may lose in a power cut.
const GENERATIONS_BEHIND: u64 = 5;

/// Lets a substitute answer, in half of the calls. The store is unavailable before and after the call.
pub(crate) async fn sometimes(world: &World) {
    let is_planted = world.scenario.planted == Some(Planted::UndetectedSubstitute);
    // A cluster without records may adopt any store.
    let has_records = world.newest_image().is_some_and(|image| image.has_ranges());
    if !has_records || world.random.below(2) == 0 && !is_planted {
        return;
    }
    world.store.set_faults(StoreFaults { down: true, ..nemesis::store_faults(world) });
    sleep(GAP).await;
    if is_planted {
        event!(world.trace, "a copy that no check can tell from the store answers");
        world.store.substitute(|_| true);
    } else if let Some(keys) = outdated_copy(world).filter(|_| world.random.below(2) == 0) {
        event!(world.trace, "an outdated copy of the store answers");
        world.store.substitute(|key| keys.contains(key));
    } else {
        event!(world.trace, "an empty store answers");
        world.store.substitute(|_| false);
    }
    let faults = nemesis::store_faults(world);
    world.store.set_faults(StoreFaults {
        down: false,
        denied: false,
        full: false,
        refused_per_mille: 0,
        ..faults
    });
    sleep(GAP + random_duration(world)).await;
    world.store.set_faults(StoreFaults { down: true, ..nemesis::store_faults(world) });
    sleep(GAP).await;
    let strays = world.store.end_substitute().len();
    event!(world.trace, "the substitute is gone, with {strays} objects that only it had");
    world.store.set_faults(nemesis::store_faults(world));
}

/// The keys of a copy that lacks the newest generations and any number of the newest objects. `None` if the cluster is too young for one.
fn outdated_copy(world: &World) -> Option<BTreeSet<String>> {
    let image = world.newest_image()?;
    let newest = image.generations().confirmed_number().checked_sub(GENERATIONS_BEHIND)?;
    let stored = world.store.objects();
    let objects = numbered(&stored);
    let copied = world.random.below(objects.len() as u64 + 1) as usize;
    let generation =
        |key: &str| key.strip_prefix("cluster-generations/")?.split('.').next()?.parse::<u64>().ok();
    let is_old = |key: &String| key == "cluster" || generation(key).is_some_and(|number| number <= newest);
    Some(objects.into_values().take(copied).chain(stored.into_keys().filter(is_old)).collect())
}
