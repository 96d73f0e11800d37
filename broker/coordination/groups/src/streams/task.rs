//! Tasks, and the roles in which members run them.

use std::{collections::BTreeSet, sync::Arc};

/// The unit of work of a streams group: one partition number of all input topics of a subtopology.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    /// The id of the subtopology.
    pub subtopology: Arc<str>,
    /// The partition number.
    pub partition: i32,
}

/// How a member runs a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskRole {
    /// The member processes the task's input. A task is active on at most one member.
    Active,
    /// The member keeps a replica of the task's state.
    Standby,
    /// The member restores the task's state before it takes the task over. The assignor never assigns this role.
    Warmup,
}

impl TaskRole {
    pub(super) const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A task in a role, which is what a member is assigned.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The role.
    pub role: TaskRole,
    /// The task.
    pub id: TaskId,
}

/// The tasks of a member in all roles.
pub type Tasks = BTreeSet<Task>;

impl Task {
    /// The task of `subtopology` and `partition` in `role`.
    pub fn new(role: TaskRole, subtopology: impl Into<Arc<str>>, partition: i32) -> Self {
        Self { role, id: TaskId { subtopology: subtopology.into(), partition } }
    }

    /// The same task in another role.
    pub(super) fn in_role(&self, role: TaskRole) -> Self {
        Self { role, id: self.id.clone() }
    }

    /// Groups the tasks that have `role` by subtopology, as records and responses list them. `tasks` must be sorted.
    pub fn by_subtopology<'a>(
        tasks: impl IntoIterator<Item = &'a Self>,
        role: TaskRole,
    ) -> Vec<(&'a str, Vec<i32>)> {
        let mut grouped: Vec<(&str, Vec<i32>)> = Vec::new();
        for Self { id, .. } in tasks.into_iter().filter(|task| task.role == role) {
            match grouped.last_mut() {
                Some((subtopology, partitions)) if **subtopology == *id.subtopology => {
                    partitions.push(id.partition);
                }
                _ => grouped.push((&id.subtopology, vec![id.partition])),
            }
        }
        grouped
    }
}
