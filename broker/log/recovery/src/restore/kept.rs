//! The rules for kept points in the restore of a cluster.

use std::collections::BTreeSet;

use aquifer_image::{Image, Point};
use aquifer_objects::Store;
use aquifer_tier::marker::Marker;
use aquifer_types::{ObjectId, time_text};

use super::RestoreOptions;
use crate::error::{RecoveryError, Result};
use crate::inventory;
use crate::journal::{BASE_INTERVAL, MIN_RETENTION_MS};
use crate::sources::Sources;

/// Whether a point is in the journal only because points are kept, and the operator has not asked for an old point. A restore must not
/// lose days of writes because the newest point lacks one object.
pub(super) fn is_too_old(point: Point, newest: &Image, options: &RestoreOptions) -> bool {
    let is_requested = options.point.is_some() || options.at_ms.is_some();
    let usual_ms =
        options.removal_delay_ms.max(MIN_RETENTION_MS).saturating_add(BASE_INTERVAL.as_millis() as i64);
    let is_old =
        newest.restore_point().is_some_and(|newest| newest.at_ms.saturating_sub(point.at_ms) > usual_ms);
    !is_requested && is_old && newest.kept_points().next().is_some()
}

/// Why a point that a change of the store has taken along is unusable: its metadata names the previous store.
pub(super) fn foreign_store(
    image: &Image,
    newest: &Image,
    store: &Store,
    stores: &[(Store, Marker)],
) -> Option<String> {
    let (_, marker) = stores.iter().find(|(other, _)| other.url() == store.url())?;
    let is_foreign = image.applied() < newest.store_switched_at()
        && marker.cluster.is_some()
        && marker.store != image.store_id().unwrap_or_default();
    is_foreign
        .then(|| "it precedes the change of the store, so only `aquifer topic restore` can use it".to_owned())
}

/// The error for a time before the `oldest` point.
pub(super) fn none_as_old(oldest: Point) -> RecoveryError {
    let (id, time) = (oldest.id, time_text(oldest.at_ms));
    format!(
        "there is no restore point at or before the requested time; the oldest one is point {id} of {time}"
    )
    .into()
}

/// Removes the kept points that the old cluster has deleted in part after the point `image`.
pub(super) async fn forget_unusable(image: &mut Image, sources: &Sources, stores: &[&Store]) -> Result<()> {
    let held: Vec<_> =
        image.objects_to_copy(ObjectId(0)).filter(|(object, _)| image.is_held(*object)).collect();
    let missing = inventory::missing(stores, inventory::folders(&held)).await?;
    let mut unusable: BTreeSet<_> =
        missing.into_iter().flat_map(|object| image.points_holding(object)).collect();
    let listed: BTreeSet<_> = sources.points.iter().map(|(name, _)| name.point).collect();
    unusable.extend(image.kept_points().map(|kept| kept.point.id).filter(|point| !listed.contains(point)));
    for point in unusable {
        image.forget_kept_point(point);
    }
    Ok(())
}
