//! Tests that, for any log, a pass retains the newest record of each key at its original offset.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use aquifer_record::{BatchBuilder, Compression, NewRecord, Records, patch_offset_and_epoch};
use aquifer_stream::Batch;
use proptest::prelude::*;

use super::fill::batch_of;
use super::filter::{Aborts, Filter, RunFilter};
use super::keys::Keys;

const NOW_MS: i64 = 1_000_000;

/// Offset, key and value.
type Found = (i64, Option<u8>, Option<u8>);

/// Key and value.
type Written = (Option<u8>, Option<u8>);

/// A log of these batches, each with its leader epoch.
fn log(batches: &[(i32, Vec<Written>)]) -> Vec<Batch> {
    let mut next = 0;
    let mut log = Vec::new();
    for (leader_epoch, records) in batches {
        let codec = if records.len() % 2 == 0 { Compression::Lz4 } else { Compression::None };
        let mut builder = BatchBuilder::new(codec);
        for (key, value) in records {
            let (key, value) = (key.map(|key| [key]), value.map(|value| [value]));
            let (key, value) = (key.as_ref().map(|key| &key[..]), value.as_ref().map(|value| &value[..]));
            builder.push(NewRecord { timestamp_ms: 5, key, value, headers: &[] });
        }
        let mut bytes = builder.build();
        patch_offset_and_epoch(&mut bytes, i64::try_from(next).expect("small"), *leader_epoch);
        let batch = batch_of(next, bytes.freeze()).expect("whole");
        next = batch.end;
        log.push(batch);
    }
    log
}

fn records(log: &[Batch]) -> Vec<Found> {
    let byte = |bytes: Option<bytes::Bytes>| bytes.map(|bytes| bytes[0]);
    let records = log.iter().flat_map(|batch| Records::new(&batch.payload).expect("readable"));
    records.map(|record| record.expect("readable")).map(|r| (r.offset, byte(r.key), byte(r.value))).collect()
}

/// Runs one pass over the records before `end`, feeding the filter the given number of batches at a time.
fn pass(log: Vec<Batch>, end: u64, now_ms: i64, portion: usize) -> (Vec<Batch>, bool) {
    let mut keys = Keys::new(0, 1_000, 1 << 20);
    for (offset, key, value) in records(&log).into_iter().filter(|(offset, ..)| offset.unsigned_abs() < end) {
        assert!(key.is_none_or(|key| keys.note(&[key], offset.unsigned_abs(), value.is_none())));
    }
    let filter = Filter {
        expires_last: false,
        tombstones: aquifer_image::Tombstones::default(),
        keys: Arc::new(keys),
        end,
        stable: log.last().map_or(0, |batch| batch.end) + 1,
        now_ms,
        horizon_ms: now_ms + 100,
        aborts: Aborts::default(),
        stored_aborts: Aborts::default(),
        undecided: HashSet::new(),
    };
    let mut run = RunFilter::new(filter, log.first().map_or(0, |batch| batch.first));
    let mut after = Vec::new();
    for part in log.chunks(portion) {
        after.extend(run.pass(part.to_vec()).expect("readable"));
    }
    let is_changed = run.changes.is_changed;
    run.finish(&mut after);
    (after, is_changed)
}

fn touch(log: &[Batch], end: u64) {
    let mut next = 0;
    for batch in log {
        let again = batch_of(batch.first, batch.payload.clone().into()).expect("a whole record batch");
        assert_eq!(&again, batch, "a batch is what it says");
        assert_eq!(batch.first, next, "no gap and no overlap");
        next = batch.end;
    }
    assert_eq!(next, end);
}

proptest! {
    #[test]
    fn the_newest_record_of_each_key_stays_where_it_was(
        batches in prop::collection::vec(
            (0..3_i32, prop::collection::vec((prop::option::weighted(0.95, 0..12_u8), prop::option::weighted(0.8, any::<u8>())), 1..6)),
            1..40,
        ),
        share in 0..=100_u64,
        portion in 1..9_usize,
    ) {
        let before = log(&batches);
        let all = before.last().expect("one at least").end;
        let end = all * share / 100;
        let written = records(&before);
        let newest: BTreeMap<_, _> = written
            .iter()
            .filter(|(offset, ..)| offset.unsigned_abs() < end)
            .filter_map(|(offset, key, _)| Some(((*key)?, *offset)))
            .collect();
        let stays = |found: &&Found| {
            found.0.unsigned_abs() >= end || found.1.is_some_and(|key| newest[&key] == found.0)
        };
        let expected: Vec<_> = written.iter().filter(stays).copied().collect();
        let (after, is_changed) = pass(before.clone(), end, NOW_MS, portion);
        touch(&after, all);
        prop_assert_eq!(records(&after), expected.clone());
        prop_assert!(is_changed || expected == written);

        // Another pass changes nothing until the tombstones expire.
        let (again, is_changed) = pass(after.clone(), end, NOW_MS + 99, portion);
        prop_assert!(!is_changed && again == after);
        let (last, _) = pass(after, end, NOW_MS + 100, portion);
        touch(&last, all);
        let expected = expected.into_iter().filter(|found| found.0.unsigned_abs() >= end || found.2.is_some());
        prop_assert_eq!(records(&last), expected.collect::<Vec<_>>());
    }
}
