//! The partitions or tasks of a group member.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

/// Partition numbers, by topic or by subtopology.
pub(super) type Numbers = BTreeMap<String, BTreeSet<i32>>;

/// The work of a member. As text, it looks like `orders:0-2,5 users:1` or `active 0:0-3; standby 1:2`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Assignment {
    /// In a classic, consumer or share group.
    Partitions {
        /// By topic.
        partitions: Numbers,
    },
    /// In a streams group. A task is a subtopology with a partition number.
    Tasks {
        /// The tasks that the member processes.
        active_tasks: Numbers,
        /// The tasks whose state the member replicates.
        standby_tasks: Numbers,
        /// The tasks whose state the member restores before it takes them over.
        warmup_tasks: Numbers,
    },
}

impl Default for Assignment {
    fn default() -> Self {
        Self::Partitions { partitions: Numbers::new() }
    }
}

impl Assignment {
    pub(super) fn of_partitions<'a>(topics: impl Iterator<Item = (&'a str, &'a Vec<i32>)>) -> Self {
        Self::Partitions { partitions: numbers(topics) }
    }

    /// The partitions, or the active tasks.
    pub(super) fn active(&self) -> &Numbers {
        match self {
            Self::Partitions { partitions } => partitions,
            Self::Tasks { active_tasks, .. } => active_tasks,
        }
    }
}

/// Omits names without numbers.
pub(super) fn numbers<'a>(lists: impl Iterator<Item = (&'a str, &'a Vec<i32>)>) -> Numbers {
    let mut all = Numbers::new();
    for (name, numbers) in lists.filter(|(_, numbers)| !numbers.is_empty()) {
        all.entry(name.to_owned()).or_default().extend(numbers);
    }
    all
}

impl fmt::Display for Assignment {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles = match self {
            Self::Partitions { partitions } => vec![("", partitions)],
            Self::Tasks { active_tasks, standby_tasks, warmup_tasks } => {
                vec![("active ", active_tasks), ("standby ", standby_tasks), ("warm-up ", warmup_tasks)]
            }
        };
        let roles = roles.into_iter().filter(|(_, numbers)| !numbers.is_empty()).map(|(role, numbers)| {
            let lists: Vec<_> = numbers.iter().map(|(name, set)| format!("{name}:{}", ranges(set))).collect();
            format!("{role}{}", lists.join(" "))
        });
        let text = roles.collect::<Vec<_>>().join("; ");
        formatter.write_str(if text.is_empty() { "none" } else { &text })
    }
}

fn ranges(numbers: &BTreeSet<i32>) -> String {
    let numbers: Vec<i32> = numbers.iter().copied().collect();
    let runs = numbers.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignments_are_written_as_ranges() {
        let (several, one, none) = (vec![5, 0, 1, 2], vec![1], Vec::new());
        let topics = [("users", &one), ("orders", &several), ("idle", &none)];
        assert_eq!(Assignment::of_partitions(topics.into_iter()).to_string(), "orders:0-2,5 users:1");
        assert_eq!(Assignment::default().to_string(), "none");
        let tasks = Assignment::Tasks {
            active_tasks: numbers([("0", &several)].into_iter()),
            standby_tasks: numbers([("1", &one)].into_iter()),
            warmup_tasks: Numbers::new(),
        };
        assert_eq!(tasks.to_string(), "active 0:0-2,5; standby 1:1");
    }
}
