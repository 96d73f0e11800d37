//! The enabled actions in each state, and their effects.

use super::state::{Answer, Copy, Meta, Roll, Segment, Standing, prefix};
use super::{Bug, SegmentModel};

/// One step of any participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The owner writes the next record and sends it to all copies.
    Write,
    /// This copy receives this record. It also syncs the record, unless a separate sync step matters.
    Take(usize, u8),
    /// This copy syncs what it received.
    Sync(usize),
    /// The owner receives this copy's acknowledgement.
    Hear(usize),
    /// The owner acknowledges the records that enough copies hold.
    Commit,
    /// The owner freezes and asks the quorum to close the segment.
    Roll,
    /// The owner does not learn the outcome of its roll.
    RollUnknown,
    /// The quorum applies the roll.
    RollApplied,
    /// The quorum fences the owner, or its next process registers: a recovery begins.
    Fence,
    /// This recovery seals this copy, which answers.
    Seal(usize, usize),
    /// This recovery reads this copy without sealing it.
    Peek(usize, usize),
    /// This recovery has enough responses, and the quorum accepts the end that it found.
    Close(usize),
    /// The process with this copy dies. Copy 0 is the owner's.
    Crash(usize),
    /// The process with this copy restarts. A restarted owner only serves its copy.
    Restart(usize),
    /// The disk of this copy is lost, or replaced by an empty one.
    Lose(usize),
    /// This record becomes corrupted on this copy's disk.
    Rot(usize, u8),
    /// This copy's disk keeps only this many records, and no seal. With 0, the node has forgotten the segment.
    Shorten(usize, u8),
}

pub(super) fn possible(model: &SegmentModel, state: &Segment, actions: &mut Vec<Action>) {
    owners(model, state, actions);
    for copy in 0..model.copies {
        copies(model, state, copy, actions);
    }
    if !matches!(state.meta, Meta::Closed(_)) && state.recoveries < model.recoveries {
        actions.push(Action::Fence);
    }
    for by in 0..usize::from(state.recoveries) {
        for copy in (0..model.copies).filter(|&copy| state.answers[by][copy].is_none()) {
            actions.push(Action::Seal(by, copy));
            if model.has(Bug::ReadsUnsealed) {
                actions.push(Action::Peek(by, copy));
            }
        }
        actions.push(Action::Close(by));
    }
}

fn owners(model: &SegmentModel, state: &Segment, actions: &mut Vec<Action>) {
    if state.owner_runs {
        if !state.frozen && state.written < model.records {
            actions.push(Action::Write);
        }
        actions.push(Action::Commit);
        if model.rolls && state.roll == Roll::Steady {
            actions.push(Action::Roll);
        }
        if model.has(Bug::ThawsOnUnknown) && state.frozen {
            actions.push(Action::RollUnknown);
        }
    }
    // The proposal may be in flight even if the owner has died.
    if matches!(state.roll, Roll::Asked(_)) && state.meta == Meta::Open {
        actions.push(Action::RollApplied);
    }
}

fn copies(model: &SegmentModel, state: &Segment, copy: usize, actions: &mut Vec<Action>) {
    let it = &state.copies[copy];
    if it.up && !it.lost {
        if it.sealed == 0 && it.standing != Standing::Shut {
            let next = prefix(it.received);
            let all = if model.has(Bug::TakesAnyFrame) { 0..state.written } else { next..(next + 1) };
            let sent = all.filter(|&record| record < state.written && it.received & (1 << record) == 0);
            actions.extend(sent.map(|record| Action::Take(copy, record)));
        }
        if it.synced != it.received {
            actions.push(Action::Sync(copy));
        }
        if state.owner_runs {
            actions.push(Action::Hear(copy));
        }
    }
    if it.up && state.crashes < model.crashes {
        actions.push(Action::Crash(copy));
    }
    if !it.up {
        actions.push(Action::Restart(copy));
    }
    // A shortened copy is covered only if no other node has a faulty disk.
    let may_fail = it.shortened || !state.copies.iter().any(|other| other.shortened);
    if may_fail && !it.lost && state.losses < model.losses {
        actions.push(Action::Lose(copy));
    }
    if model.shortens && !it.up && (it.shortened || !state.copies.iter().any(is_faulty)) {
        actions.extend((0..=it.prefix()).map(|records| Action::Shorten(copy, records)));
    }
    if may_fail && it.rot.is_none() && state.rots < model.rots {
        // A later frame proves that a frame was synced. The last frame gets such a successor after a short
        // idle time.
        let end = if model.last_frame_rots { it.prefix() } else { it.prefix().saturating_sub(1) };
        actions.extend((0..end).map(|record| Action::Rot(copy, record)));
    }
}

