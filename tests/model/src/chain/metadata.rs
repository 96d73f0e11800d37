//! The commands that the quorum's state machine accepts and rejects, modelled on `aquifer_image::apply`.

use super::state::{Chain, HandOver, Leader, Meta, Object, Range, Segment, Tail};
use super::{Action, Bug, ChainModel, RECOVERERS};

/// The record value that only the heir writes.
const HEIRS: u8 = 99;

pub(super) fn possible(model: &ChainModel, state: &Chain, actions: &mut Vec<Action>) {
    if state.owner.offloading.is_some() {
        actions.push(Action::Offload);
    }
    if state.owner.rolling.is_some() {
        actions.push(Action::Rolled);
    }
    if state.handing_over.is_some() {
        actions.push(Action::HandOver);
    }
    if state.moving != 0 {
        actions.push(Action::Withdraw);
    } else if state.leader == Leader::Owner && state.moves < model.moves {
        actions.push(Action::Move);
    }
    if !state.fenced && state.fences < model.fences {
        actions.push(Action::Fence);
    }
    if !state.owner.runs && state.restarts < model.restarts {
        actions.push(Action::Register);
    }
    if state.leader == Leader::Heir && !state.committed.contains(&HEIRS) {
        actions.push(Action::HeirAppends);
    }
    actions.extend((0..RECOVERERS).filter(|&by| state.found[by].is_some()).map(Action::TakeOver));
    for by in (0..RECOVERERS).filter(|&by| model.parts && state.found[by].is_some()) {
        actions.extend([Action::CommitRecovered(by), Action::EndSegments(by)]);
    }
}

pub(super) fn fence(model: &ChainModel, next: &mut Chain) {
    next.fences += 1;
    next.fenced = true;
    seal_segments(next);
    if model.has(Bug::LeadsOnceFenced) && next.leader == Leader::Owner {
        lead(next);
    }
}

pub(super) fn start_move(next: &mut Chain) {
    next.moves += 1;
    next.moving = next.moves;
}

/// Registers a new process. The previous process's segments are sealed, and its proposals are rejected from
/// now on.
pub(super) fn register(next: &mut Chain) {
    next.restarts += 1;
    seal_segments(next);
    next.fenced = false;
    next.epoch = next.entry;
    let owner = &mut next.owner;
    owner.runs = true;
    owner.epoch = next.entry;
    owner.writes = None;
    owner.log.clear();
    owner.high_watermark = 0;
    owner.rolling = None;
    owner.trimmed = 0;
    owner.admits = true;
    // Proposals of the previous process may still be in flight.
}

fn seal_segments(next: &mut Chain) {
    next.entry += 1;
    let at = next.entry;
    for segment in
        next.segments.iter_mut().filter(|segment| !matches!(segment.meta, Meta::Closed(_) | Meta::Gone))
    {
        segment.meta = Meta::Sealing(at);
    }
}

/// Whether the quorum accepts proposals from a process with this epoch.
fn is_current(next: &Chain, epoch: u8) -> bool {
    !next.fenced && epoch == next.epoch
}

pub(super) fn offload(model: &ChainModel, next: &mut Chain) {
    let Some(object) = next.owner.offloading.clone() else { return };
    let current = is_current(next, object.epoch);
    let may = current && next.leader == Leader::Owner;
    if may || model.has(Bug::OffloadsUnderAnOldEpoch) {
        commit(next, &object, current, model.has(Bug::OffloadsUncompared));
    }
    if !current {
        next.owner.offloading = None;
    }
}

/// Adds an object's range to the stream if it continues it.
fn commit(next: &mut Chain, object: &Object, current: bool, uncompared: bool) -> bool {
    let (first, end) = (object.first, object.first + object.records.len() as u8);
    if first != next.end() && !uncompared {
        return false;
    }
    next.committed.truncate(usize::from(first));
    next.committed.extend(&object.records);
    next.ranges.push(Range { first, end, current });
    true
}

