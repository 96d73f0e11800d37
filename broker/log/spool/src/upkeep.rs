//! Keeps a broker's copies and the metadata in agreement, and makes copies that are missing.
//!
//! | the metadata says | the disk has | so |
//! |---|---|---|
//! | in the store, or given up | a copy | it is deleted |
//! | held by this broker | none, or a damaged one | DropCopies |
//! | held by too few, and not by this broker | a copy | it is checked, then ParkObject |
//! | held by too few, this broker is the first | a copy | it is sent to another broker, then ParkObject |

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use aquifer_disk::DeviceFailure;
use aquifer_image::{DropCopies, Image, MAX_OBJECTS_PER_COMMAND, ObjectState, Parked};
use aquifer_runtime::{Backoff, OnEnd};
use aquifer_types::{NodeId, ObjectId};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, warn};

use crate::content::Key;
use crate::placement::{self, COPIES};
use crate::spool::may_be_committed;
use crate::status::Observer;
use crate::{Quota, Spool, SpoolFiles, SpoolParts, SpoolStatus};

/// Interval between two looks.
const LOOK: Duration = Duration::from_millis(500);
/// The longest pause after copies that failed. It doubles from [`LOOK`] on.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// A copy in which damage was found is checked again after this time: the device may have failed only for a moment.
const CHECK_AGAIN: Duration = Duration::from_secs(30);
/// How often the log repeats that objects cannot be read.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the tasks. They end with their group.
pub(crate) fn start(spool: &Spool, status: watch::Sender<SpoolStatus>) {
    let tasks = &spool.parts.tasks;
    let (looking, stopping) = (spool.clone(), tasks.stopping().clone());
    // As for the WAL: a broker whose disk has failed must not count as a holder.
    tasks.spawn("spool-upkeep", OnEnd::StopGroup, async move {
        stopping.run_until_cancelled(look_after(looking, status)).await.map_or(Ok(()), Err)
    });
    if let Some(files) = spool.parts.files.clone() {
        let (repairing, stopping) = (spool.clone(), tasks.stopping().clone());
        tasks.spawn("spool-repair", OnEnd::StopGroup, async move {
            stopping.run_until_cancelled(repair(repairing, files)).await;
            Ok::<_, Infallible>(())
        });
    }
}

/// Runs until the disk fails.
async fn look_after(spool: Spool, tell: watch::Sender<SpoolStatus>) -> DeviceFailure {
    let (mut observer, mut log_at) = (Observer::default(), Instant::now() + CHECK_AGAIN);
    loop {
        let image = spool.image();
        let (mut used_bytes, mut room_bytes) = (0, 0);
        let max_ranges = spool.parts.files.as_ref().map_or(u64::MAX, SpoolFiles::max_ranges);
        if let Some(files) = &spool.parts.files {
            if let Some(failure) = files.failure() {
                return failure;
            }
            // One that was parked by a process that is gone, and not committed, is listed until its time limit.
            let is_needed = |object| match image.object(object) {
                Some(ObjectState::Committed { .. }) => image.parked(object).is_some(),
                _ => may_be_committed(&image, object),
            };
            files.retain(|key| !matches!(key, Key::Whole(object) if !is_needed(object))).await;
            (used_bytes, room_bytes) = (files.used_bytes(), files.room_bytes().await.unwrap_or(0));
        }
        let status = observer.look(&image, used_bytes, room_bytes, max_ranges, Instant::now());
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
        drop_missing(&spool, &image).await;
        sleep(LOOK).await;
    }
}

/// Takes this broker off the holders of objects that it lacks.
async fn drop_missing(spool: &Spool, image: &Image) {
    let SpoolParts { node, broker_epoch, ref metadata, .. } = *spool.parts;
    let listed = spool.held(image).map(|(object, ..)| object);
    let missing = listed.filter(|object| !spool.holds(*object));
    let objects: Vec<_> = missing.take(MAX_OBJECTS_PER_COMMAND).collect();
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

/// What this broker can do for an object with too few copies.
enum Repair {
    /// It has a copy that the metadata does not know of.
    Offer,
    /// It sends its copy to one of these.
    Send(Vec<NodeId>),
}

/// Makes one copy after the other, in at most half of the time.
async fn repair(spool: Spool, files: SpoolFiles) {
    // Objects that failed wait until all others had their turn.
    let (mut backoff, mut failed) = (Backoff::new(LOOK, LONGEST_PAUSE), BTreeSet::new());
    loop {
        let Some((object, size_bytes, repair)) = next_repair(&spool, &files, &spool.image(), &failed) else {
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

/// Of the objects with the fewest copies the newest one, as it stays longest.
fn next_repair(
    spool: &Spool,
    files: &SpoolFiles,
    image: &Image,
    failed: &BTreeSet<ObjectId>,
) -> Option<(ObjectId, u64, Repair)> {
    let node = spool.parts.node;
    let repair = |object, parked: &Parked| {
        let entry = files.entry(Key::Whole(object))?;
        if !parked.holders.contains(&node) {
            return entry.damaged.is_none_or(|at| at.elapsed() >= CHECK_AGAIN).then_some(Repair::Offer);
        }
        let is_first = placement::first_holder(image, parked) == Some(node) && entry.damaged.is_none();
        let targets = is_first.then(|| placement::targets(image, node, object, &parked.holders));
        targets.filter(|targets| !targets.is_empty()).map(Repair::Send)
    };
    let counted =
        image.backlog().map(|(object, parked)| (placement::sound_copies(image, parked), object, parked));
    let mut short: Vec<_> =
        counted.filter(|(copies, object, _)| *copies < COPIES && !failed.contains(object)).collect();
    short.sort_unstable_by_key(|(copies, object, _)| (*copies, Reverse(*object)));
    short
        .into_iter()
        .find_map(|(_, object, parked)| Some((object, parked.size_bytes, repair(object, parked)?)))
}

async fn perform(spool: &Spool, object: ObjectId, size_bytes: u64, repair: Repair) -> Result<(), String> {
    let seen = spool.image().applied();
    let parts = spool.load(object, size_bytes).await?;
    match repair {
        Repair::Offer => {
            drop(parts);
            let offered = spool.add_holders(object, size_bytes, vec![spool.parts.node], seen).await;
            offered.map_err(|error| error.to_string())
        }
        Repair::Send(targets) => spool
            .copy_to(object, parts, targets, 1..=1, Quota::Ordinary)
            .await
            .map_err(|error| error.to_string()),
    }
}
