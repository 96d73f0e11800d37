//! The restore of a cluster from its store: chooses a restore point, fences the old cluster, and builds the new cluster's first image.

mod gap;

use std::collections::BTreeSet;
use std::pin::pin;

use aquifer_image::{Generation, Image, Point, Restore, encode_snapshot};
use aquifer_objects::{ErrorKind, Store};
use aquifer_options::Secret;
use aquifer_runtime::{Clock, Random};
use aquifer_stream::{Filler, StoreSet};
use aquifer_tier::generation::{fence_other_clusters, newest_generation, write_generation};
use aquifer_tier::marker::Marker;
use aquifer_tier::object_key;
use aquifer_types::{Counted, LogIndex, NodeId, ObjectId};
use futures::TryStreamExt as _;
use futures::future::BoxFuture;

use crate::change::DETACHED;
use crate::error::{RecoveryError, Result};
use crate::inventory;
use crate::journal::{Journal, Name};

/// The number of the newest folders whose objects are looked up, so that the time of a restore does not depend on the amount of data.
const CHECKED_FOLDERS: usize = 100;

/// How a restore point is chosen.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// `store.journal.secret`
    pub secret: Option<Secret>,
    /// Use this point instead of the newest usable one.
    pub point: Option<LogIndex>,
    /// Look up all objects of the point, not only the newest ones.
    pub check_all: bool,
    /// Use a point although some of its objects are missing.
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
}

/// A newer point than the chosen one, which cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedPoint {
    /// Its id.
    pub point: LogIndex,
    /// The reason.
    pub reason: String,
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
    /// The newest point that can be read, whether or not its objects exist.
    newest: Image,
    /// All configured stores that belong to the cluster, with their markers.
    stores: Vec<(Store, Marker)>,
    options: RestoreOptions,
}

