//! The process that writes the object: to the store, to brokers, or to both.

use super::state::{Brokers, Bytes, Meta, OnDisk, Spool, View};
use super::{Action, Bug, MIN_COPIES, SpoolModel};

pub(super) fn possible(model: &SpoolModel, state: &Spool, actions: &mut Vec<Action>) {
    let writer = &state.writer;
    // A PUT can take effect even after the writer has abandoned it.
    if writer.puts {
        actions.push(Action::Land(Bytes::Right));
    }
    if writer.commits || state.meta != Meta::Prepared {
        return;
    }
    actions.push(Action::Put);
    for broker in model.present(state) {
        if matches!(state.disks[broker], OnDisk::Nothing | OnDisk::Rotten) {
            actions.push(Action::Send(broker));
        }
        if super::holder::answers(model, state, broker) {
            actions.push(Action::Answer(broker));
        }
    }
    // A proposal that names a removed broker is rejected permanently, so the writer proposes other holders.
    let refused = |holders: Brokers| holders.each().any(|holder| state.forgotten.has(holder));
    if writer.parks.is_none_or(refused) {
        actions.push(Action::AskPark);
    }
    if may_commit(model, state) {
        actions.push(Action::AskCommit);
    }
}

/// Whether the writer may have learned that its PUT or its ParkObject took effect.
fn may_commit(model: &SpoolModel, state: &Spool) -> bool {
    let put = state.store == Some(Bytes::Right) || model.has(Bug::CommitsBeforePut);
    let parked = state.shows(View::Parked) || model.has(Bug::CommitsBeforeParked);
    state.writer.puts && put || state.writer.parks.is_some() && parked
}

pub(super) fn propose_park(model: &SpoolModel, next: &mut Spool) {
    let mut holders = next.writer.answered;
    if next.writer.parks.is_some() {
        holders = next.forgotten.each().fold(holders, Brokers::without);
    }
    if holders.count() >= if model.has(Bug::ParksTooFew) { 1 } else { MIN_COPIES } {
        next.writer.parks = Some(holders);
    }
}

pub(super) fn propose_commit(next: &mut Spool) {
    next.writer.commits = true;
    next.writer.answered = Brokers::default();
}
