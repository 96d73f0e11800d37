//! The restore of a cluster from its store: chooses a restore point, fences the old cluster, and builds the new cluster's first image.

mod gap;
mod kept;

use std::collections::BTreeSet;

use aquifer_image::{Generation, Image, Point, Restore, encode_snapshot};
use aquifer_objects::Store;
use aquifer_options::Secret;
use aquifer_runtime::{Clock, Random};
use aquifer_stream::{Filler, StoreSet};
use aquifer_tier::generation::{fence_other_clusters, newest_generation, write_generation, write_note};
use aquifer_tier::history::{self, Position};
use aquifer_tier::marker::Marker;
use aquifer_tier::object_key;
use aquifer_types::{Counted, LogIndex, NodeId, ObjectId};
use futures::future::BoxFuture;

use crate::change::{DETACHED, SWITCHED};
use crate::damage::{AffectedRange, Damage};
use crate::error::{RecoveryError, Result};
use crate::inventory;
use crate::journal::{Journal, Name};
use crate::sources::{OtherPoint, Sources, exists, read_marker};

/// How a restore point is chosen.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// `store.journal.secret`
    pub secret: Option<Secret>,
    /// Use this point instead of the newest usable one.
    pub point: Option<LogIndex>,
    /// Use the newest usable point that is not later than this time.
    pub at_ms: Option<i64>,
    /// `store.delete.delay.ms`
    pub removal_delay_ms: i64,
    /// Use a point although some of its objects are missing. Their offsets become gaps.
    pub accept_missing: bool,
}

/// The cluster that a restore creates.
#[derive(Debug, Clone)]
pub struct RestoreTarget {
    /// The brokers that share the partitions at first; at least one.
    pub brokers: BTreeSet<NodeId>,
    /// The number of offsets that each partition of a user's topic skips, so that no offset is assigned twice.
    pub offset_gap: u64,
    /// Makes the batches that cover the skipped offsets.
    pub filler: Filler,
    /// Makes the batches that replace the records of missing objects.
    pub lost_filler: Filler,
}

/// A newer point than the chosen one, which cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct SkippedPoint {
    /// Its id.
    pub point: LogIndex,
    /// The reason.
    pub reason: String,
    /// The ranges in its missing objects. They are determined only for the newest point that lacks objects.
    pub gaps: Option<Vec<AffectedRange>>,
}

/// The restore point that a restore would use. Making a plan changes nothing.
#[derive(Debug)]
pub struct RestorePlan {
    /// The point.
    pub point: Point,
    /// The cluster's metadata at the point.
    pub image: Image,
    /// The store whose journal has the point. The restored cluster writes to it.
    pub store: Store,
    /// The ids of all points in the journal, newest first.
    pub points: Vec<LogIndex>,
    /// Newer points that cannot be used, newest first.
    pub skipped: Vec<SkippedPoint>,
    /// The number of the point's objects that were looked up.
    pub checked_objects: usize,
    /// The objects that are missing or have a wrong size. Empty without [`RestoreOptions::accept_missing`].
    pub missing_objects: Vec<ObjectId>,
    /// When a cluster last wrote a generation, by the store's clock. A running cluster does so about every 10 s.
    pub last_activity_ms: Option<i64>,
    /// The ranges in the missing objects.
    pub gaps: Vec<AffectedRange>,
    /// The history that the point belongs to.
    pub history: u64,
    /// The cluster's newest history, if that history does not include the point.
    pub superseded_by: Option<u64>,
    /// Whether the cluster was changing to a store that is not configured, and that may have newer points.
    pub lacks_newer_store: bool,
    /// The newest points of the histories that have changes which this point lacks.
    pub other_points: Vec<OtherPoint>,
    damage: Damage,
    /// All configured stores that belong to the cluster, with their markers.
    stores: Vec<(Store, Marker)>,
    options: RestoreOptions,
}

