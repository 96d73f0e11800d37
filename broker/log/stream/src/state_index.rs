//! An index of the objects that contain certain ranges. It follows the differences between images, so an update costs as much as the
//! changes and not as much as all streams.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_image::{CommittedRange, Image, Stream};
use aquifer_types::{ObjectId, StreamId};

/// Selects the ranges of a stream from the returned offset on, or none of them.
pub(crate) type Selector = fn(&Image, &Stream) -> Option<u64>;

/// The objects that contain the selected ranges of any stream.
pub(crate) struct StateIndex {
    select: Selector,
    image: Arc<Image>,
    /// The first offset of one selected range, for each object and stream.
    ranges: BTreeMap<(ObjectId, StreamId), u64>,
}

impl StateIndex {
    /// An index of an image without streams.
    pub(crate) fn new(select: Selector) -> Self {
        Self { select, image: Arc::new(Image::new()), ranges: BTreeMap::new() }
    }

    /// Updates the index to a newer image.
    pub(crate) fn follow(&mut self, image: &Arc<Image>) {
        let (older, select) = (std::mem::replace(&mut self.image, Arc::clone(image)), self.select);
        let changed: BTreeSet<_> = image.stream_changes(&older).chain(image.range_changes(&older)).collect();
        for id in changed {
            for range in selected(select, &older, id) {
                self.ranges.remove(&(range.object, id));
            }
            self.ranges.extend(selected(select, image, id).map(|range| ((range.object, id), range.first)));
        }
    }

    /// Whether the object contains a selected range.
    pub(crate) fn contains(&self, object: ObjectId) -> bool {
        self.ranges.range((object, StreamId(0))..).next().is_some_and(|((found, _), _)| *found == object)
    }

    /// One selected range of each object, in the order of the objects.
    pub(crate) fn objects(&self) -> impl Iterator<Item = CommittedRange> {
        let after = |object: ObjectId| self.ranges.range((ObjectId(object.get() + 1), StreamId(0))..).next();
        let firsts = std::iter::successors(self.ranges.first_key_value(), move |(key, _)| after(key.0));
        firsts.filter_map(|(&(_, stream), &first)| self.image.range_at(stream, first))
    }
}

fn selected(select: Selector, image: &Image, id: StreamId) -> impl Iterator<Item = CommittedRange> {
    let from = image.stream(id).and_then(|stream| select(image, stream));
    from.into_iter().flat_map(move |from| image.ranges(id, from))
}
