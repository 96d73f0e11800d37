//! The commands that the quorum's state machine accepts and rejects.

use super::state::{Brokers, Meta, OnDisk, Proposals, Spool};
use super::{Action, Bug, MIN_COPIES, SpoolModel};

pub(super) fn possible(model: &SpoolModel, state: &Spool, actions: &mut Vec<Action>) {
    if state.writer.parks.is_some() {
        actions.push(Action::Park);
    }
    if state.writer.commits {
        actions.push(Action::Commit);
    }
    if state.marks {
        actions.push(Action::MarkStored);
    }
    if state.meta == Meta::Prepared {
        actions.push(Action::Fence);
    }
    actions.push(Action::Mark);
    actions.extend(state.parks.current.and(state.parks.outdated).each().map(Action::Add));
    actions.extend(state.parks.current.each().map(Action::Refuse));
    actions.extend(state.drops.current.and(state.drops.outdated).each().map(Action::Drop));
    let others = if model.has(Bug::ForgetsWithOneOther) { 1 } else { MIN_COPIES };
    let leaving = model.present(state).filter(|&broker| may_forget(model, state, broker, others));
    actions.extend(leaving.map(Action::Forget));
}

/// Whether a broker is not a holder, or the given number of other holders exist.
pub(super) fn may_forget(model: &SpoolModel, state: &Spool, broker: usize, others: usize) -> bool {
    let needed = state.holders().has(broker) && state.holders().without(broker).count() < others;
    state.forgotten.count() < model.leaves && (!needed || model.has(Bug::ForgetsTheLastHolder))
}

/// The writer's ParkObject creates the entry. If the entry already exists, the proposal is outdated.
pub(super) fn park(model: &SpoolModel, next: &mut Spool) {
    let Some(holders) = next.writer.parks.filter(|_| !next.writer.fenced) else { return };
    let takes = match (next.parked, next.meta) {
        (Some(_), _) => model.has(Bug::ParksUncompared),
        (None, Meta::Prepared) => true,
        (None, Meta::Committed) => model.has(Bug::ParksAgain),
        (None, Meta::Marked) => false,
    };
    if takes {
        list(model, next, holders);
    }
}

/// A ParkObject from any other broker only adds to an existing entry.
pub(super) fn add(model: &SpoolModel, next: &mut Spool, broker: usize) {
    if next.parked.is_some() {
        list(model, next, Brokers::default().with(broker));
    }
}

fn list(model: &SpoolModel, next: &mut Spool, holders: Brokers) {
    if holders.each().all(|holder| !next.forgotten.has(holder)) || model.has(Bug::ParksOnTheForgotten) {
        change(model, next, Some(next.holders().and(holders)));
    }
}

pub(super) fn drop_copies(model: &SpoolModel, next: &mut Spool, broker: usize) {
    change(model, next, next.parked.map(|holders| holders.without(broker)));
}

/// Writes the entry, even if its holders are unchanged. This makes all proposals in flight outdated.
fn change(model: &SpoolModel, next: &mut Spool, parked: Option<Brokers>) {
    let outdate = |proposals: Proposals, bug| {
        let outdated = proposals.outdated.and(proposals.current);
        if model.has(bug) { Proposals { outdated, ..Proposals::default() } } else { Proposals::default() }
    };
    next.parked = parked;
    next.parks = outdate(next.parks, Bug::ParksUncompared);
    next.drops = outdate(next.drops, Bug::DropsUncompared);
}

pub(super) fn commit(next: &mut Spool) {
    if next.meta == Meta::Prepared && !next.writer.fenced {
        next.meta = Meta::Committed;
    }
}

pub(super) fn mark_stored(model: &SpoolModel, next: &mut Spool) {
    if next.parked.is_some() && (next.meta == Meta::Committed || model.has(Bug::MarksUncommitted)) {
        next.marked_stored = true;
        change(model, next, None);
    }
}

pub(super) fn mark(model: &SpoolModel, next: &mut Spool) {
    next.meta = Meta::Marked;
    change(model, next, None);
}

/// Removes the broker from the holders, and discards its disk.
pub(super) fn forget(next: &mut Spool, broker: usize) {
    next.forgotten = next.forgotten.with(broker);
    next.parked = next.parked.map(|holders| holders.without(broker));
    next.disks[broker] = OnDisk::Nothing;
    super::faults::crash(next, broker);
}
