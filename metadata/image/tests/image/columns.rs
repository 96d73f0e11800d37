//! The packed form of the commands that list ranges.

use aquifer_image::*;
use aquifer_types::{BrokerEpoch, NodeId, ObjectId, SegmentId, StreamId, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;
use uuid::Uuid;

use crate::format::{hex, unhex};

fn pack(command: &Command) -> Vec<u8> {
    encode_command_at(command, Level::THROUGHPUT)
}

/// Each command that has a packed form, with one item for each row.
fn commands(rows: &[[u64; 7]]) -> Vec<Command> {
    let (mut ranges, mut merged, mut manifests, mut splits) = (vec![], vec![], vec![], vec![]);
    for &[stream, first, end, records, bytes, time, other] in rows {
        let (stream, max_timestamp_ms, is_odd) = (StreamId(stream), time.cast_signed(), other % 2 == 1);
        ranges.push(StreamRange {
            stream,
            first,
            end,
            records,
            bytes,
            max_timestamp_ms,
            replaces_older: is_odd,
        });
        let kept = is_odd.then_some(KeptRecords { records, bytes, max_timestamp_ms });
        merged.push(MergedRange { stream, first, end, read: other, kept });
        let head = Head { end: end ^ 1, bytes: bytes / 2, timestamp_ms: max_timestamp_ms ^ 2 };
        let summary =
            Summary { first, end, ranges: other, records, bytes, max_timestamp_ms, head, digest: !other };
        manifests.push(NewManifest { stream, position: bytes / 3, size: bytes / 5, summary });
        let range =
            CommittedRange { stream, first, end, object: ObjectId(other), records, bytes, max_timestamp_ms };
        let after = (other % 4 < 2).then_some(Summary { digest: 9, ..summary });
        splits.push(ManifestSplit {
            before: is_odd.then_some(summary),
            ranges: vec![range; other as usize % 3],
            after,
        });
    }
    let (node, owner, broker_epoch, object) = (NodeId(1), NodeId(2), BrokerEpoch(3), ObjectId(4));
    let (size_bytes, now_ms) = (5, 6);
    let trims = ranges.iter().map(|range| (range.stream, range.end)).collect();
    let recovered = RecoveredObject { object, size_bytes, ranges: ranges.clone() };
    let segments = vec![SegmentEnd { segment: SegmentId(7), sealed_at: None, end_lsn: 8 }];
    let (objects, leaders) = (vec![recovered.clone(); 2], vec![(TopicId(Uuid::from_u128(9)), 0, node)]);
    vec![
        CommitObject {
            node,
            broker_epoch,
            object,
            size_bytes,
            now_ms,
            ranges,
            index_bytes: 10,
            is_final: false,
        }
        .into(),
        MergeRanges { node, broker_epoch, object, size_bytes, now_ms, ranges: merged, index_bytes: 0 }.into(),
        SealRanges { node, broker_epoch, object, size_bytes, now_ms, manifests }.into(),
        UnsealRanges { node, broker_epoch, now_ms, splits }.into(),
        TrimStreams { node, broker_epoch, now_ms, trims }.into(),
        TakeOver { node, broker_epoch, owner, segments: segments.clone(), objects, leaders, now_ms }.into(),
        CommitRecovered { node, broker_epoch, owner, segments, object: recovered, now_ms }.into(),
    ]
}

fn samples() -> Vec<Command> {
    let mut samples =
        commands(&[[3, 1_000, 1_020, 17, 900, 1_700_000_000_000, 2], [8, 4, 5, 1, 64, u64::MAX, 1]]);
    let two_blocks: Vec<_> = (0..66).map(|n| [2 * n, n, n + 1, 1, 100, 7, 0]).collect();
    samples.push(commands(&two_blocks).remove(0));
    samples
}

#[test]
fn the_packed_format_is_fixed() {
    let golden = include_str!("../golden/level-11.txt");
    let written: String = samples().iter().map(|command| hex(&pack(command)) + "\n").collect();
    assert!(written == golden, "the format changed; it is now:\n{written}");
    assert!(golden.lines().map(|line| decode_command(&unhex(line)).unwrap()).eq(samples()));
}

#[test]
fn commands_are_packed_only_from_their_level_on() {
    for command in samples() {
        assert!(is_packed(&pack(&command)) && !is_packed(&encode_command(&command)));
        assert_eq!(encode_command_at(&command, Level::RECOVERY), encode_command(&command));
    }
    let other = ExpirePrepared { now_ms: 1 }.into();
    assert_eq!(pack(&other), encode_command(&other));
}

#[test]
fn an_uploaded_range_with_unrelated_values_takes_about_ten_bytes() {
    let row = |n: u64| {
        let below = |bound: u64| objects_read([n, bound].map(ObjectId)) % bound;
        let (first, records) = (below(4_000_000_000), 16 + below(150));
        [200 * n + below(200), first, first + records, records, below(170_000), (1 << 40) + below(1_300), 0]
    };
    let bytes = pack(&commands(&(0..2_000).map(row).collect::<Vec<_>>())[0]).len();
    assert!(bytes < 21_000, "{bytes} bytes");
}

#[test]
fn a_small_input_cannot_claim_many_rows() {
    let uniform = pack(&commands(&vec![[0; 7]; 1_000])[0]);
    assert!(uniform.len() > 4_000);
    assert!(matches!(decode_command(&uniform[..3_999]), Err(DecodeError::Malformed { .. })));
    let mut endless = pack(&commands(&[])[0]);
    endless.splice(endless.len() - 1.., [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f]);
    assert!(matches!(decode_command(&endless), Err(DecodeError::Malformed { .. })));
}

#[test]
fn truncated_input_is_rejected_and_damaged_input_causes_no_panic() {
    for bytes in samples().iter().map(pack) {
        for position in 0..bytes.len() {
            assert!(decode_command(&bytes[..position]).is_err());
            for byte in [0, 1, 64, 65, 0x7e, 0xc6, 0xdb, 0xdd, 0xff] {
                let mut damaged = bytes.clone();
                damaged[position] = byte;
                let _ = decode_command(&damaged);
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_values_are_decoded_unchanged(rows in vec(any::<[u64; 7]>(), 0..140), shifts: [u8; 7], base: u64) {
        let narrow = |row: &[u64; 7]| std::array::from_fn(|at| base.wrapping_add(row[at] >> (shifts[at] % 64)));
        for command in commands(&rows.iter().map(narrow).collect::<Vec<_>>()) {
            prop_assert_eq!(decode_command(&pack(&command)), Ok(command));
        }
    }
}
