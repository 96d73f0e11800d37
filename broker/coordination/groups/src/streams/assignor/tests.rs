use proptest::prelude::*;

use super::*;
use TaskRole::{Active, Standby};

type Subtopologies = BTreeMap<Arc<str>, SubtopologyTasks>;

/// The task count of each subtopology, and whether it is stateful.
fn subtopologies(shapes: &[(i32, bool)]) -> Subtopologies {
    let tasks =
        shapes.iter().map(|&(count, is_stateful)| SubtopologyTasks { count, is_stateful, inputs: vec![] });
    (0..).map(|id: u8| id.to_string().into()).zip(tasks).collect()
}

/// Assigns to members of the given processes. The first members have the tasks in `previous`.
fn run(subtopologies: &Subtopologies, processes: &[&str], previous: &[Tasks], replicas: usize) -> Vec<Tasks> {
    let candidates = processes.iter().enumerate().map(|(at, process_id)| Candidate {
        process_id,
        assigned: previous.get(at).into_iter().flatten().collect(),
        target: Vec::new(),
        offsets: &[],
    });
    assign(subtopologies, &candidates.collect::<Vec<_>>(), replicas)
}

fn ids(tasks: &Tasks, role: TaskRole) -> BTreeSet<TaskId> {
    tasks.iter().filter(|task| task.role == role).map(|task| task.id.clone()).collect()
}

#[test]
fn few_tasks_are_spread_over_the_processes() {
    let assigned = run(&subtopologies(&[(2, false)]), &["a", "a", "b", "b"], &[], 0);
    assert_eq!(assigned.iter().map(Tasks::len).collect::<Vec<_>>(), [1, 0, 1, 0]);
}

#[test]
fn a_new_member_gets_tasks_of_every_subtopology() {
    let topology = subtopologies(&[(4, false), (4, true)]);
    let assigned = run(&topology, &["a", "b"], &run(&topology, &["a"], &[], 0), 0);
    assert_eq!(Task::by_subtopology(&assigned[1], Active), [("0", vec![2, 3]), ("1", vec![2, 3])]);
}

#[test]
fn the_tasks_of_a_failed_member_go_to_their_standby_replicas() {
    let topology = subtopologies(&[(3, true)]);
    let tasks =
        |active, standby| Tasks::from([Task::new(Active, "0", active), Task::new(Standby, "0", standby)]);
    let assigned = run(&topology, &["a", "b"], &[tasks(0, 1), tasks(1, 2)], 1);
    assert_eq!(Task::by_subtopology(&assigned[1], Active), [("0", vec![1, 2])]);
    assert_eq!(Task::by_subtopology(&assigned[0], Standby), [("0", vec![1, 2])]);
}

#[test]
fn a_restarted_process_gets_the_tasks_whose_state_is_newest_there() {
    let offset = |partition, offset| (Task::new(Active, "0", partition).id, offset);
    let offsets = [[offset(0, 5), offset(1, 90)], [offset(0, 70), offset(1, 8)]];
    let candidates = ["a", "b"].into_iter().zip(&offsets);
    let candidates = candidates.map(|(process_id, offsets)| Candidate {
        process_id,
        assigned: vec![],
        target: vec![],
        offsets,
    });
    let assigned = assign(&subtopologies(&[(2, true)]), &candidates.collect::<Vec<_>>(), 0);
    assert_eq!(assigned, [[Task::new(Active, "0", 1)].into(), [Task::new(Active, "0", 0)].into()]);
}

fn check(topology: &Subtopologies, processes: &[&str], assigned: &[Tasks], replicas: usize) {
    let counts: Vec<_> = assigned.iter().map(|tasks| ids(tasks, Active).len()).collect();
    assert!(counts.iter().max().unwrap() - counts.iter().min().unwrap() <= 1, "{counts:?}");
    let replicas = replicas.min(processes.iter().collect::<BTreeSet<_>>().len() - 1);
    let mut expected = 0;
    for (subtopology, tasks) in topology {
        for partition in 0..tasks.count {
            let holders = |role| {
                let task = Task::new(role, Arc::clone(subtopology), partition);
                let holders = processes.iter().zip(assigned).filter(|(_, tasks)| tasks.contains(&task));
                holders.map(|(process, _)| *process).collect::<Vec<_>>()
            };
            let (active, standby) = (holders(Active), holders(Standby));
            assert_eq!((active.len(), standby.len()), (1, if tasks.is_stateful { replicas } else { 0 }));
            assert_eq!(active.iter().chain(&standby).collect::<BTreeSet<_>>().len(), 1 + standby.len());
            expected += 1 + standby.len();
        }
    }
    assert_eq!(assigned.iter().map(Tasks::len).sum::<usize>(), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn assignments_are_complete_balanced_and_sticky(
        shapes in prop::collection::vec((1..9, any::<bool>()), 0..4),
        processes in prop::collection::vec(prop::sample::select(vec!["a", "b", "c", "d"]), 2..9),
        replicas in 0..3_usize,
    ) {
        let (topology, fewer) = (subtopologies(&shapes), &processes[..processes.len() - 1]);
        let before = run(&topology, fewer, &[], replicas);
        check(&topology, fewer, &before, replicas);
        let grown = run(&topology, &processes, &before, replicas);
        check(&topology, &processes, &grown, replicas);
        let again = run(&topology, &processes, &grown, replicas);
        let shrunk = run(&topology, fewer, &grown, replicas);
        check(&topology, fewer, &shrunk, replicas);
        for at in 0..fewer.len() {
            prop_assert_eq!(ids(&again[at], Active), ids(&grown[at], Active));
            prop_assert!(ids(&shrunk[at], Active).is_superset(&ids(&grown[at], Active)));
            prop_assert!(ids(&grown[at], Active).is_subset(&ids(&before[at], Active)));
        }
    }
}
