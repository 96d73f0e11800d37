use aquifer_image::{Image, ObjectState};
use aquifer_types::ObjectId;

use super::{Checker, Observation};
use crate::spools::{Spools, may_be_committed};
use crate::world::numbered;

/// A committed object that the store does not have is on each of its holders, and was on `wal.min.copies` disks. Only copies that the test
/// has destroyed may be missing, and never all of them.
#[derive(Debug, Default)]
pub(crate) struct ParkedObjectsAreHeld;

impl Checker for ParkedObjectsAreHeld {
    fn name(&self) -> &'static str {
        "parked objects are held"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Spools { image, stored, spools, min_copies } = *observation else { return Ok(()) };
        let stored = numbered(stored);
        for (object, parked) in image.backlog() {
            let holders = &parked.holders;
            if let Some(holder) = holders.iter().find(|holder| !spools[*holder].accounts_for(object)) {
                return Err(format!("node {holder} is a holder of object {object}, and has no copy"));
            }
            if stored.contains_key(&object) {
                continue;
            }
            let copies = spools.values().filter(|copies| copies.accounts_for(object)).count();
            if copies < min_copies {
                return Err(format!("object {object} is committed with {copies} of {min_copies} copies"));
            }
            if !holders.iter().any(|holder| spools[holder].has_intact(object)) {
                return Err(format!("none of the holders {holders:?} has object {object} intact"));
            }
        }
        Ok(())
    }
}

/// Checks that no object is spooled, and that no spool has an unneeded whole object.
pub(crate) fn check_spools_are_empty(image: &Image, spools: &Spools) -> Result<(), String> {
    if let Some((object, parked)) = image.backlog().next() {
        return Err(format!("object {object} is still parked on {:?}", parked.holders));
    }
    for (node, copies) in spools {
        if let Some(object) = copies.whole.iter().find(|object| !may_be_committed(image, **object)) {
            return Err(format!("node {node} keeps a copy of object {object} that nobody needs"));
        }
    }
    Ok(())
}

/// No spool has an excerpt of an object that is gone.
pub(crate) fn check_excerpts(image: &Image, spools: &Spools) -> Result<(), String> {
    let is_needed = |object: ObjectId| {
        matches!(image.object(object), Some(ObjectState::Committed { .. })) || may_be_committed(image, object)
    };
    for (node, copies) in spools {
        if let Some(object) = copies.excerpts.iter().find(|object| !is_needed(**object)) {
            return Err(format!("node {node} keeps an excerpt of object {object}, which is gone"));
        }
    }
    Ok(())
}