fn is_faulty(copy: &Copy) -> bool {
    copy.shortened || copy.lost || copy.rot.is_some()
}

pub(super) fn after(model: &SegmentModel, state: &Segment, action: Action) -> Option<Segment> {
    let mut next = state.clone();
    match action {
        Action::Write => next.written += 1,
        Action::Take(copy, record) => {
            let it = &mut next.copies[copy];
            it.standing = Standing::Open;
            it.received |= 1 << record;
            if !syncs_apart(model) {
                sync(&mut next, copy);
            }
        }
        Action::Sync(copy) => sync(&mut next, copy),
        Action::Hear(copy) => next.copies[copy].acknowledged = acknowledged_prefix(model, state, copy),
        Action::Commit => next.commit = committed(model, state)?,
        Action::Roll => {
            next.roll = Roll::Asked(state.commit);
            next.frozen = !model.has(Bug::RollsUnfrozen);
        }
        Action::RollUnknown => next.frozen = false,
        Action::RollApplied => {
            let Roll::Asked(end) = state.roll else { return None };
            close(&mut next, end);
        }
        Action::Fence => {
            next.recoveries += 1;
            next.meta = Meta::Sealing(next.recoveries);
        }
        Action::Seal(by, copy) => seal(model, &mut next, by, copy)?,
        Action::Peek(by, copy) => {
            next.answers[by][copy] = Some(answer(model, state, copy).filter(|_| state.copies[copy].up)?);
        }
        Action::Close(by) => {
            let end = found(model, state, by)?;
            let fits = state.meta == Meta::Sealing(by as u8 + 1) || model.has(Bug::ClosesUncompared);
            close(&mut next, Some(end).filter(|_| fits)?);
        }
        Action::Crash(copy) => crash(model, &mut next, copy),
        Action::Restart(copy) => restart(model, &mut next, copy),
        Action::Shorten(copy, records) => shorten(&mut next.copies[copy], records),
        Action::Lose(copy) => lose(&mut next, copy),
        Action::Rot(copy, record) => {
            next.copies[copy].rot = Some(record);
            next.rots += 1;
        }
    }
    Some(next)
}

/// Whether receiving and syncing are separate steps, which some bugs need in order to appear.
fn syncs_apart(model: &SegmentModel) -> bool {
    model.has(Bug::AcknowledgesBeforeSync) || model.has(Bug::CountsItselfBeforeSync)
}

fn sync(next: &mut Segment, copy: usize) {
    let it = &mut next.copies[copy];
    it.synced = it.received;
    it.reached = it.reached.max(it.prefix());
}

/// The prefix that a copy acknowledges to the owner.
fn acknowledged_prefix(model: &SegmentModel, state: &Segment, copy: usize) -> u8 {
    let it = &state.copies[copy];
    let early = model.has(Bug::AcknowledgesBeforeSync) || copy == 0 && model.has(Bug::CountsItselfBeforeSync);
    let records = if early { it.received } else { it.synced };
    if model.has(Bug::TakesAnyFrame) { records.count_ones() as u8 } else { prefix(records) }
}

/// The prefix that enough copies hold. As in `Ensemble`, the owner's copy is one of them.
fn committed(model: &SegmentModel, state: &Segment) -> Option<u8> {
    let mut mirrors: Vec<u8> = state.copies[1..model.copies].iter().map(|copy| copy.acknowledged).collect();
    mirrors.sort_unstable_by(|a, b| b.cmp(a));
    let own = state.copies[0].acknowledged;
    let held = if model.needed == 1 { own } else { own.min(mirrors[model.needed - 2]) };
    (!state.frozen && held > state.commit).then_some(held)
}

fn close(next: &mut Segment, end: u8) {
    next.meta = Meta::Closed(end);
    next.decided.get_or_insert(end);
}