impl RestorePlan {
    /// Chooses the newest point of the present history whose objects exist.
    ///
    /// # Errors
    /// A store fails, or has no usable point.
    pub fn new(stores: &StoreSet, options: RestoreOptions) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move { Self::choose(marked_stores(stores).await?, options).await })
    }

    async fn choose(stores: Vec<(Store, Marker)>, options: RestoreOptions) -> Result<Self> {
        let mut sources = read_sources(&stores, &options).await?;
        let points: Vec<_> = sources.points.iter().map(|(name, _)| name.point).collect();
        check_exists(&points, options.point, &stores[0].0)?;
        let (Usable { point, image, store, checked_objects, missing }, skipped) =
            Box::pin(first_usable(&mut sources, &stores, &options)).await?;
        let damage =
            Box::pin(Damage::assess(&image, &stores_of(&image, &store, &stores), &missing, true)).await?;
        // A switch leaves no note in a store that rejects writes.
        let may_have_switched = image.store_change().is_some_and(|change| change.copy.is_none());
        Ok(Self {
            lacks_newer_store: stores.len() == 1 && (may_have_switched || exists(&store, SWITCHED).await?),
            last_activity_ms: newest_generation(&store).await?.map(|(_, written_ms)| written_ms),
            missing_objects: missing.into_iter().collect(),
            gaps: damage.affected(&image),
            history: sources.histories.of(Position::of(&image)),
            superseded_by: sources.is_superseded(&image).then(|| sources.histories.of(Position::PRESENT)),
            other_points: sources.compare(&image),
            point,
            image,
            store,
            points,
            skipped,
            checked_objects,
            damage,
            stores,
            options,
        })
    }

    /// The stores in which the restore fences the old cluster.
    pub fn stores(&self) -> Vec<Store> {
        self.stores.iter().map(|(store, _)| store.clone()).collect()
    }

    /// Fences the old cluster, and returns the first image of the restored one. That image is also the journal's newest point, so an
    /// interrupted restore can be repeated.
    ///
    /// # Errors
    /// A store fails, or the old cluster has deleted objects of the point since the plan was made.
    pub fn execute<'a>(
        self,
        target: &'a RestoreTarget,
        clock: &'a Clock,
        random: &'a Random,
    ) -> BoxFuture<'a, Result<Image>> {
        Box::pin(async move {
            let generation = self.fence(random).await?;
            let Self { mut image, store, missing_objects, damage, stores, options, .. } = self;
            let (_, missing) = look_up(&image, &store, &stores).await?;
            if let Some(&object) = missing.iter().find(|it| missing_objects.binary_search(it).is_err()) {
                return Err(format!(
                    "'{}' was deleted after the restore point was checked",
                    object_key(object)
                )
                .into());
            }
            let mut newest = image.clone();
            let sources = read_sources(&stores, &options).await?;
            sources.skip_used_ids(&mut newest);
            let readable = stores_of(&image, &store, &stores);
            Box::pin(kept::forget_unusable(&mut image, &sources, &readable)).await?;
            write_note(&store, &history::key(generation.number, Position::of(&image))).await?;
            let (keeps_other_store, now_ms) = (other_store(&image, &stores).is_some(), clock.wall_ms());
            image.restore(Restore {
                newest: &newest,
                brokers: &target.brokers,
                generation,
                keeps_other_store,
                now_ms,
            });
            Box::pin(damage.repair(&mut image, &store, target.lost_filler, now_ms)).await?;
            gap::insert(&mut image, &store, target, now_ms).await?;

            let point = image.restore_point().expect("a restored image is a restore point");
            let journal = Journal { store: &store, secret: options.secret.as_ref() };
            journal.write(Name::full(point.id), encode_snapshot(&image), random).await?;
            if exists(&store, SWITCHED).await? {
                store.delete(SWITCHED).await?;
            }
            Ok(image)
        })
    }

    /// Writes the same new generation to all stores: the old cluster may have switched to either of them.
    async fn fence(&self, random: &Random) -> Result<Generation> {
        let mut known = self.image.generations().reserved_number();
        for (store, _) in &self.stores {
            known = known.max(newest_generation(store).await?.map_or(0, |(newest, _)| newest.number));
        }
        let generation = fence_other_clusters(&self.store, known, random.uuid()).await?;
        for (store, _) in &self.stores {
            write_generation(store, generation).await?;
        }
        Ok(generation)
    }
}

