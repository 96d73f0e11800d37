//! Encodings that later releases must still read.
//!
//! The golden files were written by releases. When you add a field, keep the old file and add one for the new
//! release. Older releases cannot read the field, so `Command::level` must return a new level for it.

use std::fmt::Write as _;

use aquifer_image::*;
use aquifer_types::{
    BrokerEpoch, ClusterId, DiskId, LogIndex, ObjectId, SegmentId, StoreId, StreamId, TopicId,
};
use uuid::Uuid;

use crate::fixture::{Cluster, NODE, OTHER, create_topic, range, register_first_release};

/// One command of each kind, every field different from its default.
fn one_of_each() -> Vec<Command> {
    let (node, broker_epoch, now_ms) = (NODE, BrokerEpoch(2), 1_700_000_000_000);
    let segment = SegmentId(9);
    let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    let handed_over =
        HandedOver { topic: TopicId(Uuid::from_u128(3)), index: 1, asked_at: LogIndex(8), end: 300 };
    let mirror = SegmentMember { node: OTHER, disk: DiskId(Uuid::from_u128(12)) };
    let checkpoint = StreamRange { max_timestamp_ms: -1, replaces_older: true, ..range(StreamId(2), 0, 1) };
    vec![
        Bootstrap { features: Vec::new(), ..Bootstrap::new(ClusterId(Uuid::from_u128(7))) }.into(),
        register_first_release(NODE, 11).into(),
        CreateTopic { configs, ..create_topic("orders", &[NODE, OTHER]) }.into(),
        DeleteTopic { id: TopicId(Uuid::from_u128(3)), now_ms }.into(),
        CreatePartitions { id: TopicId(Uuid::from_u128(3)), total: 3, leaders: vec![NODE] }.into(),
        alter(ConfigResource::Topic("orders".to_owned())),
        alter(ConfigResource::Broker(None)),
        alter(ConfigResource::Broker(Some(NODE))),
        alter(ConfigResource::Group("readers".to_owned())),
        AllocateProducerIds { node, broker_epoch, count: 1_000 }.into(),
        OpenSegment {
            node,
            broker_epoch,
            disk: DiskId(Uuid::from_u128(5)),
            members: vec![mirror],
            needed: 0,
        }
        .into(),
        MovePartitions {
            moves: vec![MovePartition {
                topic: TopicId(Uuid::from_u128(3)),
                index: 1,
                to: Some(OTHER),
                replicas: Some(vec![OTHER, NODE]),
            }],
        }
        .into(),
        HandOver { node, broker_epoch, partitions: vec![handed_over] }.into(),
        CloseSegment { segment, node, broker_epoch, end_lsn: 4_096 }.into(),
        ReleaseSegment { segment, node, broker_epoch }.into(),
        PrepareObjects { node, broker_epoch, count: 2, now_ms, time_limit_ms: 60_000 }.into(),
        CommitObject {
            node,
            broker_epoch,
            object: ObjectId(1),
            size_bytes: 8_192,
            now_ms,
            ranges: vec![range(StreamId(1), 0, 300), checkpoint],
            index_bytes: 0,
            is_final: false,
        }
        .into(),
        TrimStreams { node, broker_epoch, now_ms, trims: vec![(StreamId(1), 20)] }.into(),
        ExpirePrepared { now_ms }.into(),
        RemoveObjects { objects: vec![ObjectId(1), ObjectId(2)] }.into(),
    ]
}

/// The commands that were added for mirrored segments.
fn one_of_each_added() -> Vec<Command> {
    let (node, owner, broker_epoch, now_ms) = (NODE, OTHER, BrokerEpoch(2), 1_700_000_000_000);
    let disk = DiskId(Uuid::from_u128(5));
    let members = vec![SegmentMember { node: OTHER, disk: DiskId(Uuid::from_u128(12)) }];
    let (segment, end_lsn) = (SegmentId(9), 4_096);
    let ranges = vec![range(StreamId(1), 0, 300)];
    vec![
        OfferMirror { node, broker_epoch, disk }.into(),
        FenceBroker { node, broker_epoch }.into(),
        OpenSegment { node, broker_epoch, disk, members: members.clone(), needed: 2 }.into(),
        RollSegment { segment, end_lsn, node, broker_epoch, disk, members, needed: 2 }.into(),
        TakeOver {
            node,
            broker_epoch,
            owner,
            segments: vec![
                SegmentEnd { segment, sealed_at: Some(LogIndex(30)), end_lsn },
                SegmentEnd { segment: SegmentId(8), sealed_at: None, end_lsn: 17 },
            ],
            objects: vec![RecoveredObject { object: ObjectId(4), size_bytes: 8_192, ranges }],
            leaders: vec![(TopicId(Uuid::from_u128(3)), 1, NODE)],
            now_ms,
        }
        .into(),
    ]
}

