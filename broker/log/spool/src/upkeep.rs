//! Reconciles a broker's copies with the metadata, and replaces missing copies.
//!
//! | Object in the metadata | Local disk | Action |
//! |---|---|---|
//! | in the store, or abandoned | a copy | delete the copy |
//! | held by this broker | no copy, or a damaged copy | DropCopies |
//! | under-replicated, and not held by this broker | a copy | verify the copy, then ParkObject |
//! | under-replicated, with this broker as first holder | a copy | send the copy to another broker, then ParkObject |

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_disk::DeviceFailure;
use aquifer_image::{DropCopies, Image, MAX_OBJECTS_PER_COMMAND, ObjectState, Parked};
use aquifer_runtime::{Backoff, OnEnd};
use aquifer_types::{NodeId, ObjectId};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, warn};

use crate::content::Key;
use crate::inventory::Inventory;
use crate::placement::{self, COPIES};
use crate::status::{Capacity, Observer};
use crate::{Spool, SpoolFiles, SpoolParts, SpoolStatus};

/// The interval between checks.
const LOOK: Duration = Duration::from_millis(500);
/// The longest backoff after failed copies. The backoff starts at [`LOOK`] and doubles.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// A copy in which damage was found is checked again after this time: the device may have failed only for a moment.
const CHECK_AGAIN: Duration = Duration::from_secs(30);
/// How often the log repeats that objects cannot be read.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the tasks. They end with their group.
pub(crate) fn start(spool: &Spool, status: watch::Sender<SpoolStatus>) {
    let tasks = &spool.parts.tasks;
    let inventory = Arc::new(Mutex::new(Inventory::new(spool.parts.node)));
    let (looking, updated, stopping) = (spool.clone(), Arc::clone(&inventory), tasks.stopping().clone());
    // As for the WAL: a broker whose disk has failed must not count as a holder.
    tasks.spawn("spool-upkeep", OnEnd::StopGroup, async move {
        stopping.run_until_cancelled(run_upkeep(looking, &updated, status)).await.map_or(Ok(()), Err)
    });
    if let Some(files) = spool.parts.files.clone() {
        let (checked, stopping) = (files.clone(), tasks.stopping().clone());
        tasks.spawn("spool-check", OnEnd::StopGroup, async move {
            stopping.run_until_cancelled(checked.keep_checking()).await;
            Ok::<_, Infallible>(())
        });
        let (repairing, stopping) = (spool.clone(), tasks.stopping().clone());
        tasks.spawn("spool-repair", OnEnd::StopGroup, async move {
            stopping.run_until_cancelled(repair(repairing, files, &inventory)).await;
            Ok::<_, Infallible>(())
        });
    }
}

/// Runs until the disk fails.
async fn run_upkeep(
    spool: Spool,
    inventory: &Mutex<Inventory>,
    tell: watch::Sender<SpoolStatus>,
) -> DeviceFailure {
    let (mut observer, mut log_at) = (Observer::default(), Instant::now() + CHECK_AGAIN);
    loop {
        let image = spool.image();
        let brokers = image.brokers().count() as u64;
        let mut capacity = Capacity { used_bytes: 0, room_bytes: 0, max_ranges: u64::MAX, brokers };
        let unneeded = inventory.lock().update(&image, spool.parts.files.as_ref());
        if let Some(files) = &spool.parts.files {
            if let Some(failure) = files.failure() {
                return failure;
            }
            for object in unneeded {
                files.discard(Key::Whole(object)).await;
            }
            capacity.used_bytes = files.used_bytes();
            capacity.room_bytes = files.room_bytes().await.unwrap_or(0);
            capacity.max_ranges = files.max_ranges(brokers);
        }
        let totals = inventory.lock().totals;
        let status = observer.observe_totals(totals, capacity, Instant::now());
        tell.send_replace(status);
        if status.unreadable_objects > 0 && Instant::now() >= log_at {
            log_at = Instant::now() + LOG_INTERVAL;
            error!(
                objects = status.unreadable_objects,
                "no live broker has a spool replica of some objects that have not been uploaded yet, so \
                 their records cannot be read; restart a broker that has a replica with its disk, or \
                 accept the loss of these records with `aquifer recover ID --accept-loss`"
            );
        }
        let missing = inventory.lock().missing.iter().copied().take(MAX_OBJECTS_PER_COMMAND).collect();
        drop_missing(&spool, &image, missing).await;
        sleep(LOOK).await;
    }
}

