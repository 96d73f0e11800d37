//! Random histories of members, lost responses, rejected writes, moves and checkpoints.

use aquifer_coordinator::LogRecord;
use aquifer_messages::{
    RecordKey, RecordValue,
    records::{
        ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
        ConsumerGroupCurrentMemberAssignmentValue as CurrentValue,
    },
};
use proptest::prelude::*;

use super::*;

const CLIENTS: usize = 4;

#[derive(Debug, Clone)]
enum Action {
    Heartbeat(usize),
    LoseResponse(usize),
    /// A heartbeat whose write fails after the log has accepted this many records.
    TearWrite(usize, usize),
    Subscribe(usize, u8),
    /// The client closes, and starts again with a new member id.
    Restart(usize),
    Advance(i64),
    Move,
    Checkpoint,
}

fn action() -> impl Strategy<Value = Action> {
    let client = || 0..CLIENTS;
    prop_oneof![
        10 => client().prop_map(Action::Heartbeat),
        2 => client().prop_map(Action::LoseResponse),
        2 => (client(), 0..8_usize).prop_map(|(client, kept)| Action::TearWrite(client, kept)),
        2 => (client(), 0..4_u8).prop_map(|(client, topics)| Action::Subscribe(client, topics)),
        2 => client().prop_map(Action::Restart),
        3 => prop_oneof![Just(600), Just(15_000)].prop_map(Action::Advance),
        1 => Just(Action::Move),
        1 => Just(Action::Checkpoint),
    ]
}

fn heartbeat(scene: &mut Scene, client: &mut Client) {
    if client.heartbeat(scene).is_err_and(|error| error != GroupError::CoordinatorNotAvailable) {
        (client.epoch, client.owned) = (0, BTreeSet::new());
    }
}

fn perform(scene: &mut Scene, clients: &mut [Client], action: Action) {
    match action {
        Action::Heartbeat(at) => heartbeat(scene, &mut clients[at]),
        Action::LoseResponse(at) => drop(send(scene, clients[at].request())),
        Action::TearWrite(at, kept) => {
            (scene.refuse_writes, scene.torn_records) = (true, kept);
            heartbeat(scene, &mut clients[at]);
            (scene.refuse_writes, scene.torn_records) = (false, 0);
        }
        Action::Subscribe(at, mask) => {
            let topics = ["t", "other"].into_iter().enumerate().filter(|(bit, _)| mask >> bit & 1 == 1);
            clients[at].topics = topics.map(|(_, name)| name.into()).collect();
        }
        Action::Restart(at) => {
            let client = &mut clients[at];
            let _ = client.leave(scene, if client.instance_id.is_some() { -2 } else { -1 });
            (client.epoch, client.owned) = (0, BTreeSet::new());
            client.id.push('+');
        }
        Action::Advance(ms) => scene.advance(ms),
        Action::Move => scene.restart(),
        Action::Checkpoint => {
            let before = describe(scene);
            // The new log start is in the middle of the group's history.
            scene.log.drain(..scene.log.len() / 2);
            let mut copy = super::scene();
            copy.log = scene.shard.slice(None, usize::MAX).records;
            copy.restart();
            assert_eq!(describe(&copy), before);
            scene.log.extend(copy.log);
        }
    }
}

/// Checks that no prefix of `log` gives a partition to two members.
fn assert_single_owners(log: &[LogRecord]) {
    let mut held = std::collections::BTreeMap::new();
    for record in log.iter().filter(|record| record.key.starts_with(&CurrentKey::TYPE.to_be_bytes())) {
        let value = record
            .value
            .as_deref()
            .map(|value| CurrentValue::decode(value).expect("valid"))
            .unwrap_or_default();
        let topics = value.assigned_partitions.into_iter().chain(value.partitions_pending_revocation);
        let partitions =
            topics.flat_map(|topic| topic.partitions.into_iter().map(move |index| (topic.topic_id, index)));
        held.insert(&record.key, partitions.collect::<Vec<_>>());
        assert_distinct(held.values().flatten());
    }
}

fn assert_distinct<T: Ord + std::fmt::Debug>(partitions: impl Iterator<Item = T>) {
    let mut partitions: Vec<_> = partitions.collect();
    partitions.sort_unstable();
    assert!(
        partitions.windows(2).all(|pair| pair[0] != pair[1]),
        "a partition has two owners: {partitions:?}"
    );
}

/// Checks that no partition has two owners during `actions`, and that the group converges afterwards.
fn check_history(interval_ms: i32, actions: Vec<Action>) {
    let scene = &mut scene_with(|options| options.assignment_interval_ms = interval_ms);
    let mut clients = [
        Client::new("a"),
        Client::new("b"),
        Client::with_instance("c", "i"),
        Client::with_instance("d", "j"),
    ];
    for action in actions {
        if matches!(action, Action::Checkpoint) {
            assert_single_owners(&scene.log);
        }
        perform(scene, &mut clients, action);
        // A client stops consuming when its session ends.
        let members = describe(scene).map_or(Vec::new(), |group| group.members);
        for client in clients.iter_mut().filter(|client| members.iter().all(|it| it.member_id != client.id)) {
            client.owned.clear();
        }
        assert_distinct(clients.iter().flat_map(|client| &client.owned));
    }
    assert_single_owners(&scene.log);

    for _ in 0..12 {
        scene.advance(10_000);
        clients.iter_mut().for_each(|client| heartbeat(scene, client));
    }
    let topics: BTreeSet<_> = clients.iter().flat_map(|client| &client.topics).collect();
    assert_eq!(state(scene).0, GroupPhase::Stable);
    assert_eq!(
        clients.iter().flat_map(|client| &client.owned).collect::<BTreeSet<_>>().len(),
        3 * topics.len()
    );
    let before = describe(scene);
    scene.restart();
    assert_eq!(describe(scene), before);
}

#[test]
fn the_replacement_of_a_static_member_and_its_repair_can_end_after_any_record() {
    use Action::{Advance, Heartbeat, Move, Restart, Subscribe, TearWrite};
    for (replaced, repaired) in (0..10).flat_map(|kept| (0..12).map(move |next| (kept, next))) {
        let replacement = [Heartbeat(2), Subscribe(2, 0), Restart(2), TearWrite(2, replaced)];
        let repair = [Advance(600), TearWrite(0, repaired), Move, Heartbeat(0)];
        check_history(0, [replacement, repair].concat());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn no_partition_has_two_owners_and_the_group_converges(
        interval_ms in prop_oneof![Just(0), Just(1_000)],
        actions in prop::collection::vec(action(), 1..80),
    ) {
        check_history(interval_ms, actions);
    }
}
