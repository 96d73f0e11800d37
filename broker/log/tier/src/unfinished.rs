//! The objects whose writing has failed. They expire after an hour, but an erasure cannot wait for that.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::ObjectState;
use aquifer_types::ObjectId;
use parking_lot::Mutex;

use crate::Context;

/// The prepared objects that this process will not commit.
#[derive(Debug, Default)]
pub struct Unfinished(Mutex<BTreeSet<ObjectId>>);

impl Unfinished {
    /// Whether this process has stopped writing an object.
    pub fn contains(&self, object: ObjectId) -> bool {
        self.0.lock().contains(&object)
    }
}

impl Context {
    /// Notes that this process has stopped writing an object. It has no effect if the object was committed.
    pub fn stop_writing(&self, object: ObjectId) {
        let (image, mut objects) = (self.metadata.image(), self.unfinished.0.lock());
        objects.insert(object);
        objects.retain(|object| matches!(image.object(*object), Some(ObjectState::Prepared { .. })));
    }
}

/// Calls [`Context::stop_writing`] when it is dropped.
#[derive(Debug)]
pub struct Writing(Arc<Context>, ObjectId);

impl Writing {
    /// For a prepared object.
    pub fn new(context: &Arc<Context>, object: ObjectId) -> Self {
        Self(Arc::clone(context), object)
    }
}

impl Drop for Writing {
    fn drop(&mut self) {
        self.0.stop_writing(self.1);
    }
}