/// The commands that were added for brokers that leave gracefully.
fn one_of_each_leaving() -> Vec<Command> {
    let (node, broker_epoch) = (NODE, BrokerEpoch(2));
    vec![
        StopBroker { node, broker_epoch }.into(),
        DrainBroker { node, for_good: true }.into(),
        ResumeBroker { node }.into(),
        UnregisterBroker { node }.into(),
    ]
}

/// The commands that were added for merging ranges.
fn one_of_each_merging() -> Vec<Command> {
    let (node, broker_epoch, now_ms) = (NODE, BrokerEpoch(2), 1_700_000_000_000);
    let ranges = vec![MergedRange { stream: StreamId(1), first: 20, end: 300, read: 0, kept: None }];
    vec![
        MergeRanges {
            node,
            broker_epoch,
            object: ObjectId(5),
            size_bytes: 8_192,
            now_ms,
            ranges,
            index_bytes: 0,
        }
        .into(),
    ]
}

/// The commands that were added for store ids.
fn one_of_each_of_stores() -> Vec<Command> {
    vec![AdoptStore { node: NODE, broker_epoch: BrokerEpoch(2), store: StoreId(Uuid::from_u128(9)) }.into()]
}

/// The commands that were added for log compaction.
fn one_of_each_of_compaction() -> Vec<Command> {
    let (node, broker_epoch, now_ms) = (NODE, BrokerEpoch(2), 1_700_000_000_000);
    let kept = KeptRecords { records: 7, bytes: 900, max_timestamp_ms: now_ms };
    let read = objects_read([ObjectId(1), ObjectId(3)]);
    let merged = |stream, kept| MergedRange { stream: StreamId(stream), first: 20, end: 300, read, kept };
    let ranges = vec![merged(1, None), merged(3, Some(kept))];
    vec![
        MergeRanges {
            node,
            broker_epoch,
            object: ObjectId(5),
            size_bytes: 8_192,
            now_ms,
            ranges,
            index_bytes: 0,
        }
        .into(),
        MarkCompacted { node, broker_epoch, streams: vec![(StreamId(1), 300)] }.into(),
        AlterConfigs {
            resource: ConfigResource::Topic("orders".to_owned()),
            changes: vec![("cleanup.policy".to_owned(), Some("compact,delete".to_owned()))],
            expected: vec![("cleanup.policy".to_owned(), Some("compact".to_owned())), ("x".to_owned(), None)],
        }
        .into(),
    ]
}

/// The commands that were added for the spool.
fn one_of_each_of_spools() -> Vec<Command> {
    let (node, broker_epoch, object, seen) = (NODE, BrokerEpoch(2), ObjectId(5), LogIndex(40));
    vec![
        ParkObject { node, broker_epoch, object, size_bytes: 8_192, holders: vec![NODE, OTHER], seen }.into(),
        DropCopies { node, broker_epoch, objects: vec![object], seen }.into(),
        MarkStored { node, broker_epoch, object }.into(),
    ]
}

/// The commands that were added for store generations.
fn one_of_each_of_generations() -> Vec<Command> {
    let (node, broker_epoch) = (NODE, BrokerEpoch(2));
    let generation = Generation { number: 7, token: Uuid::from_u128(9) };
    vec![
        ReserveGeneration { node, broker_epoch, number: 7 }.into(),
        ConfirmGeneration { node, broker_epoch, generation }.into(),
    ]
}

fn alter(resource: ConfigResource) -> Command {
    let changes = vec![("retention.ms".to_owned(), Some("1".to_owned())), ("segment.ms".to_owned(), None)];
    AlterConfigs { resource, changes, expected: Vec::new() }.into()
}

