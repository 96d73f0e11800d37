//! Moves a member towards its target tasks.
//!
//! An active task has one owner in the group, and any task has one owner in a process, whose members share a state directory. A task
//! that only changes its role on a member is never taken away in between, because the member would close its state stores.

use super::{Task, TaskRole, Tasks, records::StreamsModel};
use crate::epochs::{Current, EpochGroup, Member, Transition};

/// The member's next assignment, or `None` if it has reached its target or must first confirm a revocation.
pub(super) fn next_assignment(
    group: &EpochGroup<StreamsModel>,
    member: &Member<StreamsModel>,
    owned: Option<&Tasks>,
) -> Option<Current<Task>> {
    let Member { current, target, .. } = member;
    if current.is_reconciled(group.assignment_epoch()) || current.is_revoking(owned) {
        return None;
    }
    let mut transition = Transition::new(current, target, |task| is_free(group, member, task));
    for (task, since) in std::mem::take(&mut transition.revoke) {
        if task.role == TaskRole::Active {
            // A demoted task becomes a standby task with the same response that revokes it.
            let standby = transition.grant.take(&task.in_role(TaskRole::Standby));
            transition.keep.extend(standby.map(|standby| (standby, since)));
            transition.revoke.insert(task, since);
        } else if target.contains(&task.in_role(TaskRole::Active)) {
            // A replica keeps following its changelog until its promotion can take place.
            transition.keep.insert(task, since);
        } else {
            transition.revoke.insert(task, since);
        }
    }
    let mut next = transition.finish(current, group.assignment_epoch(), owned);
    for replica in current.assigned.keys().filter(|task| task.role != TaskRole::Active) {
        if next.assigned.contains_key(&replica.in_role(TaskRole::Active)) {
            next.assigned.remove(replica);
        }
    }
    Some(next)
}

/// Whether no other member holds the task in a way that conflicts with giving it to `member`.
fn is_free(group: &EpochGroup<StreamsModel>, member: &Member<StreamsModel>, task: &Task) -> bool {
    TaskRole::ALL.into_iter().all(|role| {
        let is_exclusive = role == TaskRole::Active && task.role == TaskRole::Active;
        let mut others = group.owners(&task.in_role(role)).iter().filter(|owner| **owner != member.id);
        others.all(|other| {
            !is_exclusive && group.members()[other].metadata.process_id != member.metadata.process_id
        })
    })
}
