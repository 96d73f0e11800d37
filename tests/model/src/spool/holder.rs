//! A broker with a spool, which keeps, repairs, uploads and deletes its copy according to its own image.

use super::state::{Bytes, OnDisk, Spool, View};
use super::{Action, Bug, SpoolModel};

pub(super) fn possible(model: &SpoolModel, state: &Spool, actions: &mut Vec<Action>) {
    let parked = state.shows(View::Parked);
    let has_source = state.disks.contains(&OnDisk::Intact);
    let deletes = View::ALL.into_iter().find(|&view| state.shows(view) && !keeps(model, state, view));
    for broker in model.present(state) {
        let disk = state.disks[broker];
        match disk {
            OnDisk::Nothing if state.holders().has(broker) => actions.push(Action::AskDrop(broker)),
            OnDisk::Unsynced => actions.push(Action::Sync(broker)),
            OnDisk::Rotten => actions.push(Action::Notice(broker)),
            OnDisk::Nothing | OnDisk::Intact => {}
        }
        if parked && has_source && matches!(disk, OnDisk::Nothing | OnDisk::Rotten) {
            actions.push(Action::Repair(broker));
        }
        // A proposal based on an older image is outdated from the start.
        if state.parked.is_some() && answers(model, state, broker) {
            actions.push(Action::AskAdd(broker));
        }
        if moves(model, state, broker) {
            actions.push(Action::Move(broker));
        }
        actions.extend(deletes.map(|view| Action::Delete(broker, view)));
    }
    for bytes in [Bytes::Right, Bytes::Wrong].into_iter().filter(|&bytes| state.moves[bytes as usize]) {
        actions.push(Action::Land(bytes));
        // Success: this PUT took effect, or the key exists with the same bytes.
        if state.store == Some(bytes) || model.has(Bug::MarksBeforePut) {
            actions.push(Action::AskMarkStored);
        }
    }
}

/// Whether a broker confirms that it has a copy.
pub(super) fn answers(model: &SpoolModel, state: &Spool, broker: usize) -> bool {
    let disk = state.disks[broker];
    disk == OnDisk::Intact || disk == OnDisk::Unsynced && model.has(Bug::AnswersBeforeSync)
}

/// Whether a holder keeps its copy when its image shows this view.
fn keeps(model: &SpoolModel, state: &Spool, view: View) -> bool {
    match view {
        View::Unknown => !model.has(Bug::DeletesTheUnknown),
        View::Prepared => !model.has(Bug::DeletesThePrepared),
        View::Parked => true,
        View::Movable => !(state.marks && model.has(Bug::DeletesAfterPut)),
        View::Abandoned | View::Stored | View::Marked => false,
    }
}

fn moves(model: &SpoolModel, state: &Spool, broker: usize) -> bool {
    let due = state.shows(View::Movable) || state.shows(View::Parked) && model.has(Bug::MarksUncommitted);
    let disk = state.disks[broker];
    due && (disk == OnDisk::Intact || disk == OnDisk::Rotten && model.has(Bug::MovesUnchecked))
}

pub(super) fn repair(next: &mut Spool, to: usize) {
    next.disks[to] = OnDisk::Unsynced;
    next.repaired |= next.losses > 0;
}

pub(super) fn begin_put(next: &mut Spool, by: usize) {
    let bytes = if next.disks[by] == OnDisk::Rotten { Bytes::Wrong } else { Bytes::Right };
    next.moves[bytes as usize] = true;
}
