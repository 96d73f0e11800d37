//! A change of the object store.
//!
//! ```text
//!   Add ──> Confirm by each broker ──> Switch ──> Copy, Copied … ──> Detach
//!                                        ^  │
//!                                        └──┘ another switch reverses the direction
//! ```
//!
//! All writes go to the current store, [`Image::store_id`]. After a switch, an older object is in the other store or in both.

use std::collections::BTreeMap;

use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId, StoreId};
use serde::{Deserialize, Serialize};

use crate::{Image, ObjectState};

/// Objects are divided by id into this many lanes, which different brokers copy independently.
pub const COPY_LANES: usize = 64;

/// The second store of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreChange {
    /// The store that is not the current one. A store from before store ids has the default id.
    pub other: StoreId,
    /// The broker processes that can write to it.
    pub confirmed: BTreeMap<NodeId, BrokerEpoch>,
    /// The copy to the current store; `None` before the first switch.
    pub copy: Option<StoreCopy>,
}

/// The progress of the copy from the other store to the current one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCopy {
    /// The entry that began this pass over the objects.
    pub pass: LogIndex,
    /// Objects from this id on were written to the current store.
    pub end: ObjectId,
    /// For each lane, the id below which its objects are copied.
    pub lanes: Vec<ObjectId>,
    /// The rate limit of the whole cluster. With 0, the copy has not started or is paused.
    pub bytes_per_second: u64,
}

impl StoreCopy {
    /// Whether all lanes have reached the end.
    pub fn is_complete(&self) -> bool {
        self.lanes.iter().all(|next| *next >= self.end)
    }

    /// The lane of an object. The hash spreads ids that follow a pattern, such as every fourth one.
    pub fn lane_of(object: ObjectId) -> usize {
        (object.get().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % COPY_LANES
    }
}

impl Image {
    /// The change of the store that is in progress.
    pub fn store_change(&self) -> Option<&StoreChange> {
        self.recovery.store_change.as_ref()
    }

    /// The copy between the stores, from the first switch until the other store is detached.
    pub fn store_copy(&self) -> Option<&StoreCopy> {
        self.store_change()?.copy.as_ref()
    }

    /// The entry of the last switch between stores, or 0 if there has been none.
    pub fn store_switched_at(&self) -> LogIndex {
        self.recovery.store_switched_at
    }

    /// Whether a second store is attached, or the cluster has ever switched stores. Only a switch changes the current store then.
    pub fn has_had_second_store(&self) -> bool {
        self.store_change().is_some() || self.store_switched_at() > LogIndex(0)
    }

    /// The live brokers that have not confirmed that they can write to the other store.
    pub fn unconfirmed_brokers(&self) -> Vec<NodeId> {
        let Some(change) = self.store_change() else { return Vec::new() };
        let live = self.brokers().filter(|broker| broker.is_live());
        let unconfirmed = live.filter(|broker| change.confirmed.get(&broker.node) != Some(&broker.epoch));
        unconfirmed.map(|broker| broker.node).collect()
    }

    /// The objects from `from` on that the cluster or its restore point needs, by id and with their sizes. Spooled ones are included.
    pub fn needed_objects(&self, from: ObjectId) -> impl DoubleEndedIterator<Item = (ObjectId, u64)> {
        self.objects_and_marked(from, |object| self.is_protected(object))
    }

    /// The same, together with the objects that kept points hold.
    pub fn objects_to_copy(&self, from: ObjectId) -> impl Iterator<Item = (ObjectId, u64)> {
        self.objects_and_marked(from, |object| self.is_protected(object) || self.is_held(object))
    }

    fn objects_and_marked(
        &self,
        from: ObjectId,
        includes_marked: impl Fn(ObjectId) -> bool,
    ) -> impl DoubleEndedIterator<Item = (ObjectId, u64)> {
        self.objects.range(from..).filter_map(move |(id, state)| match *state {
            ObjectState::Committed { commit, .. } => Some((*id, commit.size_bytes)),
            ObjectState::Marked { commit: Some(commit), .. } if includes_marked(*id) => {
                Some((*id, commit.size_bytes))
            }
            ObjectState::Marked { .. } | ObjectState::Prepared { .. } => None,
        })
    }
}