/// A point that a restore can use.
struct Usable {
    point: Point,
    image: Image,
    store: Store,
    checked_objects: usize,
    missing: BTreeSet<ObjectId>,
}

/// Returns the newest usable point, and the newer ones. A point of another history is used only if the operator names it.
async fn first_usable(
    sources: &mut Sources,
    stores: &[(Store, Marker)],
    options: &RestoreOptions,
) -> Result<(Usable, Vec<SkippedPoint>)> {
    let (mut skipped, mut known_missing) = (Vec::new(), BTreeSet::new());
    let (mut earliest_later, mut has_older_points) = (None, false);
    let mut candidates = sources.points.clone();
    candidates.retain(|(name, _)| options.point.is_none_or(|point| point == name.point));
    for (name, store) in candidates {
        let image = match sources.load(name, &store).await? {
            Ok(image) => image,
            Err(reason) => {
                skipped.push(SkippedPoint { point: name.point, reason, gaps: None });
                continue;
            }
        };
        let is_eligible =
            options.point.is_some() || sources.newest().is_some_and(|it| sources.leads_to(&image, it));
        let Some(point) = image.restore_point().filter(|_| is_eligible) else { continue };
        if options.at_ms.is_some_and(|at_ms| point.at_ms > at_ms) {
            earliest_later = Some(point);
            continue;
        }
        if let Some(newest) = sources.newest() {
            if kept::is_too_old(point, newest, options) {
                has_older_points = true;
                break;
            }
            if let Some(reason) = kept::foreign_store(&image, newest, &store, stores) {
                skipped.push(SkippedPoint { point: name.point, reason, gaps: None });
                continue;
            }
        }
        // Thousands of points may need the same lost object, and must not each repeat the listings.
        let mut missing: BTreeSet<_> =
            known_missing.iter().copied().filter(|it| image.is_stored(*it)).collect();
        if missing.is_empty() || stores.len() > 1 {
            let checked_objects;
            (checked_objects, missing) = look_up(&image, &store, stores).await?;
            if missing.is_empty() || options.accept_missing {
                return Ok((Usable { point, image, store, checked_objects, missing }, skipped));
            }
        }
        let mut gaps = None;
        if known_missing.is_empty() {
            // This serves only the report, so a failure does not prevent the restore of an older point.
            let damage =
                Box::pin(Damage::assess(&image, &stores_of(&image, &store, stores), &missing, false)).await;
            gaps = damage.ok().map(|damage| damage.affected(&image));
        }
        let (count, first) = (Counted(missing.len(), "object"), missing.first().copied().unwrap_or_default());
        let reason = format!("the store lacks {count} of it, such as '{}'", object_key(first));
        skipped.push(SkippedPoint { point: name.point, reason, gaps });
        known_missing.extend(missing);
    }
    if let Some(oldest) = earliest_later.filter(|_| skipped.is_empty()) {
        return Err(kept::none_as_old(oldest));
    }
    Err(no_usable_point(&skipped, !known_missing.is_empty(), has_older_points))
}

async fn read_sources(stores: &[(Store, Marker)], options: &RestoreOptions) -> Result<Sources> {
    let stores: Vec<_> = stores.iter().map(|(store, _)| store).collect();
    Box::pin(Sources::read(&stores, options.secret.as_ref())).await
}