/// The commands that were added for feature levels.
fn one_of_each_with_features() -> Vec<Command> {
    let update = |feature: &str, level, change| FeatureUpdate { feature: feature.to_owned(), level, change };
    let features = vec![("aquifer.version".to_owned(), 2)];
    vec![
        Bootstrap { features, ..Bootstrap::new(ClusterId(Uuid::from_u128(7))) }.into(),
        UpdateFeatures {
            updates: vec![
                update("aquifer.version", 2, FeatureChange::Upgrade),
                update("a", 1, FeatureChange::SafeDowngrade),
                update("b", 0, FeatureChange::UnsafeDowngrade),
            ],
        }
        .into(),
    ]
}

/// The commands that were added for security.
fn one_of_each_of_security() -> Vec<Command> {
    let acl = Acl {
        resource_type: 2,
        resource_name: "t".to_owned(),
        pattern_type: 3,
        principal: "User:a".to_owned(),
        host: "*".to_owned(),
        operation: 3,
        permission: 2,
    };
    let keys = ScramKeys { salt: vec![1, 2], stored_key: vec![3], server_key: vec![4], iterations: 4096 };
    let token = DelegationToken {
        owner: "a".to_owned(),
        requester: "b".to_owned(),
        renewers: vec!["c".to_owned()],
        issued_ms: 1,
        latest_ms: 2,
        until_ms: 3,
    };
    let change = |keys| ScramChange { user: "a".to_owned(), mechanism: 1, keys };
    let credentials = vec![change(Some(keys.clone()))];
    let features = vec![("aquifer.version".to_owned(), 3)];
    let entity =
        QuotaEntity { user: Some(Named::Default), client_id: Some(Named::Name("c".to_owned())), ip: None };
    vec![
        AlterAcls { add: vec![acl.clone()], remove: vec![acl.into()] }.into(),
        AlterScram { changes: vec![change(Some(keys)), change(None)] }.into(),
        Bootstrap { cluster_id: ClusterId(Uuid::from_u128(7)), features, credentials }.into(),
        AlterQuotas {
            changes: vec![QuotaChange {
                entity,
                values: vec![("q".to_owned(), Some("1.5".to_owned())), ("r".to_owned(), None)],
            }],
        }
        .into(),
        AlterTokens {
            changes: vec![
                TokenChange::Issue { id: "t".to_owned(), token },
                TokenChange::EndAt { id: "t".to_owned(), until_ms: 4 },
                TokenChange::Remove { id: "t".to_owned() },
            ],
        }
        .into(),
    ]
}

/// An image with at least one thing of each kind and in each state that the first release had.
fn one_of_everything() -> Image {
    let mut cluster = Cluster::of_first_release();
    cluster.ok(alter(ConfigResource::Topic("t".to_owned())));
    cluster.ok(alter(ConfigResource::Broker(None)));
    let (a, b) = (cluster.data(0), cluster.data(1));
    cluster.commit(vec![range(a, 0, 10), range(b, 0, 5)]);
    cluster.commit(vec![range(a, 10, 30)]);
    cluster.prepare();
    cluster.ok(ExpirePrepared { now_ms: 100 });
    cluster.prepare();
    let trim = cluster.trim(b, 6);
    cluster.ok(trim);
    let (node, broker_epoch, disk) = (NODE, cluster.epoch(NODE), DiskId(Uuid::from_u128(5)));
    for closed in [true, false] {
        let mirror = SegmentMember { node: OTHER, disk };
        cluster.ok(OpenSegment { node, broker_epoch, disk, members: vec![mirror], needed: 0 });
        let segment = SegmentId::from(cluster.image.applied());
        if closed {
            cluster.ok(CloseSegment { segment, node, broker_epoch, end_lsn: 77 });
        }
    }
    cluster.ok(AllocateProducerIds { node, broker_epoch, count: 5 });
    let (topic, replicas) = (cluster.topic("t"), Some(vec![OTHER, NODE]));
    let moves = vec![MovePartition { topic, index: 1, to: Some(OTHER), replicas }];
    cluster.ok(MovePartitions { moves });
    cluster.image
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a String takes every text");
        text
    })
}

