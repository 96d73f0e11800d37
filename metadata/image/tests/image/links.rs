//! The states of linked topics.

use aquifer_image::*;
use aquifer_types::{LeaderEpoch, TopicId};

use crate::fixture::*;

pub(crate) const ID: TopicId = TopicId(uuid::Uuid::from_u128(57));

pub(crate) fn change(change: LinkChange) -> ChangeLink {
    ChangeLink { name: "old".to_owned(), change }
}

fn follow(name: &str) -> ChangeLink {
    let topic = FollowedTopic {
        name: name.to_owned(),
        id: ID,
        source_id: ID,
        replication_factor: 1,
        first_epoch: LeaderEpoch(1_000),
        configs: Vec::new(),
        total: 1,
        leaders: vec![NODE],
    };
    change(LinkChange::Follow { topics: vec![topic], now_ms: 1 })
}

/// A cluster with the following topic `events`.
pub(crate) fn linked() -> Cluster {
    let (mut cluster, all) =
        (Cluster::new(), Selection { include: vec!["*".to_owned()], exclude: Vec::new() });
    let settings = LinkSettings {
        topics: all.clone(),
        groups: all,
        copies_access: true,
        bytes_per_second: 1,
        standby: false,
    };
    cluster.ok(change(LinkChange::Create { source: "kafka".to_owned(), source_producer: 7, settings }));
    cluster.ok(follow("events"));
    cluster
}

fn link(cluster: &Cluster) -> &TopicLink {
    cluster.image.topic(ID).and_then(|topic| topic.link.as_deref()).expect("the topic is linked")
}

fn step(cluster: &Cluster, to: LinkState) -> ChangeLink {
    let step = TopicStep::new((ID, link(cluster).since), to);
    change(LinkChange::Advance(vec![TopicStep { fences: true, ends: vec![10], ..step }]))
}

fn advance(cluster: &mut Cluster, states: &[LinkState]) {
    for state in states {
        cluster.ok(step(cluster, *state));
    }
}

#[test]
fn a_following_topic_has_high_epochs_and_rejects_new_partitions() {
    let mut cluster = linked();
    assert_eq!(cluster.partition("events", 0).leader_epoch, LeaderEpoch(1_000));
    assert_eq!(cluster.image.lowest_usable_producer(), 2 * LINK_PRODUCER_IDS);
    cluster.refused(CreatePartitions { id: ID, total: 2, leaders: vec![NODE] });
    cluster.refused(change(LinkChange::Delete { force: false }));
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
}

#[test]
fn a_late_step_does_not_promote_a_topic_whose_promotion_was_repeated() {
    let mut cluster = linked();
    advance(&mut cluster, &[LinkState::Fencing, LinkState::Draining]);
    let late = step(&cluster, LinkState::Promoted);
    advance(&mut cluster, &[LinkState::Following, LinkState::Fencing, LinkState::Draining]);
    cluster.refused(late);
    assert_eq!(link(&cluster).state, LinkState::Draining);
}

#[test]
fn a_topic_with_a_stopped_partition_is_promoted_only_after_it_is_resumed() {
    let mut cluster = linked();
    advance(&mut cluster, &[LinkState::Fencing, LinkState::Draining]);
    cluster.ok(change(LinkChange::Stop(vec![((ID, link(&cluster).since), 0, LinkStop::Outrun(1, 2))])));
    cluster.refused(step(&cluster, LinkState::Promoted));
    cluster.ok(change(LinkChange::Resume(vec![ID], 2)));
    advance(&mut cluster, &[LinkState::Promoted]);
}

#[test]
fn a_fenced_topic_is_deleted_only_after_its_promotion_and_is_not_copied_again() {
    let (mut cluster, delete) = (linked(), SoftDeleteTopic { id: ID, now_ms: 100, grace_ms: 50 });
    advance(&mut cluster, &[LinkState::Fencing]);
    cluster.refused(delete.clone());
    advance(&mut cluster, &[LinkState::Draining, LinkState::Promoted]);
    cluster.ok(delete);
    assert!(cluster.image.link("old").unwrap().skipped.contains("events"));
    cluster.refused(follow("events"));
}

#[test]
fn a_failover_excludes_late_changes_and_its_offsets_outlast_the_link() {
    let mut cluster = linked();
    advance(&mut cluster, &[LinkState::Fencing, LinkState::Draining]);
    let late = step(&cluster, LinkState::Promoted);
    let begin =
        change(LinkChange::BeginFailover(Failover { at_ms: 1, offset_gap: 0, is_source_fenced: false }));
    let admit = change(LinkChange::Groups { moved: vec!["g".to_owned()], returned: Vec::new() });
    let complete = |next| change(LinkChange::CompleteFailover(vec![(ID, vec![(10, next)])]));
    cluster.ok(begin.clone());
    for command in [late, admit.clone(), follow("events"), step(&cluster, LinkState::Following)] {
        cluster.refused(command);
    }
    for command in [complete(15), admit, begin] {
        cluster.ok(command);
    }
    cluster.refused(complete(20));
    assert_eq!(decode_snapshot(&encode_snapshot(&cluster.image)).unwrap(), cluster.image);
    cluster.ok(change(LinkChange::Delete { force: false }));
    assert_eq!(cluster.image.topic(ID).unwrap().failover_offsets, [15]);
}

#[test]
fn a_standby_needs_its_level_and_never_has_a_promoted_topic() {
    let mut cluster = linked();
    let settings = cluster.image.link("old").unwrap().settings.clone();
    let configure = |standby| change(LinkChange::Configure(LinkSettings { standby, ..settings.clone() }));
    let levels = [configure(false), configure(true), step(&cluster, LinkState::FailingOver)];
    assert_eq!(levels.map(|it| Command::from(it).level()), [Level::LINKS, Level::FAILOVER, Level::FAILOVER]);
    cluster.ok(configure(true));
    cluster.refused(step(&cluster, LinkState::Fencing));
    cluster.ok(configure(false));
    advance(&mut cluster, &[LinkState::Fencing]);
    cluster.refused(configure(true));
}

#[test]
fn the_replication_factor_of_a_copy_rises_with_that_of_the_source_and_never_falls() {
    let mut cluster = linked();
    for (of_source, expected) in [(3, 3), (1, 3)] {
        let mut command = follow("events");
        let LinkChange::Follow { topics, .. } = &mut command.change else { unreachable!() };
        topics[0].replication_factor = of_source;
        topics[0].leaders.clear();
        cluster.ok(command);
        assert_eq!(cluster.image.topic(ID).map(|topic| topic.replication_factor), Some(expected));
    }
}
