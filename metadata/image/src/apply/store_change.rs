//! The steps of a change of the object store.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_types::{ObjectId, StoreId};

use super::{check_epoch, objects};
use crate::{
    COPY_LANES, ChangeStore, Generation, Generations, Image, Outcome, Rejection, StoreChange, StoreCopy,
    StoreStep,
};

pub(super) fn change(image: &mut Image, command: &ChangeStore) -> Result<Outcome, Rejection> {
    let ChangeStore { node, broker_epoch, step } = *command;
    check_epoch(image, node, broker_epoch)?;
    let at = image.applied;
    match step {
        StoreStep::Add(store) => add(image, store)?,
        StoreStep::Confirm(store) => {
            if let Some(change) = image.recovery.store_change.as_mut().filter(|it| it.other == store) {
                change.confirmed.insert(node, broker_epoch);
            }
        }
        StoreStep::Switch { to, generation, now_ms } => switch(image, to, generation, now_ms)?,
        StoreStep::Copy { bytes_per_second, again } => {
            let copy = copy_mut(image).ok_or_else(|| {
                refused("there is nothing to copy before a switch; run `aquifer store switch` first")
            })?;
            copy.bytes_per_second = bytes_per_second;
            if again {
                copy.pass = at;
                copy.lanes.fill(ObjectId(0));
            }
        }
        StoreStep::Copied { pass, lanes, next } => {
            let copy = copy_mut(image).filter(|copy| copy.pass == pass);
            let all = copy.into_iter().flat_map(|copy| (0..COPY_LANES).zip(&mut copy.lanes));
            for (_, copied) in all.filter(|(lane, _)| lanes & (1 << lane) != 0) {
                *copied = next.max(*copied);
            }
        }
        StoreStep::Detach { store, accept_loss } => detach(image, store, accept_loss)?,
    }
    Ok(Outcome::Done)
}

fn add(image: &mut Image, store: StoreId) -> Result<(), Rejection> {
    if store == image.store.unwrap_or_default() {
        return Err(refused("the store is already the current store, or is a copy of it"));
    }
    match image.store_change() {
        Some(change) if change.other == store => {}
        Some(change) if change.copy.is_some() => {
            return Err(refused("another change of the store is in progress; see `aquifer store status`"));
        }
        _ => {
            let change = StoreChange { other: store, confirmed: BTreeMap::new(), copy: None };
            image.recovery.store_change = Some(change);
        }
    }
    Ok(())
}

fn switch(
    image: &mut Image,
    to: StoreId,
    generation: Option<Generation>,
    now_ms: i64,
) -> Result<(), Rejection> {
    let from = image.store.unwrap_or_default();
    match image.store_change() {
        Some(_) if from == to => return Ok(()),
        Some(change) if change.other == to => {}
        _ => return Err(refused("the store has not been added; run `aquifer store add` first")),
    }
    if let Some(node) = image.unconfirmed_brokers().first() {
        return Err(refused(format!(
            "broker {node} has not confirmed that it can write to the other store; check its store.secondary.* options and its log"
        )));
    }
    if image.generations.pending.or(image.generations.confirmed) != generation {
        return Err(refused("the store generation changed during the switch; try again"));
    }

    // A store that rejects writes leaves a generation pending, and the cluster must be able to leave such a store.
    image.generations = Generations { confirmed: generation, pending: None };
    image.store = Some(to).filter(|to| *to != StoreId::default());
    for node in image.brokers.keys().copied().collect::<Vec<_>>() {
        let broker = Arc::make_mut(image.brokers.get_mut(&node).expect("just listed"));
        broker.store = broker.store.and(image.store);
    }
    // An object that is prepared later is written by a broker that knows of the switch.
    objects::expire_until(image, i64::MAX, now_ms);
    image.recovery.points.abandon();
    image.recovery.store_switched_at = image.applied;
    let (pass, end) = (image.applied, image.next_object());
    let change = image.recovery.store_change.as_mut().expect("it was checked");
    change.other = from;
    change.copy = Some(StoreCopy { pass, end, lanes: vec![ObjectId(0); COPY_LANES], bytes_per_second: 0 });
    Ok(())
}

fn detach(image: &mut Image, store: StoreId, accept_loss: bool) -> Result<(), Rejection> {
    let Some(change) = image.store_change() else { return Ok(()) };
    if change.other != store {
        return Err(refused("the stores were switched meanwhile; see `aquifer store status`"));
    }
    if let Some(copy) = change.copy.as_ref().filter(|_| !accept_loss) {
        if !copy.is_complete() {
            return Err(refused("the copy is not complete; run `aquifer store copy` first"));
        }
        if image.restore_point().is_some_and(|point| point.id < image.store_switched_at()) {
            return Err(refused("the current store has no restore point yet; try again in a minute"));
        }
    }
    image.recovery.store_change = None;
    Ok(())
}

fn copy_mut(image: &mut Image) -> Option<&mut StoreCopy> {
    image.recovery.store_change.as_mut()?.copy.as_mut()
}

fn refused(reason: impl Into<String>) -> Rejection {
    Rejection::Precondition { reason: reason.into() }
}
