use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Image, ObjectState};
use aquifer_tier::{JOURNAL_FOLDER, object_key};
use aquifer_types::ObjectId;

use super::{Checker, Observation};

/// The journal has the published restore point, and no object is deleted while a point protects it.
#[derive(Debug)]
pub(crate) struct RestorePointsAreKept {
    /// False if the store becomes full: brokers then delete protected objects, because the store cannot take a newer point.
    protects_objects: bool,
    /// The objects that were committed and in the store. A spooled object may be released before it gets there.
    stored: BTreeSet<ObjectId>,
}

impl RestorePointsAreKept {
    pub(crate) fn new(protects_objects: bool) -> Self {
        Self { protects_objects, stored: BTreeSet::new() }
    }

    fn check_objects(&mut self, image: &Image, stored: &BTreeMap<String, u64>) -> Result<(), String> {
        self.stored.retain(|id| {
            image.is_protected(*id) || matches!(image.object(*id), Some(ObjectState::Committed { .. }))
        });
        let is_lost = |id: &&ObjectId| image.is_protected(**id) && !stored.contains_key(&object_key(**id));
        if let Some(id) = self.stored.iter().find(is_lost) {
            return Err(format!("object {id} is protected, and was deleted"));
        }
        let committed = image.objects().filter(|(_, state)| matches!(state, ObjectState::Committed { .. }));
        self.stored.extend(committed.map(|(id, _)| id).filter(|id| image.parked(*id).is_none()));
        Ok(())
    }
}

impl Checker for RestorePointsAreKept {
    fn name(&self) -> &'static str {
        "restore points are kept"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Spools { image, stored, .. } = *observation else { return Ok(()) };
        if let Some(point) = image.restore_point() {
            check_journal(point.id.get(), stored)?;
        }
        if self.protects_objects { self.check_objects(image, stored) } else { Ok(()) }
    }
}

/// The store has the object of a point, and the whole image that this object builds on.
fn check_journal(point: u64, stored: &BTreeMap<String, u64>) -> Result<(), String> {
    let prefix = format!("{JOURNAL_FOLDER}/{point:020}.");
    let kind = stored.range(prefix.clone()..).next().and_then(|(key, _)| key.strip_prefix(&prefix));
    let kind = kind.ok_or_else(|| format!("point {point} is published, and is not in the journal"))?;
    match kind.strip_prefix("since-") {
        Some(base) if !stored.contains_key(&format!("{JOURNAL_FOLDER}/{base}.full")) => {
            Err(format!("point {point} builds on point {base}, which is not in the journal"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_without_its_object_or_its_base_is_reported() {
        let (base, delta) = (format!("{:020}.full", 4), format!("{:020}.since-{:020}", 7, 4));
        let journal = |names: &[&String]| -> BTreeMap<_, _> {
            names.iter().map(|name| (format!("{JOURNAL_FOLDER}/{name}"), 1)).collect()
        };
        assert_eq!(check_journal(7, &journal(&[&base, &delta])), Ok(()));
        assert!(check_journal(7, &journal(&[&delta])).is_err());
        assert!(check_journal(5, &journal(&[&base, &delta])).is_err());
    }
}
