//! The sticky task assignor.
//!
//! Members are the threads of processes. The assignor guarantees that:
//! - every task is active on exactly one member, and the members' numbers of active tasks differ by at most one;
//! - a process has a task at most once, in any role, because the process has one state directory for it;
//! - a stateful task has the requested number of standby replicas if there are enough processes.
//!
//! Within these rules a task stays where it runs, or else goes to a member that has its state. The cost is O(tasks log members).

#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Task, TaskId, TaskRole, Tasks, topology::SubtopologyTasks};

/// The name under which clients know the assignor.
pub(super) const NAME: &str = "sticky";

/// A member as the assignor sees it.
#[derive(Debug)]
pub(super) struct Candidate<'a> {
    pub(super) process_id: &'a str,
    /// The tasks that the member has now.
    pub(super) assigned: Vec<&'a Task>,
    /// The tasks of its previous target assignment, some of which it may still be waiting for.
    pub(super) target: Vec<&'a Task>,
    /// The tasks whose state it has reported, with the sum of their changelog offsets.
    pub(super) offsets: &'a [(TaskId, i64)],
}

/// Returns the tasks of each candidate, in the order of `candidates`.
pub(super) fn assign(
    subtopologies: &BTreeMap<Arc<str>, SubtopologyTasks>,
    candidates: &[Candidate<'_>],
    standby_replicas: usize,
) -> Vec<Tasks> {
    if candidates.is_empty() {
        return Vec::new();
    }
    let mut slots = slots(subtopologies, candidates);
    let mut loads = Loads::new(candidates);
    // Visiting the tasks by partition number lets a member that must shrink keep tasks of every subtopology.
    let mut interleaved: Vec<_> = (0..slots.len()).collect();
    interleaved.sort_by_key(|at| slots[*at].id.partition);

    let mut quota = Quota::new(slots.len(), &loads);
    for &at in &interleaved {
        let owner = slots[at].owner;
        loads.keep(&mut slots[at], owner.as_slice(), TaskRole::Active, &mut quota);
    }
    for &at in &interleaved {
        if slots[at].processes.is_empty() {
            let with_state = slots[at].members_with_state();
            loads.keep(&mut slots[at], &with_state, TaskRole::Active, &mut quota);
        }
    }
    // Visiting the others by subtopology spreads each subtopology over the members.
    for slot in slots.iter_mut().filter(|slot| slot.processes.is_empty()) {
        loads.fill(slot, TaskRole::Active);
    }

    let replicas = standby_replicas.min(loads.processes.len() - 1);
    interleaved.retain(|at| replicas > 0 && slots[*at].is_stateful);
    let mut quota = Quota::new(slots.len() + interleaved.len() * replicas, &loads);
    for &at in interleaved.iter().rev() {
        let slot = &mut slots[at];
        let with_state: Vec<_> = slot.owner.into_iter().chain(slot.members_with_state()).collect();
        while slot.processes.len() <= replicas && loads.keep(slot, &with_state, TaskRole::Standby, &mut quota)
        {
        }
    }
    for slot in slots.iter_mut().rev().filter(|slot| slot.is_stateful) {
        for _ in slot.processes.len()..=replicas {
            loads.fill(slot, TaskRole::Standby);
        }
    }
    loads.tasks
}

/// A task with its history and its placement so far. Members and processes are identified by their positions.
#[derive(Debug)]
struct Slot {
    id: TaskId,
    is_stateful: bool,
    /// The member on which the task was active.
    owner: Option<usize>,
    /// The other members that have state of the task: whether it is a live replica, and its offset sum.
    states: BTreeMap<usize, (bool, i64)>,
    /// The processes that have been given the task.
    processes: Vec<usize>,
}

impl Slot {
    /// The members with state of the task, the most recent state first.
    fn members_with_state(&self) -> Vec<usize> {
        let mut members: Vec<_> = self.states.keys().copied().collect();
        members.sort_by_key(|member| Reverse(self.states[member]));
        members
    }
}

/// All tasks, sorted by id. Previous tasks that no longer exist are ignored.
fn slots(subtopologies: &BTreeMap<Arc<str>, SubtopologyTasks>, candidates: &[Candidate<'_>]) -> Vec<Slot> {
    let slots = subtopologies.iter().flat_map(|(subtopology, tasks)| {
        (0..tasks.count).map(move |partition| Slot {
            id: TaskId { subtopology: Arc::clone(subtopology), partition },
            is_stateful: tasks.is_stateful,
            owner: None,
            states: BTreeMap::new(),
            processes: Vec::new(),
        })
    });
    let mut slots: Vec<_> = slots.collect();
    let targets = candidates.iter().map(|candidate| &candidate.target).enumerate();
    let assigned = candidates.iter().map(|candidate| &candidate.assigned).enumerate();
    // The member that runs a task comes last, and so prevails over a member that is waiting for the task.
    for (member, tasks) in targets.chain(assigned) {
        for task in tasks {
            let Ok(at) = slots.binary_search_by(|slot| slot.id.cmp(&task.id)) else { continue };
            if task.role == TaskRole::Active {
                slots[at].owner = Some(member);
            } else {
                slots[at].states.insert(member, (true, 0));
            }
        }
    }
    for (member, candidate) in candidates.iter().enumerate() {
        for (id, offset) in candidate.offsets {
            if let Ok(at) = slots.binary_search_by(|slot| slot.id.cmp(id)) {
                slots[at].states.entry(member).or_default().1 = *offset;
            }
        }
    }
    slots
}

/// An even share of tasks for each member, and the remainder, which lets some members have one more.
#[derive(Debug)]
struct Quota {
    share: usize,
    remainder: usize,
}

impl Quota {
    fn new(total: usize, loads: &Loads) -> Self {
        let (share, remainder) = (total / loads.tasks.len(), total % loads.tasks.len());
        let above = loads.tasks.iter().filter(|tasks| tasks.len() > share).count();
        Self { share, remainder: remainder.saturating_sub(above) }
    }

    /// Whether a member with `count` tasks may get another one, which is then counted.
    fn take(&mut self, count: usize) -> bool {
        if count == self.share && self.remainder > 0 {
            self.remainder -= 1;
            return true;
        }
        count < self.share
    }
}

#[derive(Debug, Default)]
struct Process {
    /// The number of tasks and the position of each member.
    members: BTreeSet<(usize, usize)>,
    task_count: usize,
}

/// Orders processes by the tasks of their least loaded member, and then by their average number of tasks for each member.
type Rank = (usize, usize);

impl Process {
    fn rank(&self) -> Rank {
        /// The fixed-point scale of the average.
        const SCALE: usize = 1 << 16;
        let least = self.members.first().map_or(0, |(count, _)| *count);
        (least, self.task_count * SCALE / self.members.len())
    }
}

/// The assignment so far.
#[derive(Debug)]
struct Loads {
    /// The tasks of each member.
    tasks: Vec<Tasks>,
    /// The process of each member.
    process_of: Vec<usize>,
    processes: Vec<Process>,
    ranking: BTreeSet<(Rank, usize)>,
}

impl Loads {
    fn new(candidates: &[Candidate<'_>]) -> Self {
        let (mut positions, mut processes, mut process_of) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (member, candidate) in candidates.iter().enumerate() {
            let at = *positions.entry(candidate.process_id).or_insert_with(|| {
                processes.push(Process::default());
                processes.len() - 1
            });
            processes[at].members.insert((0, member));
            process_of.push(at);
        }
        let ranking = processes.iter().map(Process::rank).zip(0..).collect();
        Self { tasks: vec![Tasks::new(); candidates.len()], process_of, processes, ranking }
    }

    /// Gives the task to the first of `members` that is within the quota and whose process does not have the task yet.
    fn keep(&mut self, slot: &mut Slot, members: &[usize], role: TaskRole, quota: &mut Quota) -> bool {
        let chosen = members.iter().copied().find(|&member| {
            !slot.processes.contains(&self.process_of[member]) && quota.take(self.tasks[member].len())
        });
        if let Some(member) = chosen {
            self.give(slot, member, role);
        }
        chosen.is_some()
    }

    /// Gives the task to the least loaded member whose process does not have the task yet.
    fn fill(&mut self, slot: &mut Slot, role: TaskRole) {
        let process = self.ranking.iter().map(|(_, at)| *at).find(|at| !slot.processes.contains(at));
        if let Some(&(_, member)) = process.and_then(|at| self.processes[at].members.first()) {
            self.give(slot, member, role);
        }
    }

    fn give(&mut self, slot: &mut Slot, member: usize, role: TaskRole) {
        let (at, count) = (self.process_of[member], self.tasks[member].len());
        let process = &mut self.processes[at];
        self.ranking.remove(&(process.rank(), at));
        process.members.remove(&(count, member));
        process.members.insert((count + 1, member));
        process.task_count += 1;
        self.ranking.insert((process.rank(), at));
        self.tasks[member].insert(Task { role, id: slot.id.clone() });
        slot.processes.push(at);
    }
}
