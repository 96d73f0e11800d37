//! Compares the objects that an image needs with the listings of stores.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_objects::{Store, StoreError};
use aquifer_tier::{ObjectFolder, object_of};
use aquifer_types::ObjectId;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};

const LISTINGS_IN_FLIGHT: usize = 16;

/// Objects of one folder, with their sizes.
pub(crate) type Folder = Vec<(ObjectId, u64)>;

/// An object, and where it was found.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Found<'a> {
    pub(crate) object: ObjectId,
    pub(crate) size: u64,
    /// The first store that lists the object, with the size that it reports.
    pub(crate) listed: Option<(&'a Store, u64)>,
}

impl Found<'_> {
    /// What is wrong with the object, as far as a listing shows.
    pub(crate) fn problem(&self) -> Option<String> {
        match self.listed {
            None => Some("it is missing".to_owned()),
            Some((_, size)) if size != self.size => {
                Some(format!("it has {size} bytes instead of {}", self.size))
            }
            Some(_) => None,
        }
    }
}

/// Groups objects, which are sorted by id and have their sizes, by their folder.
pub(crate) fn folders(objects: &[(ObjectId, u64)]) -> Vec<Folder> {
    objects.chunk_by(|a, b| ObjectFolder::of(a.0) == ObjectFolder::of(b.0)).map(<[_]>::to_vec).collect()
}

/// Looks for the objects of each folder. A store is asked only for the folders of which the stores before it lack something.
pub(crate) fn find<'a>(
    stores: &'a [&'a Store],
    folders: Vec<Folder>,
) -> impl Stream<Item = Result<Vec<Found<'a>>, StoreError>> + Send {
    stream::iter(folders).map(move |objects| find_in_folder(stores, objects)).buffered(LISTINGS_IN_FLIGHT)
}

/// The objects that no store has with the right size.
pub(crate) async fn missing(
    stores: &[&Store],
    folders: Vec<Folder>,
) -> Result<BTreeSet<ObjectId>, StoreError> {
    let (mut found, mut missing) = (Box::pin(find(stores, folders)), BTreeSet::new());
    while let Some(folder) = found.try_next().await? {
        missing.extend(folder.iter().filter(|it| it.problem().is_some()).map(|it| it.object));
    }
    Ok(missing)
}

async fn find_in_folder<'a>(stores: &[&'a Store], objects: Folder) -> Result<Vec<Found<'a>>, StoreError> {
    let mut found: Vec<_> =
        objects.into_iter().map(|(object, size)| Found { object, size, listed: None }).collect();
    for &store in stores {
        let Some(lacking) = found.iter().find(|it| it.listed.is_none()).map(|it| it.object) else { break };
        let listing = store.list(&ObjectFolder::of(lacking).key()).await?;
        let sizes: BTreeMap<_, _> =
            listing.iter().filter_map(|it| Some((object_of(&it.key)?, it.size))).collect();
        for object in &mut found {
            object.listed = object.listed.or_else(|| Some((store, *sizes.get(&object.object)?)));
        }
    }
    Ok(found)
}
