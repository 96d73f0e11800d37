//! The invariants, and the states that must be reachable.

use stateright::Property;

use super::state::{Brokers, Bytes, Meta, OnDisk, Spool, View};
use super::{MIN_COPIES, SpoolModel};

pub(super) fn properties() -> Vec<Property<SpoolModel>> {
    invariants().into_iter().chain(reached()).collect()
}

fn invariants() -> Vec<Property<SpoolModel>> {
    vec![
        Property::always("R: a committed, parked object is intact on a listed holder", |_, state: &Spool| {
            !state.is_read_from_holders() || state.sound().count() > 0
        }),
        Property::always("M: before any loss it is intact on enough listed holders", |_, state: &Spool| {
            !state.is_read_from_holders() || state.losses > 0 || state.sound().count() >= MIN_COPIES
        }),
        Property::always(
            "S: what is committed and not parked is in the store, with the right bytes",
            |_, state: &Spool| {
                state.meta != Meta::Committed || state.parked.is_some() || state.store == Some(Bytes::Right)
            },
        ),
        Property::always("U: what counted as stored is never parked again", |_, state: &Spool| {
            state.parked.is_none() || !state.marked_stored && !state.shows(View::Stored)
        }),
    ]
}

fn reached() -> Vec<Property<SpoolModel>> {
    vec![
        // A reader whose image still shows the object as spooled must therefore try the store if no holder
        // has it.
        Property::sometimes("parked, stored by a mover, and all copies deleted", |_, state: &Spool| {
            state.marked_stored && !state.writer.puts && has_no_copy(state) && state.losses == 0
        }),
        Property::sometimes("committed after its PUT while ParkObject is on its way", |_, state: &Spool| {
            state.shows(View::Stored) && state.writer.parks.is_some() && !state.shows(View::Parked)
        }),
        Property::sometimes("the copies of a fenced writer are deleted", |_, state: &Spool| {
            let answered = state.writer.answered.count() >= MIN_COPIES;
            state.meta == Meta::Prepared && answered && has_no_copy(state) && state.losses == 0
        }),
        Property::sometimes("a copy is lost, and only the last one is read", |model: &SpoolModel, state| {
            model.losses == 0 || is_only_parked(state) && state.losses > 0 && state.sound().count() == 1
        }),
        Property::sometimes("a repair lists a new holder", |model: &SpoolModel, state: &Spool| {
            let is_new = |holder| state.writer.parks.is_some_and(|first| !first.has(holder));
            model.losses == 0 || is_only_parked(state) && state.repaired && state.sound().each().any(is_new)
        }),
        Property::sometimes("it outlives all its first holders", |model: &SpoolModel, state: &Spool| {
            let all_lost = |first: Brokers| first.each().all(|it| state.disks[it] == OnDisk::Nothing);
            model.losses < 2 || is_only_parked(state) && state.writer.parks.is_some_and(all_lost)
        }),
        Property::sometimes(
            "a holder leaves while the store is away",
            |model: &SpoolModel, state: &Spool| {
                let held = |broker| state.writer.parks.is_some_and(|first| first.has(broker));
                let left = state.losses == 0 && state.forgotten.each().any(held);
                model.leaves == 0 || is_only_parked(state) && left
            },
        ),
    ]
}

fn has_no_copy(state: &Spool) -> bool {
    state.disks.iter().all(|&disk| disk == OnDisk::Nothing)
}

/// Whether the object is committed and exists only on brokers' disks.
fn is_only_parked(state: &Spool) -> bool {
    state.is_read_from_holders() && state.store.is_none()
}
