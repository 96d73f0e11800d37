//! The stored form of links and erasure deadlines, which must not change. `columns.rs` covers the packed commands of level 11.

use aquifer_image::*;
use aquifer_types::{BrokerEpoch, LeaderEpoch, LogIndex, ObjectId, StreamId, TopicId};

use crate::fixture::*;
use crate::format::{hex, unhex};

const GOLDEN: &str = include_str!("../golden/links-erasure-v11.txt");
const ID: TopicId = TopicId(uuid::Uuid::from_u128(57));
const AT: LogIndex = LogIndex(2);

/// Every kind of change. The first four are valid in a new cluster.
fn link_commands() -> [Command; 12] {
    use LinkState::{Draining, Fencing, Following, KeepingCurrent, Promoted, Reverting};
    use LinkStop::{Deleted, Diverged, Outrun, Overdue, Recreated, Truncated, Undecided, Unreadable};
    let some = Selection { include: vec!["*".to_owned()], exclude: vec!["x".to_owned()] };
    let settings = LinkSettings {
        topics: some.clone(),
        groups: some,
        copies_access: true,
        bytes_per_second: 1,
        standby: false,
    };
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
    let steps = [Following, Fencing, Draining, Promoted, KeepingCurrent, Reverting].map(|to| TopicStep {
        topic: (ID, AT),
        to,
        keeps_current: true,
        fences: true,
        ends: vec![3],
    });
    let stops =
        [Deleted, Recreated, Truncated(4), Outrun(5, 6), Overdue, Undecided(7), Unreadable(8), Diverged(9)];
    [
        LinkChange::Create { source: "kafka".to_owned(), source_producer: 7, settings: settings.clone() },
        LinkChange::Follow { topics: vec![topic], now_ms: 1 },
        LinkChange::Groups { moved: vec!["a".to_owned()], returned: vec!["b".to_owned()] },
        LinkChange::Synced(vec![ID], 10),
        LinkChange::Configure(settings),
        LinkChange::Advance(steps.into()),
        LinkChange::Unfenced(vec![(ID, AT)]),
        LinkChange::Stop(stops.map(|stop| ((ID, AT), 0, stop)).into()),
        LinkChange::Resume(vec![ID], 11),
        LinkChange::Access(AccessChanges::default()),
        LinkChange::Detach { topics: vec![ID], force: true },
        LinkChange::Delete { force: true },
    ]
    .map(|change| ChangeLink { name: "old".to_owned(), change }.into())
}

fn commands() -> Vec<Command> {
    let (node, broker_epoch, object) = (NODE, BrokerEpoch(1), ObjectId(3));
    let erasures = [
        EraseStep::SetDelays(vec![(ID, Some(4)), (ID, None)]),
        EraseStep::Advance,
        EraseStep::Cut(vec![(StreamId(5), 6)]),
        EraseStep::Searched { topics: vec![ID], first: object, end: ObjectId(7), stale: vec![(object, ID)] },
        EraseStep::Abandon(vec![object]),
        EraseStep::Scrubbed(AT),
    ];
    let erasures = erasures.map(|step| Erase { node, broker_epoch, now_ms: 8, step }.into());
    let ready = TakePoint { node, broker_epoch, step: PointStep::Reached(AT, Stage::Ready) };
    link_commands().into_iter().chain(erasures).chain([ready.into()]).collect()
}

/// An image with a link and an erasure that has begun, and a later one with a linked topic and an erasure that deletes objects.
fn images() -> (Image, Image) {
    let mut cluster = Cluster::at_level(Level::THROUGHPUT);
    let ([create, follow, groups, synced, ..], broker_epoch) = (link_commands(), cluster.epoch(NODE));
    let erase = |now_ms, step| Command::from(Erase { node: NODE, broker_epoch, now_ms, step });
    cluster.ok(create);
    cluster.ok(erase(0, EraseStep::SetDelays(vec![(cluster.topic("t"), Some(80_000))])));
    cluster.commit(vec![range(cluster.data(0), 0, 10), range(cluster.data(1), 0, 10)]);
    cluster.ok(cluster.trim(cluster.data(0), 10));
    let base = cluster.image.clone();

    let cut = EraseStep::Cut(vec![(cluster.data(0), 10)]);
    let steps = [EraseStep::Advance, cut, EraseStep::Advance, EraseStep::Scrubbed(AT)];
    for command in [follow, groups, synced].into_iter().chain(steps.map(|step| erase(20_000, step))) {
        cluster.ok(command);
    }
    (base, cluster.image)
}

/// The images contain the feature levels of the release that writes them, so only their stored form is compared with itself.
#[test]
fn the_command_snapshot_and_delta_formats_of_level_11_are_stable() {
    let (commands, (base, image)) = (commands(), images());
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
    assert_eq!((stored.link("old"), stored.topic(ID)), (image.link("old"), image.topic(ID)));
    assert!(stored.erasure_topics().eq(image.erasure_topics()));
    assert!(stored.stale_objects().eq(image.stale_objects()));
}
