//! Changes of feature levels.
//!
//! These decisions depend only on names and numbers in the image, because nodes of different releases must
//! agree on them.

use std::collections::BTreeSet;

use super::{check_count, replication};
use crate::command::{FeatureChange, FeatureUpdate, Outcome, UpdateFeatures};
use crate::features::{AQUIFER_VERSION, Level};
use crate::image::Image;
use crate::limits::MAX_FEATURES;
use crate::rejection::Rejection;

pub(super) fn update(image: &mut Image, command: &UpdateFeatures) -> Result<Outcome, Rejection> {
    check_update(image, command)?;
    let former = image.level();
    for FeatureUpdate { feature, level, .. } in &command.updates {
        image.set_feature(feature, *level);
    }
    if former < Level::REPLICATION_FACTOR {
        // Below that level, reassignments have left the factor of their topic as it was.
        let pinned: BTreeSet<_> = image.assigned_partitions().map(|(topic, _)| topic).collect();
        for topic in pinned {
            replication::follow_assignments(image, topic);
        }
    }
    Ok(Outcome::Done)
}

/// See [`Image::check_features`].
pub(crate) fn check_update(image: &Image, command: &UpdateFeatures) -> Result<(), Rejection> {
    let names: BTreeSet<&str> = command.updates.iter().map(|update| update.feature.as_str()).collect();
    check_count(
        "features in an update (each may be listed only once)",
        names.len(),
        command.updates.len(),
        MAX_FEATURES,
    )?;
    for update in &command.updates {
        check(image, update).map_err(|reason| Rejection::InvalidFeatureUpdate {
            feature: update.feature.chars().take(64).collect(),
            level: update.level,
            reason,
        })?;
    }
    Ok(())
}

fn check(image: &Image, update: &FeatureUpdate) -> Result<(), String> {
    let FeatureUpdate { ref feature, level, change } = *update;
    if level < 0 {
        return Err("A feature version cannot be less than 0.".to_owned());
    }
    for broker in image.brokers() {
        broker.supported().check(feature, level).map_err(|lack| format!("Broker {} {lack}.", broker.node))?;
    }
    let present = image.feature(feature);
    match change {
        FeatureChange::Upgrade if level < present => {
            Err("Lowering the version requires a safe or an unsafe downgrade.".to_owned())
        }
        FeatureChange::SafeDowngrade | FeatureChange::UnsafeDowngrade if level > present => {
            Err("A downgrade cannot raise the version.".to_owned())
        }
        // Each level of this feature adds data that earlier releases cannot read.
        _ if level < present && feature == AQUIFER_VERSION => Err(format!(
            "The metadata may contain data that version {level} cannot represent, so a downgrade from version {present} is not supported."
        )),
        _ => Ok(()),
    }
}
