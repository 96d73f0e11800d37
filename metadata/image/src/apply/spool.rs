//! Tracks the brokers that hold replicas of spooled (parked) objects, until the objects are in the store.

use std::sync::Arc;

use aquifer_types::NodeId;

use super::{check_count, check_epoch};
use crate::command::{DropCopies, MarkStored, Outcome, ParkObject};
use crate::entities::{ObjectState, Parked};
use crate::image::Image;
use crate::limits::{MAX_OBJECTS_PER_COMMAND, MAX_SEGMENT_MEMBERS};
use crate::rejection::Rejection;

pub(super) fn park(image: &mut Image, command: &ParkObject) -> Result<Outcome, Rejection> {
    let ParkObject { node, broker_epoch, object, size_bytes, ref holders, seen } = *command;
    check_epoch(image, node, broker_epoch)?;
    check_count("spool replicas of an object", holders.len(), 1, MAX_SEGMENT_MEMBERS + 1)?;
    if let Some(&node) = holders.iter().find(|holder| image.broker(**holder).is_none()) {
        return Err(Rejection::UnknownBroker { node });
    }
    let mut parked = match (image.parked(object), image.object(object)) {
        (Some(parked), _) if parked.changed_at > seen => return Ok(Outcome::Done),
        (Some(parked), _) => Parked { changed_at: image.applied, ..parked.clone() },
        (None, Some(&ObjectState::Prepared { node: owner, broker_epoch: owner_epoch, .. })) => {
            if (owner, owner_epoch) != (node, broker_epoch) {
                return Err(Rejection::ForeignObject { object, owner, owner_epoch });
            }
            Parked { size_bytes, holders: Vec::new(), changed_at: image.applied }
        }
        // The object is already in the store, or its commit will be rejected.
        (None, _) => return Ok(Outcome::Done),
    };
    for holder in holders {
        if !parked.holders.contains(holder) {
            parked.holders.push(*holder);
        }
    }
    image.parked.insert(object, Arc::new(parked));
    Ok(Outcome::Done)
}

pub(super) fn drop_copies(image: &mut Image, command: &DropCopies) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    check_count("spool replicas to drop", command.objects.len(), 0, MAX_OBJECTS_PER_COMMAND)?;
    for object in &command.objects {
        if let Some(parked) = image.parked.get_mut(object).filter(|parked| parked.changed_at <= command.seen)
        {
            let parked = Arc::make_mut(parked);
            parked.holders.retain(|holder| *holder != command.node);
            parked.changed_at = image.applied;
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn mark_stored(image: &mut Image, command: &MarkStored) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    // A prepared object could be parked again by a command that comes late.
    if matches!(image.object(command.object), Some(ObjectState::Committed { .. })) {
        image.parked.remove(&command.object);
    }
    Ok(Outcome::Done)
}

/// The number of spooled objects that prevent unregistering `node`. A live broker waits until each object has
/// two other replicas. A dead broker waits only for objects without a live replica.
pub(super) fn needing(image: &Image, node: NodeId) -> usize {
    let wanted = if image.is_live(node) { 2 } else { 1 };
    let needs = |parked: &Parked| {
        let others = parked.holders.iter().filter(|holder| **holder != node && image.is_live(**holder));
        parked.holders.contains(&node) && others.count() < wanted
    };
    image.backlog().filter(|(_, parked)| needs(parked)).count()
}

/// Removes an unregistered broker from the replica lists of all spooled objects.
pub(super) fn forget_holder(image: &mut Image, node: NodeId) {
    let held = image.all_parked().filter(|(_, parked)| parked.holders.contains(&node));
    for object in held.map(|(object, _)| object).collect::<Vec<_>>() {
        let parked = image.parked.get_mut(&object).expect("just listed");
        Arc::make_mut(parked).holders.retain(|holder| *holder != node);
    }
}