/// Removes this broker from the holders of the objects that it lacks.
async fn drop_missing(spool: &Spool, image: &Image, objects: Vec<ObjectId>) {
    let SpoolParts { node, broker_epoch, ref metadata, .. } = *spool.parts;
    if objects.is_empty() {
        return;
    }
    let count = objects.len();
    match metadata.propose(DropCopies { node, broker_epoch, objects, seen: image.applied() }).await {
        Ok(_) => warn!(
            objects = count,
            "spool replicas on this broker are missing or damaged; other brokers will create new replicas"
        ),
        Err(error) => {
            debug!(%error, "could not record missing spool replicas in the metadata; retrying at the next check");
        }
    }
}

/// How this broker can repair an under-replicated object.
enum Repair {
    /// Register a local copy that the metadata does not list.
    Offer,
    /// Send the local copy to one of these brokers.
    Send(Vec<NodeId>),
}

/// Repairs one object at a time, and is active at most half of the time.
async fn repair(spool: Spool, files: SpoolFiles, inventory: &Mutex<Inventory>) {
    // Objects that failed wait until all others had their turn.
    let (mut backoff, mut failed) = (Backoff::new(LOOK, LONGEST_PAUSE), BTreeSet::new());
    loop {
        let next = next_repair(&spool, &files, &inventory.lock(), &failed);
        let Some((object, size_bytes, repair)) = next else {
            failed.clear();
            sleep(LOOK).await;
            continue;
        };
        let began = Instant::now();
        match perform(&spool, object, size_bytes, repair).await {
            Ok(()) => {
                backoff.reset();
                sleep(began.elapsed()).await;
            }
            Err(reason) => {
                warn!(%object, reason, "could not create another replica of an under-replicated spooled object; retrying");
                failed.insert(object);
                sleep(backoff.next_delay()).await;
            }
        }
    }
}

/// Selects the newest of the objects with the fewest copies, because it will stay in the spool longest.
fn next_repair(
    spool: &Spool,
    files: &SpoolFiles,
    inventory: &Inventory,
    failed: &BTreeSet<ObjectId>,
) -> Option<(ObjectId, u64, Repair)> {
    let (node, image) = (spool.parts.node, &spool.image());
    let repair = |object, parked: &Parked| {
        let entry = files.entry(Key::Whole(object))?;
        if !parked.holders.contains(&node) {
            return entry.damaged.is_none_or(|at| at.elapsed() >= CHECK_AGAIN).then_some(Repair::Offer);
        }
        let is_first = placement::first_holder(image, parked) == Some(node) && entry.damaged.is_none();
        let targets = is_first.then(|| placement::targets(image, node, object, &parked.holders));
        targets.filter(|targets| !targets.is_empty()).map(Repair::Send)
    };
    let candidates = inventory.repairable.iter().map(|(_, Reverse(object))| *object);
    candidates.filter(|object| !failed.contains(object)).find_map(|object| {
        // The image can be newer than the inventory.
        let is_committed = matches!(image.object(object), Some(ObjectState::Committed { .. }));
        let parked = image
            .parked(object)
            .filter(|parked| is_committed && placement::sound_copies(image, parked) < COPIES)?;
        Some((object, parked.size_bytes, repair(object, parked)?))
    })
}

async fn perform(spool: &Spool, object: ObjectId, size_bytes: u64, repair: Repair) -> Result<(), String> {
    match repair {
        Repair::Offer => {
            let seen = spool.image().applied();
            spool.verify(object, size_bytes).await?;
            let offered = spool.add_holders(object, size_bytes, vec![spool.parts.node], seen).await;
            offered.map_err(|error| error.to_string())
        }
        Repair::Send(targets) => spool.replicate(object, size_bytes, targets).await,
    }
}