impl RestorePlan {
    /// Chooses the newest point whose objects exist.
    ///
    /// # Errors
    /// A store fails, or has no usable point.
    pub fn new(stores: &StoreSet, options: RestoreOptions) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move { Self::choose(marked_stores(stores).await?, options).await })
    }

    async fn choose(stores: Vec<(Store, Marker)>, options: RestoreOptions) -> Result<Self> {
        let mut candidates = Vec::new();
        for (store, _) in &stores {
            let journal = Journal { store, secret: options.secret.as_ref() };
            candidates.extend(journal.list().await?.into_iter().map(|entry| (journal, entry.name)));
        }
        candidates.sort_by_key(|(_, name)| std::cmp::Reverse(name.point));
        let points: Vec<_> = candidates.iter().map(|(_, name)| name.point).collect();
        check_exists(&points, options.point, &stores[0].0)?;

        let (mut newest, mut cached, mut skipped) = (None, None, Vec::new());
        for (journal, name) in candidates {
            let is_wanted = options.point.is_none_or(|point| point == name.point);
            if !is_wanted && newest.is_some() {
                continue;
            }
            let mut skip =
                |reason| skipped.extend(is_wanted.then_some(SkippedPoint { point: name.point, reason }));
            let image = match journal.load(name, &mut cached).await {
                Ok(image) => image,
                // An outage says nothing about the point, so it must not lead to an older one.
                Err(RecoveryError::Store(error)) if error.kind != ErrorKind::NotFound => {
                    return Err(error.into());
                }
                Err(error) => {
                    skip(error.to_string());
                    continue;
                }
            };
            let newest = newest.get_or_insert_with(|| image.clone());
            let Some(point) = image.restore_point().filter(|_| is_wanted) else { continue };
            let (checked_objects, missing_objects) =
                look_up(&image, journal.store, &stores, options.check_all).await?;
            if let Some(first) = missing_objects.first().filter(|_| !options.accept_missing) {
                let missing = Counted(missing_objects.len(), "object");
                skip(format!("the store lacks {missing} of it, such as '{}'", object_key(*first)));
                continue;
            }
            return Ok(Self {
                point,
                newest: newest.clone(),
                image,
                store: journal.store.clone(),
                points,
                skipped,
                checked_objects,
                missing_objects,
                last_activity_ms: newest_generation(journal.store).await?.map(|(_, written_ms)| written_ms),
                stores: stores.clone(),
                options: options.clone(),
            });
        }
        Err(no_usable_point(&skipped, newest.is_some()))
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
            let options = RestoreOptions { point: Some(self.point.id), ..self.options };
            let Self { mut image, store, points, mut newest, stores, options, .. } =
                Self::choose(self.stores, options).await?;
            // The newest points may be unreadable, but their ids must not be used again.
            if let Some(&last) = points.first().filter(|last| **last > newest.applied()) {
                newest.advance(last);
            }
            let (keeps_other_store, now_ms) = (other_store(&image, &stores).is_some(), clock.wall_ms());
            image.restore(Restore {
                newest: &newest,
                brokers: &target.brokers,
                generation,
                keeps_other_store,
                now_ms,
            });
            gap::insert(&mut image, &store, target, now_ms).await?;

            let point = image.restore_point().expect("a restored image is a restore point");
            let journal = Journal { store: &store, secret: options.secret.as_ref() };
            journal.write(Name::full(point.id), encode_snapshot(&image), random).await?;
            Ok(image)
        })
    }

    /// Writes the same new generation to all stores: the old cluster may have switched to either of them.
    async fn fence(&self, random: &Random) -> Result<Generation> {
        let mut known = self.newest.generations().reserved_number();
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

/// The configured stores that have a marker and are not detached; at least one.
async fn marked_stores(stores: &StoreSet) -> Result<Vec<(Store, Marker)>> {
    let mut marked = Vec::<(Store, Marker)>::new();
    let mut problem = None;
    for store in stores.all() {
        let url = store.url();
        let Some(marker) = Marker::read(store).await? else {
            problem
                .get_or_insert_with(|| format!("{url} does not contain an Aquifer cluster; check store.url"));
            continue;
        };
        match store.head(DETACHED).await {
            Err(error) if error.kind == ErrorKind::NotFound => {}
            found => {
                found?;
                problem = Some(format!(
                    "the cluster has detached {url}, so its restore points are outdated; set store.url to the store that the \
                     cluster has changed to. If that store is lost, delete '{DETACHED}' from {url}"
                ));
                continue;
            }
        }
        if let Some((other, _)) = marked.iter().find(|(_, other)| other.cluster != marker.cluster) {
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

/// The other store of the change that was in progress at a point, if it is configured.
fn other_store<'a>(image: &Image, stores: &'a [(Store, Marker)]) -> Option<&'a Store> {
    let other = image.store_change()?.other;
    stores.iter().find(|(_, marker)| marker.store == other).map(|(store, _)| store)
}

/// Returns the number of objects that were looked up, and the unusable ones among them.
async fn look_up(
    image: &Image,
    current: &Store,
    stores: &[(Store, Marker)],
    check_all: bool,
) -> Result<(usize, Vec<ObjectId>)> {
    let previous = image.store_copy().and(other_store(image, stores));
    let lacks_previous = previous.is_none() && image.store_copy().is_some_and(|copy| !copy.is_complete());
    let mut folders = inventory::folders(&image.needed_objects(ObjectId(0)).collect::<Vec<_>>());
    if !check_all && !lacks_previous {
        folders.drain(..folders.len().saturating_sub(CHECKED_FOLDERS));
    }
    let stores: Vec<_> = std::iter::once(current).chain(previous).collect();
    let (mut found, mut checked, mut missing) = (pin!(inventory::find(&stores, folders)), 0, Vec::new());
    while let Some(folder) = found.try_next().await? {
        checked += folder.len();
        missing.extend(folder.iter().filter(|it| it.problem().is_some()).map(|it| it.object));
    }
    Ok((checked, missing))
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

fn no_usable_point(skipped: &[SkippedPoint], is_any_readable: bool) -> RecoveryError {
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
    format!(
        "{}{others}{advice}",
        first.unwrap_or_else(|| "the journal has no usable restore point".to_owned())
    )
    .into()
}
