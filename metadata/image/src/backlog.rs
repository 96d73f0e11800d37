//! Queries that let a broker follow the spooled objects without visiting all of them.

use std::collections::BTreeSet;

use aquifer_types::ObjectId;
use imbl::ordmap::DiffItem;

use crate::image::Image;

impl Image {
    /// The objects whose state or spool replicas differ from an older image. The cost depends on the changes, not on the number of
    /// objects.
    pub fn object_changes(&self, older: &Image) -> BTreeSet<ObjectId> {
        let states = older.objects.diff(&self.objects).map(changed_id);
        states.chain(older.parked.diff(&self.parked).map(changed_id)).collect()
    }
}

fn changed_id<V>(item: DiffItem<'_, '_, ObjectId, V>) -> ObjectId {
    match item {
        DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _) => *id,
    }
}
