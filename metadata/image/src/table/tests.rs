//! The table behaves like two plain maps, whatever its layout is.

use aquifer_types::{ObjectId, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::entities::StreamKind;

type Model = BTreeMap<StreamId, (Stream, Leader, Vec<CommittedRange>)>;

#[derive(Debug, Clone, Copy)]
enum Change {
    Lead(u32),
    Remove,
    Push { rounds: u64 },
    Replace { first: u64, length: u64, leaves_gap: bool },
    RemoveUntil(u64),
}

/// A change, and the ids that it is applied to.
fn step() -> impl Strategy<Value = (Change, Vec<StreamId>)> {
    let change = prop_oneof![
        4 => (0..3_u32).prop_map(Change::Lead),
        1 => Just(Change::Remove),
        4 => prop_oneof![3 => 1..6_u64, 1 => 60..140_u64].prop_map(|rounds| Change::Push { rounds }),
        3 => (0..150_u64, 1..80_u64, any::<bool>())
            .prop_map(|(first, length, leaves_gap)| Change::Replace { first, length, leaves_gap }),
        1 => (0..200_u64).prop_map(Change::RemoveUntil),
    ];
    let ids =
        (0..250_u64, 1..200_u64, prop_oneof![1..4_u64, 1..251_u64]).prop_map(|(first, count, stride)| {
            (0..count).map(|at| StreamId((first + at * stride) % 251)).collect()
        });
    (change, ids)
}

fn stream(id: StreamId) -> Stream {
    Stream::new(id, StreamKind::Data, TopicId::ZERO, 0)
}

fn range(stream: StreamId, first: u64, end: u64) -> CommittedRange {
    CommittedRange { stream, first, end, object: ObjectId(end), records: 1, bytes: 1, max_timestamp_ms: 0 }
}

fn apply(table: &mut StreamTable, model: &mut Model, change: Change, ids: &[StreamId]) {
    match change {
        Change::Lead(node) => ids.iter().for_each(|&id| {
            let leader = (node > 0).then_some(NodeId(node));
            match model.contains_key(&id) {
                true => table.set_leader(id, leader),
                false => table.insert(stream(id), leader),
            }
            model.entry(id).or_insert((stream(id), leader, Vec::new())).1 = leader;
        }),
        Change::Remove => ids.iter().for_each(|id| {
            table.remove(*id);
            model.remove(id);
        }),
        _ => {
            let ids = ids.repeat(if let Change::Push { rounds } = change { rounds as usize } else { 1 });
            let mut visited = Vec::new();
            let visit = |entry: EntryMut<'_>, id: &StreamId| {
                let (stream, _, ranges) = model.get_mut(id).unwrap();
                change_ranges(entry, stream, ranges, change);
                visited.push(*id);
            };
            table.update(&ids, |id| *id, visit);
            assert!(ids.into_iter().filter(|id| model.contains_key(id)).eq(visited));
        }
    }
}

fn change_ranges(
    mut entry: EntryMut<'_>,
    stream: &mut Stream,
    ranges: &mut Vec<CommittedRange>,
    change: Change,
) {
    match change {
        Change::Replace { first, length, leaves_gap } => {
            let boundary = |offset| {
                let around = ranges.iter().find(|range| (range.first..range.end).contains(&offset));
                around.map_or(stream.end.min(offset), |range| range.first)
            };
            let offsets = boundary(first)..boundary(first + length);
            let new =
                (!leaves_gap && !offsets.is_empty()).then(|| range(stream.id, offsets.start, offsets.end));
            ranges.retain(|range| !offsets.contains(&range.first));
            ranges.extend(new);
            ranges.sort_by_key(|range| range.first);
            entry.replace(offsets, new.as_slice());
        }
        Change::RemoveUntil(offset) => {
            let mut removed = Vec::new();
            entry.remove_until(offset, |range| removed.push(*range));
            assert!(ranges.extract_if(.., |range| range.end <= offset).eq(removed));
        }
        _ => {
            let new = range(stream.id, stream.end, stream.end + 1);
            (stream.end, entry.stream().end) = (new.end, new.end);
            ranges.push(new);
            entry.push(new);
        }
    }
}

fn assert_matches(table: &StreamTable, model: &Model, from: u64) {
    assert!(table.iter().eq(model.values().map(|(stream, leader, _)| (stream, *leader))));
    assert_eq!(table.range_count(), model.values().map(|(.., ranges)| ranges.len()).sum());
    assert!(table.pages.values().all(|page| (1..=MAX_PAGE_STREAMS).contains(&page.len())));
    for (&id, (.., ranges)) in model {
        assert!(table.ranges(id, 0).eq(ranges.iter().copied()));
        let (mut found, mut expected) =
            (table.ranges(id, from), ranges.iter().filter(|it| it.end > from).copied());
        for at in 0..=ranges.len() as u64 {
            match at % (id.0 + 1) {
                0 => assert_eq!(found.next_back(), expected.next_back()),
                _ => assert_eq!(found.next(), expected.next()),
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, max_shrink_iters: 500, ..ProptestConfig::default() })]

    #[test]
    fn a_table_and_its_clones_match_plain_maps(steps in vec((step(), 0..100_u64), 10..30)) {
        let (mut table, mut model) = (StreamTable::default(), Model::new());
        for ((change, ids), from) in steps {
            let (old_table, old_model) = (table.clone(), model.clone());
            apply(&mut table, &mut model, change, &ids);
            assert_matches(&old_table, &old_model, from);

            let differs = |id: &StreamId| {
                let [old, new] = [&old_model, &model].map(|model| model.get(id).map(|it| (&it.0, &it.2)));
                old != new
            };
            let pairs = table.compare(&old_table).into_iter();
            let changed = pairs.filter(|pair| pair.streams_differ() || pair.ranges_differ());
            prop_assert!(changed.map(|pair| pair.id).eq((0..251).map(StreamId).filter(differs)));
        }
        assert_matches(&table, &model, 0);
    }
}

#[test]
fn a_change_copies_only_the_pages_of_its_streams() {
    let mut table = StreamTable::default();
    for id in 0..6_400 {
        table.insert(stream(StreamId(id.into())), Some(NodeId(id % 10)));
    }
    let copied = |ids: &[u64]| {
        let mut changed = table.clone();
        changed.update(ids, |id| StreamId(*id), |mut entry, id| entry.push(range(StreamId(*id), 0, 1)));
        changed.compare(&table).len()
    };
    assert_eq!(copied(&[3_000]), PAGE_STREAMS);
    assert_eq!(copied(&Vec::from_iter((0..6_400).step_by(10))), 640, "the streams of one leader");

    (0..6_400).filter(|id| id % 100 >= 10).for_each(|id| table.remove(StreamId(id)));
    assert_eq!(table.pages.len(), 10, "the remaining streams of each leader share a page");
}
