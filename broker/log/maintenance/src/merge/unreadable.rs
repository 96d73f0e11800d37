//! The objects that passes leave out, so that they do not hold up the merging of all others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_image::{Image, ObjectState};
use aquifer_types::ObjectId;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Unreadable {
    /// The objects that are damaged or missing, and those in `retry_at`.
    pub(super) objects: BTreeSet<ObjectId>,
    /// Objects whose reads keep failing, such as HDFS files with a block on dead DataNodes.
    retry_at: BTreeMap<ObjectId, Instant>,
    /// The object of the last failed read.
    suspect: Option<ObjectId>,
}

impl Unreadable {
    /// Records a failed read. Returns whether the object is now left out for `pause`, because the previous failure was its own too.
    pub(super) fn read_failed(&mut self, object: ObjectId, pause: Duration) -> bool {
        let is_repeated = self.suspect.replace(object) == Some(object);
        if is_repeated {
            self.objects.insert(object);
            self.retry_at.insert(object, Instant::now() + pause);
        }
        is_repeated
    }

    /// Forgets the objects that are no longer needed, or are due for another attempt.
    pub(super) fn expire(&mut self, image: &Image) {
        let now = Instant::now();
        self.objects.retain(|object| {
            matches!(image.object(*object), Some(ObjectState::Committed { .. }))
                && self.retry_at.get(object).is_none_or(|at| now < *at)
        });
        self.retry_at.retain(|object, _| self.objects.contains(object));
    }
}