/// The configured stores that have a marker and are not detached; at least one.
async fn marked_stores(stores: &StoreSet) -> Result<Vec<(Store, Marker)>> {
    let mut marked = Vec::<(Store, Marker)>::new();
    let mut problem = None;
    for store in stores.all() {
        let url = store.url();
        let Some(marker) = read_marker(store).await? else {
            problem
                .get_or_insert_with(|| format!("{url} does not contain an Aquifer cluster; check store.url"));
            continue;
        };
        if exists(store, DETACHED).await? {
            problem = Some(format!(
                "the cluster has detached {url}, so its restore points are outdated; set store.url to the store that the \
                     cluster has changed to. If that store is lost, delete '{DETACHED}' from {url}"
            ));
            continue;
        }
        if let Some((other, known)) =
            marked.iter().find(|(_, other)| other.cluster != marker.cluster || other.cluster.is_none())
        {
            if marker.cluster.is_none() || known.cluster.is_none() {
                return Err(damaged_marker(if marker.cluster.is_none() { store } else { other }));
            }
            return Err(format!(
                "{} and {} belong to different clusters; remove store.secondary.url",
                other.url(),
                store.url()
            )
            .into());
        }
        marked.push((store.clone(), marker));
    }
    problem.filter(|_| marked.is_empty()).map_or(Ok(marked), |problem| Err(problem.into()))
}

fn damaged_marker(store: &Store) -> RecoveryError {
    format!(
        "the 'cluster' object in {} is damaged or missing; restore it from a backup, or configure only one store",
        store.url()
    )
    .into()
}

/// The other store of the change that was in progress at a point, if it is configured.
fn other_store<'a>(image: &Image, stores: &'a [(Store, Marker)]) -> Option<&'a Store> {
    let other = image.store_change()?.other;
    stores.iter().find(|(_, marker)| marker.store == other).map(|(store, _)| store)
}

/// The stores from which the restored cluster reads the objects of a point.
fn stores_of<'a>(image: &Image, current: &'a Store, stores: &'a [(Store, Marker)]) -> Vec<&'a Store> {
    std::iter::once(current).chain(image.store_copy().and(other_store(image, stores))).collect()
}

/// Returns the number of a point's objects, and the unusable ones among them. It takes one listing for each folder.
async fn look_up(
    image: &Image,
    current: &Store,
    stores: &[(Store, Marker)],
) -> Result<(usize, BTreeSet<ObjectId>)> {
    let stores = stores_of(image, current, stores);
    let folders = inventory::folders(&image.needed_objects(ObjectId(0)).collect::<Vec<_>>());
    let checked = folders.iter().map(Vec::len).sum();
    Ok((checked, inventory::missing(&stores, folders).await?))
}

fn check_exists(points: &[LogIndex], wanted: Option<LogIndex>, store: &Store) -> Result<()> {
    let url = store.url();
    match (points.first(), wanted) {
        (None, _) => Err(format!(
            "{url} has no restore point; a cluster writes its first one after store.journal.interval.ms, and only with \
             store.journal.enable=true and aquifer.version 10"
        )
        .into()),
        (Some(newest), Some(wanted)) if !points.contains(&wanted) => {
            Err(format!("{url} has no restore point {wanted}; its newest restore point is {newest}").into())
        }
        _ => Ok(()),
    }
}

fn no_usable_point(skipped: &[SkippedPoint], is_any_readable: bool, has_older_points: bool) -> RecoveryError {
    let first = skipped.first().map(|it| format!("restore point {} cannot be used: {}", it.point, it.reason));
    let others = match skipped.len() {
        0 | 1 => String::new(),
        count => format!("; {} cannot be used either", Counted(count - 1, "older point")),
    };
    let advice = match is_any_readable {
        true => {
            ". If the store is a replica, wait until it has caught up. To restore without the missing objects, add --accept-missing"
        }
        false => "",
    };
    let older = if has_older_points { ". To use a much older, kept point, add --at TIME" } else { "" };
    format!(
        "{}{others}{advice}{older}",
        first.unwrap_or_else(|| "the journal has no usable restore point".to_owned())
    )
    .into()
}
