//! Store generations: a counter that is kept in both the image and the object store, so that neither can be replaced by an older copy
//! unnoticed.
//!
//! ```text
//!   ReserveGeneration ──> a broker writes the generation to the store ──> ConfirmGeneration
//! ```
//!
//! The image knows a generation before the store does. So a generation in the store that is newer than the confirmed one, and is not the
//! pending one, was written by a cluster with other metadata.

use aquifer_types::{BrokerEpoch, NodeId, ObjectId, StoreId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::entities::ObjectState;
use crate::image::Image;

/// One generation of the object store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Generation {
    /// Increases with each generation, from 1.
    pub number: u64,
    /// The incarnation of the broker that reserved it. Two copies of the metadata may reserve the same number, but not the same token.
    pub token: Uuid,
}

/// The generations that the metadata knows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Generations {
    /// The newest generation that the store is known to have.
    pub confirmed: Option<Generation>,
    /// The next generation, which the store may already have.
    pub pending: Option<Generation>,
}

impl Generations {
    /// The number of the confirmed generation, or 0 if there is none.
    pub fn confirmed_number(&self) -> u64 {
        self.confirmed.map_or(0, |generation| generation.number)
    }

    /// The highest number that was reserved, or 0 if there is none.
    pub fn reserved_number(&self) -> u64 {
        self.pending.map_or(self.confirmed_number(), |generation| generation.number)
    }

    /// Whether a generation in the store proves that other metadata has used the store since the confirmed generation.
    pub fn is_superseded_by(&self, found: Generation) -> bool {
        found.number >= self.confirmed_number() && ![self.confirmed, self.pending].contains(&Some(found))
    }
}

/// See [`Command::ReserveGeneration`](crate::Command::ReserveGeneration). Changes nothing unless the number is higher than all reserved ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReserveGeneration {
    /// The proposer.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The number of the new generation.
    pub number: u64,
}

/// See [`Command::ConfirmGeneration`](crate::Command::ConfirmGeneration). Changes nothing unless the generation is the pending one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfirmGeneration {
    /// The proposer, which need not be the broker that reserved the generation.
    pub node: NodeId,
    /// Its registration.
    pub broker_epoch: BrokerEpoch,
    /// The generation that the store has.
    pub generation: Generation,
}

impl Image {
    /// The generations of the object store. There are none below [`Level::GENERATIONS`](crate::Level::GENERATIONS).
    pub fn generations(&self) -> Generations {
        self.generations
    }

    /// The id of the cluster's object store, once a broker has reported one.
    pub fn store_id(&self) -> Option<StoreId> {
        self.store
    }

    /// Whether any stream has a range in a committed object.
    pub fn has_ranges(&self) -> bool {
        self.range_count() > 0
    }

    /// Whether the store must have this object: it is committed, and not in the spool.
    pub fn is_stored(&self, id: ObjectId) -> bool {
        matches!(self.object(id), Some(ObjectState::Committed { .. })) && self.parked(id).is_none()
    }

    /// The objects that the current store must have, newest first.
    pub fn newest_stored(&self) -> impl Iterator<Item = ObjectId> {
        let committed =
            self.objects.iter().rev().filter(|(_, state)| matches!(state, ObjectState::Committed { .. }));
        let first = self.store_copy().map_or(ObjectId(0), |copy| copy.end);
        committed
            .map(|(id, _)| *id)
            .take_while(move |id| *id >= first)
            .filter(|id| self.parked(*id).is_none())
    }

    /// The number of committed objects, including those in the spool.
    pub fn committed_object_count(&self) -> usize {
        self.objects.len() - self.prepared.len() - self.marked.len() - self.held.marked
    }
}
