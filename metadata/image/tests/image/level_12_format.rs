//! The stored form of failovers, of the erasure of purged topics and of a segment's progress, which must not change.

use aquifer_image::*;
use aquifer_types::{BrokerEpoch, DiskId, LeaderEpoch, LogIndex, SegmentId, StreamId, TopicId};

use crate::fixture::*;
use crate::format::{hex, unhex};

const GOLDEN: &str = include_str!("../golden/level-12.txt");
const ID: TopicId = TopicId(uuid::Uuid::from_u128(57));
const DISK: DiskId = DiskId(uuid::Uuid::from_u128(5));
const TOMBSTONES: Tombstones = Tombstones { end: 5, expiry_ms: Some(7), keeps_last: true };

fn link_command(change: LinkChange) -> Command {
    ChangeLink { name: "primary".to_owned(), change }.into()
}

fn settings() -> LinkSettings {
    let all = Selection { include: vec!["*".to_owned()], exclude: Vec::new() };
    LinkSettings { topics: all.clone(), groups: all, copies_access: true, bytes_per_second: 1, standby: true }
}

/// The life of a standby link, in a valid order if the topic `ID` is added after the first command.
fn failover() -> [Command; 5] {
    let keys =
        ScramKeys { salt: vec![1; 16], stored_key: vec![2; 32], server_key: vec![3; 32], iterations: 4_096 };
    [
        LinkChange::Create { source: "site".to_owned(), source_producer: 7, settings: settings() },
        LinkChange::Users(vec![ScramChange { user: "alice".to_owned(), mechanism: 1, keys: Some(keys) }]),
        LinkChange::BeginFailover(Failover { at_ms: 1, offset_gap: 2, is_source_fenced: false }),
        LinkChange::CompleteFailover(vec![(ID, vec![(10, 15)])]),
        LinkChange::SourceFenced,
    ]
    .map(link_command)
}

fn commands() -> Vec<Command> {
    let (node, broker_epoch) = (NODE, BrokerEpoch(1));
    let erase = |step| Erase { node, broker_epoch, now_ms: 8, step }.into();
    let (topic, to) = ((ID, LogIndex(2)), LinkState::FailingOver);
    let step = TopicStep { topic, to, keeps_current: false, fences: false, ends: Vec::new() };
    let others = [
        link_command(LinkChange::Configure(settings())),
        link_command(LinkChange::Advance(vec![step])),
        erase(EraseStep::Compacted(vec![(StreamId(5), TOMBSTONES)])),
        erase(EraseStep::ErasePurged { delay_ms: 9 }),
        PurgeTopic { id: ID, deleted_at: LogIndex(2), now_ms: 3, erase_delay_ms: Some(4) }.into(),
        AdvanceSegment { segment: SegmentId(6), node, broker_epoch, reached_lsn: 70 }.into(),
    ];
    failover().into_iter().chain(others).collect()
}

/// An image with a failover in progress, and a later one with all other fields of level 12.
fn images() -> (Image, Image) {
    let mut cluster = Cluster::at_level(Level::INTEGRITY);
    let ([create, users, begin, complete, fenced], broker_epoch) = (failover(), cluster.epoch(NODE));
    let topic = FollowedTopic {
        name: "events".to_owned(),
        id: ID,
        source_id: ID,
        replication_factor: 1,
        first_epoch: LeaderEpoch(1_000),
        configs: Vec::new(),
        total: 1,
        leaders: vec![NODE],
    };
    for command in [create, link_command(LinkChange::Follow { topics: vec![topic], now_ms: 1 }), users, begin]
    {
        cluster.ok(command);
    }
    let base = cluster.image.clone();

    cluster.ok(complete);
    cluster.ok(fenced);
    let open = OpenSegment { node: NODE, broker_epoch, disk: DISK, members: Vec::new(), needed: 0 };
    let Outcome::SegmentOpened { segment } = cluster.ok(open) else { panic!("a segment is opened") };
    cluster.ok(AdvanceSegment { segment, node: NODE, broker_epoch, reached_lsn: 70 });
    let stream = cluster.data(0);
    cluster.commit(vec![range(stream, 0, 10)]);
    cluster.ok(MarkCompacted { node: NODE, broker_epoch, streams: vec![(stream, TOMBSTONES.end)] });
    for step in [EraseStep::Compacted(vec![(stream, TOMBSTONES)]), EraseStep::ErasePurged { delay_ms: 9 }] {
        cluster.ok(Erase { node: NODE, broker_epoch, now_ms: 8, step });
    }
    cluster.ok(create_topic("gone", &[NODE]));
    cluster.ok(cluster.delete_topic("gone"));
    (base, cluster.image)
}

/// The images contain the feature levels of the release that writes them, so only their stored form is compared with itself.
#[test]
fn the_command_snapshot_and_delta_formats_of_level_12_are_stable() {
    let (commands, (base, image)) = (commands(), images());
    assert!(commands.iter().all(|command| command.level() == Level::INTEGRITY));
    let encoded: Vec<_> = commands.iter().map(encode_command).collect();
    let images = [encode_snapshot(&base), encode_delta(&image, &base)];
    let written: String = encoded.iter().chain(&images).map(|bytes| hex(bytes) + "\n").collect();
    let golden: Vec<_> = GOLDEN.lines().map(unhex).collect();
    assert!(golden.starts_with(&encoded), "the format changed; it is now:\n{written}");
    assert!(encoded.iter().map(|bytes| decode_command(bytes).unwrap()).eq(commands));

    let [snapshot, delta] = &golden[encoded.len()..] else {
        panic!("a snapshot and a delta follow the commands")
    };
    let stored_base = decode_snapshot(snapshot).unwrap();
    let stored = decode_delta(delta, &stored_base).unwrap();
    assert_eq!((&encode_snapshot(&stored_base), &encode_delta(&stored, &stored_base)), (snapshot, delta));
    assert_eq!(stored_base.topic(ID), base.topic(ID));
    assert_eq!((stored.link("primary"), stored.topic(ID)), (image.link("primary"), image.topic(ID)));
    assert!(stored.erasure_topics().eq(image.erasure_topics()));
    assert!(stored.topic_erasure(PURGED_TOPICS).unwrap().misses_purge);
    assert!(stored.segments_of(NODE).eq(image.segments_of(NODE)));
    assert_eq!(stored.tombstones(stored.streams().find(|it| it.compacted > 0).unwrap()), Some(TOMBSTONES));
}
