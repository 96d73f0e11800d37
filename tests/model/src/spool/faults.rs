//! Faults of brokers and their disks.

use super::state::{OnDisk, Spool};
use super::{Action, MIN_COPIES, SpoolModel, metadata};

pub(super) fn possible(model: &SpoolModel, state: &Spool, actions: &mut Vec<Action>) {
    let may_lose = state.losses < model.losses && (state.losses == 0 || is_restored(state));
    for broker in model.present(state) {
        actions.push(Action::Crash(broker));
        if may_lose && state.disks[broker] == OnDisk::Intact {
            actions.extend([Action::LoseDisk(broker), Action::Rot(broker)]);
        }
        let holds = state.holders().has(broker);
        if holds && (may_lose || model.hasty) && metadata::may_forget(model, state, broker, 1) {
            actions.push(Action::ForgetDead(broker));
        }
    }
}

/// Whether enough holders are listed, all have intact copies, and no current proposal contradicts that. Late
/// and duplicate proposals are ignored.
fn is_restored(state: &Spool) -> bool {
    state.sound() == state.holders()
        && state.sound().count() >= MIN_COPIES
        && state.drops.current.count() == 0
        && state.parks.current.each().all(|broker| state.disks[broker] == OnDisk::Intact)
}

/// Unsynced data is lost, and the previous process's DropCopies is rejected.
pub(super) fn crash(next: &mut Spool, broker: usize) {
    if next.disks[broker] == OnDisk::Unsynced {
        next.disks[broker] = OnDisk::Nothing;
    }
    next.drops.current = next.drops.current.without(broker);
    next.drops.outdated = next.drops.outdated.without(broker);
}

pub(super) fn lose_disk(next: &mut Spool, broker: usize) {
    next.losses += 1;
    next.disks[broker] = OnDisk::Nothing;
    crash(next, broker);
}

pub(super) fn rot(next: &mut Spool, broker: usize) {
    next.losses += 1;
    next.disks[broker] = OnDisk::Rotten;
}

pub(super) fn forget_dead(model: &SpoolModel, next: &mut Spool, broker: usize) {
    next.losses += u8::from(!model.hasty);
    metadata::forget(next, broker);
}
