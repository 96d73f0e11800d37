//! The steps of a planned switch, on the standby and on the primary.

use aquifer_image::*;
use aquifer_types::{LeaderEpoch, LogIndex, TopicId};

use crate::fixture::*;
use crate::links::{ID, change, linked};

const OTHER_ID: TopicId = TopicId(uuid::Uuid::from_u128(58));
const SWITCH: LogIndex = LogIndex(900);

fn settings() -> LinkSettings {
    let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
    let topics = Selection { exclude: vec!["local".to_owned(), "t".to_owned()], ..all.clone() };
    LinkSettings { topics, groups: all, copies_access: true, bytes_per_second: 1, standby: true }
}

fn step(step: SwitchStep) -> ChangeLink {
    change(LinkChange::Switch(step))
}

fn switch(cluster: &Cluster) -> Switch {
    cluster.image.link("old").and_then(|link| link.switch).expect("a switch is in progress")
}

fn fail_over() -> ChangeLink {
    change(LinkChange::BeginFailover(Failover { at_ms: 1, offset_gap: 0, is_source_fenced: false }))
}

/// A standby with the topic `events`, which has begun a switch.
fn promoting() -> Cluster {
    let mut cluster = linked();
    cluster.refused(step(SwitchStep::Begin));
    cluster.ok(change(LinkChange::Configure(settings())));
    cluster.ok(step(SwitchStep::Begin));
    cluster
}

fn demote() -> ChangeLink {
    step(SwitchStep::Demote(Box::new(Demotion {
        id: SWITCH,
        source: "standby".to_owned(),
        source_producer: 5 * LINK_PRODUCER_IDS,
        settings: settings(),
        skipped: vec!["detached".to_owned(), "gone".to_owned()],
        source_ids: vec![(ID, OTHER_ID)],
        now_ms: 5,
    })))
}

fn follow(has_copied_users: bool) -> ChangeLink {
    step(SwitchStep::Follow { id: SWITCH, first_epoch: LeaderEpoch(2_000), has_copied_users })
}

/// A primary whose topic `events` is read-only.
fn demoting() -> Cluster {
    let mut cluster = Cluster::new();
    for (name, number) in [("events", 57), ("local", 1), ("detached", 2), ("__consumer_offsets", 3)] {
        cluster.ok(CreateTopic {
            name: name.to_owned(),
            id: TopicId(uuid::Uuid::from_u128(number)),
            replication_factor: 1,
            configs: Vec::new(),
            leaders: vec![NODE],
        });
    }
    cluster.ok(demote());
    cluster
}

fn read_only(cluster: &Cluster) -> Vec<&str> {
    cluster.image.topics().filter(|topic| !topic.is_writable()).map(|topic| &*topic.name).collect()
}

#[test]
fn a_switch_is_either_cancelled_or_decided() {
    let mut cluster = promoting();
    let first = switch(&cluster);
    assert_eq!(Command::from(step(SwitchStep::Begin)).level(), Level::SWITCH);
    cluster.refused(change(LinkChange::Configure(settings())));
    cluster.ok(step(SwitchStep::End(first)));
    cluster.ok(step(SwitchStep::Begin));
    cluster.refused(step(SwitchStep::Promote(first.id)));
    assert_eq!(read_only(&cluster), ["events"]);

    let second = switch(&cluster);
    cluster.ok(step(SwitchStep::Promote(second.id)));
    assert!(read_only(&cluster).is_empty());
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
    for late in [step(SwitchStep::End(second)), step(SwitchStep::Begin), fail_over()] {
        cluster.refused(late);
    }
    cluster.ok(step(SwitchStep::End(switch(&cluster))));
    assert!(cluster.image.link("old").is_none());
}

#[test]
fn a_stopped_partition_or_a_failover_prevents_the_promotion() {
    let since = promoting().image.topic(ID).unwrap().link.as_ref().unwrap().since;
    for obstacle in [change(LinkChange::Stop(vec![((ID, since), 0, LinkStop::Overdue)])), fail_over()] {
        let mut cluster = promoting();
        let promote = step(SwitchStep::Promote(switch(&cluster).id));
        cluster.ok(obstacle);
        cluster.refused(promote);
    }
}

#[test]
fn the_selected_topics_of_the_old_primary_do_not_change_until_they_follow() {
    let mut cluster = demoting();
    assert_eq!(read_only(&cluster), ["events"]);
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
    cluster.refused(CreatePartitions { id: ID, total: 2, leaders: vec![NODE] });
    cluster.refused(SoftDeleteTopic { id: ID, now_ms: 100, grace_ms: 50 });
    cluster.refused(demote());

    let late = step(SwitchStep::End(switch(&cluster)));
    cluster.ok(follow(true));
    cluster.refused(late);
    let link = cluster.image.topic(ID).unwrap().link.as_deref().unwrap();
    assert_eq!((link.state, link.source_id, link.synced_ms), (LinkState::Following, OTHER_ID, 5));
    assert_eq!(cluster.partition("events", 0).leader_epoch, LeaderEpoch(2_000));
    assert_eq!(Vec::from_iter(&cluster.image.link("old").unwrap().skipped), ["detached"]);
    assert!(cluster.image.lowest_usable_producer() > 5 * LINK_PRODUCER_IDS);
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
}

#[test]
fn a_cancelled_switch_or_a_failover_releases_the_old_primary() {
    for release in [step(SwitchStep::End(switch(&demoting()))), fail_over()] {
        let mut cluster = demoting();
        cluster.ok(release);
        assert!(read_only(&cluster).is_empty());
        cluster.refused(follow(true));
    }
}

#[test]
fn the_new_primary_governs_the_grants_and_the_users_that_it_has_copied() {
    let acl = |permission| Acl {
        resource_type: 2,
        resource_name: "events".to_owned(),
        pattern_type: 3,
        principal: "User:*".to_owned(),
        host: "*".to_owned(),
        operation: 4,
        permission,
    };
    let (denial, grant) = (acl(2), acl(3));
    let keys =
        ScramKeys { salt: vec![1; 16], stored_key: vec![2; 32], server_key: vec![3; 32], iterations: 4_096 };
    let user = ScramChange { user: "eve".to_owned(), mechanism: 1, keys: Some(keys) };
    for has_copied_users in [false, true] {
        let mut cluster = demoting();
        cluster.ok(AlterAcls { add: vec![denial.clone(), grant.clone()], remove: Vec::new() });
        cluster.ok(AlterScram { changes: vec![user.clone()] });
        cluster.ok(follow(has_copied_users));
        let link = cluster.image.link("old").unwrap();
        assert_eq!(Vec::from_iter(&link.acls), [&grant]);
        assert_eq!(link.users.len(), usize::from(has_copied_users));
    }
}