pub(super) fn roll(model: &ChainModel, next: &mut Chain) {
    let (Some(end), Some(at)) = (next.owner.rolling, next.owner.writes) else { return };
    let epoch = next.owner.epoch;
    if !is_current(next, epoch) {
        return;
    }
    let halves = model.has(Bug::RollsInTwoEntries);
    let closed = next.segments[at].meta == Meta::Closed(end) && next.segments.len() == at + 1;
    if halves && closed {
        next.segments.push(Segment::opened(epoch, Some(end)));
    } else if next.segments[at].meta == Meta::Open {
        next.segments[at].meta = Meta::Closed(end);
        next.segments[at].rolled_at = Some(end);
        if !halves {
            next.segments.push(Segment::opened(epoch, Some(end)));
        }
    }
}

pub(super) fn hand_over(model: &ChainModel, next: &mut Chain) {
    let Some(HandOver { epoch, asked, end }) = next.handing_over.take() else { return };
    let whole = end == next.end() || model.has(Bug::HandsOverUncompared);
    if is_current(next, epoch) && next.leader == Leader::Owner && asked == next.moving && whole {
        lead(next);
    }
}

fn lead(next: &mut Chain) {
    next.leader = Leader::Heir;
    next.moving = 0;
    next.led_from = Some(next.end());
}

/// The heir appends at the end of the stream. The other invariants check that this is safe.
pub(super) fn heir_appends(next: &mut Chain) {
    let first = next.end();
    commit(next, &Object { epoch: 0, first, records: vec![HEIRS] }, true, false);
}

/// Whether the recoverer names all segments that are left, each with its current seal or its decided end.
fn segments_fit(model: &ChainModel, state: &Chain, tail: &Tail) -> bool {
    let named = tail.ends.iter().map(|&(at, ..)| at);
    let fits = tail.ends.iter().all(|&(at, sealed, end)| match state.segments[at].meta {
        Meta::Open | Meta::Gone => false,
        Meta::Sealing(entry) => sealed == Some(entry),
        Meta::Closed(decided) => decided == end,
    });
    fits && (named.eq(state.left()) || model.has(Bug::TakesOverNewestOnly))
}

/// Commits the stream's records and leaves the segments as they are. After a rejection, the recoverer starts again.
pub(super) fn commit_recovered(model: &ChainModel, next: &mut Chain, by: usize) {
    let Some(mut tail) = next.found[by].take_if(|tail| !tail.object.records.is_empty()) else { return };
    let fits = segments_fit(model, next, &tail) || model.has(Bug::CommitsLatePart);
    if fits && next.leader == Leader::Owner && commit(next, &tail.object, true, false) {
        tail.object.records.clear();
        next.found[by] = Some(tail);
    }
}

/// A takeover whose entry is too full to assign the partition's leader.
pub(super) fn end_segments(model: &ChainModel, next: &mut Chain, by: usize) {
    if let Some(tail) = &mut next.found[by] {
        tail.to_heir = false;
        if model.has(Bug::EndsBeforeItsParts) {
            tail.object.records.clear();
        }
    }
    take_over(model, next, by);
}

/// Applies a takeover only if its seals are current, it covers all abandoned segments, and its object
/// continues the stream.
pub(super) fn take_over(model: &ChainModel, next: &mut Chain, by: usize) {
    let Some(tail) = next.found[by].take() else { return };
    let fits = segments_fit(model, next, &tail);
    let leads = next.leader == Leader::Owner;
    let may_move = leads && (next.fenced || model.has(Bug::MovesFromTheLiving));
    if !fits || tail.to_heir && !may_move || !tail.object.records.is_empty() && !leads {
        return;
    }
    if !tail.object.records.is_empty() && !commit(next, &tail.object, true, false) {
        return;
    }
    for (at, ..) in tail.ends {
        next.segments[at].meta = Meta::Gone;
    }
    if tail.to_heir {
        lead(next);
    }
}