pub(crate) fn unhex(text: &str) -> Vec<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    text.as_bytes()
        .chunks(2)
        .map(|pair| digit(pair[0]).expect("hex") << 4 | digit(pair[1]).expect("hex"))
        .collect()
}

const GOLDEN_COMMANDS: &str = include_str!("../golden/commands-v1.txt");
const GOLDEN_ADDED: &str = include_str!("../golden/commands-v1-mirrors.txt");
const GOLDEN_LEAVING: &str = include_str!("../golden/commands-v1-leaving.txt");
const GOLDEN_MERGING: &str = include_str!("../golden/commands-v1-merging.txt");
const GOLDEN_STORES: &str = include_str!("../golden/commands-v1-stores.txt");
const GOLDEN_FEATURES: &str = include_str!("../golden/commands-v1-features.txt");
const GOLDEN_SECURITY: &str = include_str!("../golden/commands-v1-security.txt");
const GOLDEN_COMPACTION: &str = include_str!("../golden/commands-v1-compaction.txt");
const GOLDEN_SPOOL: &str = include_str!("../golden/commands-v1-spool.txt");
const GOLDEN_GENERATIONS: &str = include_str!("../golden/commands-v1-generations.txt");
const GOLDEN_SNAPSHOT: &str = include_str!("../golden/snapshot-v1.txt");
const GOLDEN_REASSIGNMENTS: &str = include_str!("../golden/snapshot-v1-reassignments.txt");

#[test]
fn commands_of_the_first_release_are_read() {
    let read: Vec<Command> = GOLDEN_COMMANDS
        .lines()
        .map(|line| decode_command(&unhex(line.split_once(' ').unwrap().1)).unwrap())
        .collect();
    assert_eq!(read, one_of_each());
}

#[test]
fn commands_are_written_as_in_the_first_release() {
    let written: String =
        one_of_each().iter().map(|c| format!("{} {}\n", c.name(), hex(&encode_command(c)))).collect();
    assert!(written == GOLDEN_COMMANDS, "the command format changed; it is now:\n{written}");
}

#[test]
fn the_command_formats_of_later_releases_are_stable() {
    let releases = [
        (one_of_each_added(), GOLDEN_ADDED),
        (one_of_each_leaving(), GOLDEN_LEAVING),
        (one_of_each_merging(), GOLDEN_MERGING),
        (one_of_each_of_stores(), GOLDEN_STORES),
        (one_of_each_with_features(), GOLDEN_FEATURES),
        (one_of_each_of_security(), GOLDEN_SECURITY),
        (one_of_each_of_compaction(), GOLDEN_COMPACTION),
        (one_of_each_of_spools(), GOLDEN_SPOOL),
        (one_of_each_of_generations(), GOLDEN_GENERATIONS),
    ];
    for (added, golden) in releases {
        let written: String =
            added.iter().map(|c| format!("{} {}\n", c.name(), hex(&encode_command(c)))).collect();
        assert!(written == golden, "the command format changed; it is now:\n{written}");
        let decode = |line: &str| decode_command(&unhex(line.split_once(' ').unwrap().1)).unwrap();
        assert_eq!(golden.lines().map(decode).collect::<Vec<_>>(), added);
    }
}

#[test]
fn a_snapshot_of_the_first_release_is_read() {
    assert_eq!(decode_snapshot(&unhex(GOLDEN_SNAPSHOT.trim())).unwrap(), one_of_everything());
}

#[test]
fn a_snapshot_is_written_as_in_the_first_release() {
    let written = hex(&encode_snapshot(&one_of_everything()));
    assert!(written == GOLDEN_SNAPSHOT.trim(), "the snapshot format changed; it is now:\n{written}");
}

#[test]
fn the_format_of_a_snapshot_with_reassignments_is_stable() {
    let mut image = one_of_everything();
    let topic = image.topic_by_name("t").expect("the fixture has it").id;
    for replicas in [vec![NODE], vec![OTHER]] {
        let to = replicas.first().copied();
        let moves = vec![MovePartition { topic, index: 0, to, replicas: Some(replicas) }];
        image.apply(image.applied().next(), &MovePartitions { moves }.into()).expect("valid");
    }
    let written = hex(&encode_snapshot(&image));
    assert!(written == GOLDEN_REASSIGNMENTS.trim(), "the snapshot format changed; it is now:\n{written}");
    assert_eq!(decode_snapshot(&unhex(GOLDEN_REASSIGNMENTS.trim())).unwrap(), image);
}