/// Seals a copy. The seal is durable before the response, and never replaces a newer seal.
fn seal(model: &SegmentModel, next: &mut Segment, by: usize, copy: usize) -> Option<()> {
    let epoch = by as u8 + 1;
    let it = &next.copies[copy];
    if !it.up || it.sealed > epoch {
        return None;
    }
    let answer = answer(model, next, copy);
    next.copies[copy].sealed = epoch;
    next.answers[by][copy] = answer;
    Some(())
}

/// A copy's response to a recovery, or `None` if the copy is not trustworthy.
fn answer(model: &SegmentModel, state: &Segment, copy: usize) -> Option<Answer> {
    let it = &state.copies[copy];
    let restarted = (it.reread || copy == 0) && !model.has(Bug::TrustsRestarted);
    let ends_at = |said| Answer { said, doubtful: false, restarted, had: it.reached };
    if it.lost {
        return model.has(Bug::BlankAnswers).then_some(ends_at(0));
    }
    match it.rot.filter(|_| it.reread) {
        None => Some(ends_at(it.prefix())),
        // No frame follows the damaged one, so the damage is indistinguishable from a torn write.
        Some(record) if model.last_frame_rots && record + 1 == it.prefix() => {
            Some(Answer { doubtful: true, ..ends_at(record) })
        }
        Some(record) => model.has(Bug::DamageAnswers).then_some(ends_at(record)),
    }
}

/// The end that a recovery chooses: the longest among enough responses. If a response is doubtful, all other
/// copies are queried.
fn found(model: &SegmentModel, state: &Segment, by: usize) -> Option<u8> {
    let heard = || state.answers[by].iter().enumerate().filter_map(|(copy, it)| Some((copy, (*it)?)));
    let asked = |copy: usize| state.answers[by][copy].is_some() || answer(model, state, copy).is_none();
    let all_asked = || (0..model.copies).all(|copy| asked(copy) || !state.copies[copy].up);
    if !has_enough(model, state, by) || heard().any(|(_, answer)| answer.doubtful) && !all_asked() {
        return None;
    }
    let ends = heard().map(|(copy, answer)| (answer.said, copy));
    let (end, copy) = if model.has(Bug::TakesShortest) { ends.min() } else { ends.max() }?;
    Some(if model.has(Bug::ReadsUncompared) { end.min(state.copies[copy].prefix()) } else { end })
}

/// Whether a recovery may proceed with the responses that it has.
fn has_enough(model: &SegmentModel, state: &Segment, by: usize) -> bool {
    let heard = || state.answers[by].iter().flatten();
    let abstains = |&copy: &usize| {
        let refuses = model.has(Bug::RefusalAbstains) && state.copies[copy].up;
        state.answers[by][copy].is_none() && (refuses || answer(model, state, copy).is_none())
    };
    let (needed, intact) = (model.answers(), heard().count());
    let responses = intact + (0..model.copies).filter(abstains).count();
    let waited = model.times_out && (responses > needed || model.needed < 3);
    heard().filter(|answer| !answer.restarted).count() >= needed
        || intact > needed
        || intact == needed && (responses == model.copies || waited)
}

fn crash(model: &SegmentModel, next: &mut Segment, copy: usize) {
    next.crashes += 1;
    if copy == 0 {
        next.owner_runs = false;
    }
    let it = &mut next.copies[copy];
    it.up = false;
    it.received = it.synced;
    if it.synced != 0 {
        it.standing = Standing::Shut;
    }
    if model.has(Bug::ForgetsSeals) {
        it.sealed = 0;
    }
}

fn restart(model: &SegmentModel, next: &mut Segment, copy: usize) {
    let it = &mut next.copies[copy];
    it.up = true;
    it.reread = true;
    // A starting node fetches the current metadata, which stands in for a lost seal.
    if it.shortened && next.meta != Meta::Open && !model.has(Bug::ReopensReverted) {
        it.standing = Standing::Shut;
    }
}

fn shorten(copy: &mut Copy, records: u8) {
    copy.shortened = true;
    copy.synced &= (1 << records) - 1;
    copy.received = copy.synced;
    copy.sealed = 0;
    copy.standing = if records == 0 { Standing::Absent } else { Standing::Shut };
}

fn lose(next: &mut Segment, copy: usize) {
    next.losses += 1;
    if copy == 0 {
        next.owner_runs = false;
    }
    let it = &mut next.copies[copy];
    it.lost = true;
    it.standing = Standing::Shut;
    it.received = 0;
    it.synced = 0;
    it.rot = None;
}
