//! Random histories of heartbeats, lost responses, rejected writes, departures and coordinator moves.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::application::Application;
use crate::streams::TaskRole;

const MEMBERS: [&str; 5] = ["a1", "a2", "b1", "b2", "c1"];

/// No task is active twice, and no process has a task twice.
fn check_exclusive(application: &Application) {
    let (mut active, mut in_process) = (BTreeSet::new(), BTreeSet::new());
    for (id, client) in &application.clients {
        for task in &client.tasks {
            assert!(task.role != TaskRole::Active || active.insert(&task.id), "{:?}", application.clients);
            assert!(in_process.insert((&id[..1], &task.id)), "{:?}", application.clients);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn tasks_have_one_owner_and_the_group_converges(
        events in prop::collection::vec((0..14_u8, prop::sample::select(&MEMBERS[..])), 0..80),
        replicas in 0..3,
    ) {
        let mut application = Application::new(|options| options.num_standby_replicas = replicas);
        for (event, id) in events {
            match event {
                0 => drop(application.leave(id, |_| {})),
                1 => application.scene.restart(),
                2 => {
                    application.scene.refuse_writes = true;
                    application.exchange(id, false).ok();
                    application.scene.refuse_writes = false;
                    application.scene.advance(500);
                }
                3 | 4 => drop(application.exchange(id, true)),
                _ => drop(application.exchange(id, false)),
            }
            check_exclusive(&application);
        }
        application.settle(&MEMBERS);
        check_exclusive(&application);
        let count = |role| MEMBERS.iter().map(|id| application.count(id, role)).sum::<usize>();
        prop_assert_eq!((count(TaskRole::Active), count(TaskRole::Standby)), (6, 3 * replicas as usize));
        for member in application.describe().members {
            let client = &application.clients[member.member_id.as_str()];
            prop_assert_eq!(&client.tasks, &member.target_assignment);
            let partitions = client.endpoints.iter().flat_map(|it| &it.active).map(|(_, partitions)| partitions.len());
            prop_assert_eq!(partitions.sum::<usize>(), 6);
        }
    }
}

#[test]
fn the_group_recovers_from_every_prefix_of_its_log() {
    let start = || Application::new(|options| options.num_standby_replicas = 1);
    let mut original = start();
    original.settle(&["a1", "b1"]);
    original.leave("a1", |_| {});
    original.settle(&["c1"]);
    for length in 0..original.scene.log.len() {
        let mut application = start();
        application.scene.log = original.scene.log[..length].to_vec();
        application.scene.restart();
        application.scene.advance(45_000);
        application.settle(&["d1"]);
        assert_eq!(application.count("d1", TaskRole::Active), 6, "after {length} records");
    }
}

#[test]
fn members_receive_new_endpoints_after_two_moves_in_quick_succession() {
    let mut application = Application::new(|_| {});
    application.settle(&["a1"]);
    application.scene.restart();
    application.beat("a1");
    application.beat("b1");
    application.scene.restart();
    assert_eq!(application.beat("b1").endpoints.map(|endpoints| endpoints.len()), Some(2));
    assert_ne!(application.clients["a1"].endpoint_epoch, application.clients["b1"].endpoint_epoch);
}