#[test]
fn an_unknown_field_is_skipped_but_an_unknown_command_is_an_error() {
    // {"ExpirePrepared": {"now_ms": 5, "why": "x"}}
    let mut bytes = b"C\x01\x81\xaeExpirePrepared\x82\xa6now_ms\x05\xa3why\xa1x".to_vec();
    assert_eq!(decode_command(&bytes), Ok(ExpirePrepared { now_ms: 5 }.into()));
    // An unknown kind of command cannot be skipped.
    bytes[4] = b'X';
    let error = decode_command(&bytes).unwrap_err();
    assert!(error.to_string().contains("unknown variant `XxpirePrepared`"), "{error}");
}

#[test]
fn a_later_format_is_refused_with_the_remedy() {
    let mut bytes = encode_snapshot(&Image::new());
    let newest = u8::try_from(Level::NEWEST.0).unwrap();
    bytes[1] = newest + 1;
    let error = decode_snapshot(&bytes).unwrap_err();
    assert_eq!(error, DecodeError::UnknownVersion { kind: "snapshot", found: newest + 1, newest });
    assert!(error.to_string().contains("the later release of aquifer that wrote it"), "{error}");
}

#[test]
fn input_of_the_wrong_kind_and_empty_input_are_rejected() {
    let snapshot = encode_snapshot(&Image::new());
    assert!(matches!(decode_command(&snapshot), Err(DecodeError::NotThis { kind: "command", .. })));
    assert!(matches!(decode_snapshot(b""), Err(DecodeError::NotThis { kind: "snapshot", .. })));
    assert!(matches!(decode_snapshot(b"S\x01\0\0"), Err(DecodeError::NotThis { .. })));
    assert!(matches!(decode_command(b"C\x01"), Err(DecodeError::Malformed { kind: "command", .. })));
}

#[test]
fn every_damaged_byte_of_a_snapshot_is_noticed() {
    let bytes = encode_snapshot(&one_of_everything());
    for position in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[position] ^= 0x10;
        assert!(decode_snapshot(&damaged).is_err(), "byte {position}");
    }
    for length in 0..bytes.len() {
        assert!(decode_snapshot(&bytes[..length]).is_err(), "cut to {length}");
    }
}

#[test]
fn a_map_that_declares_more_entries_than_it_has_is_malformed() {
    const LONGEST_MAP: &[u8] = b"\xdf\xff\xff\xff\xff";
    let is_malformed = |error| matches!(error, Some(DecodeError::Malformed { .. }));

    let body = [b"\x81\xa8features", LONGEST_MAP].concat();
    let snapshot = [b"S\x01", &crc32c::crc32c(&body).to_be_bytes()[..], &body].concat();
    assert!(is_malformed(decode_snapshot(&snapshot).err()));

    // The command ends with the empty map of the group's configs.
    let group_configs = vec![("g".to_owned(), Configs::new())];
    let change = LinkChange::Access(AccessChanges { group_configs, ..AccessChanges::default() });
    let command = encode_command(&ChangeLink { name: "old".to_owned(), change }.into());
    let (header, body) = command.strip_suffix(b"\x80").unwrap().split_at(2);
    assert!(is_malformed(decode_command(&[header, body, LONGEST_MAP].concat()).err()));
    assert!(is_malformed(decode_command(&[header, b"\xc1", body, LONGEST_MAP].concat()).err()));
}

#[test]
fn a_snapshot_that_contradicts_itself_is_refused() {
    let mut bytes = encode_snapshot(&one_of_everything());
    // Reset the stream id counter to zero, with a valid checksum.
    let field = b"next_stream";
    let at = bytes.windows(field.len()).position(|window| window == field).unwrap() + field.len();
    bytes[at] = 0;
    let crc = crc32c::crc32c(&bytes[6..]);
    bytes[2..6].copy_from_slice(&crc.to_be_bytes());
    let error = decode_snapshot(&bytes).unwrap_err();
    assert!(error.to_string().contains("stream id 1 was never allocated"), "{error}");
}
