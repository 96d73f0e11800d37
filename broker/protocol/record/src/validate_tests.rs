//! Tests of which batches are rejected with which error, and of how accepted batches are stored.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{BatchBuilder, CompressionError, CreateTimeBounds, NewRecord, Records};

const NOW_MS: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;

fn rules() -> Rules {
    Rules {
        max_message_bytes: 1_048_588,
        compacted: false,
        timestamp_type: TimestampType::CreateTime,
        create_time: CreateTimeBounds { before_max_ms: i64::MAX, after_max_ms: HOUR_MS },
        compression: TargetCompression::Producer,
        decompress_limit: 1 << 20,
    }
}

fn builder(compression: Compression) -> BatchBuilder {
    let mut builder = BatchBuilder::new(compression);
    for (key, delta) in [(Some(&b"k"[..]), 0), (None, 5), (Some(&b"l"[..]), -3)] {
        builder.push(NewRecord { timestamp_ms: NOW_MS + delta, key, value: Some(b"value"), headers: &[] });
    }
    builder
}

fn check(batch: BytesMut, rules: &Rules) -> Result<Validated, BatchError> {
    check_from(batch, rules, true)
}

fn check_from(batch: BytesMut, rules: &Rules, zstd_allowed: bool) -> Result<Validated, BatchError> {
    let (origin, now_ms, decompressors) = (Origin::Client, NOW_MS, &Decompressors::default());
    let validator = Validator { rules, origin, zstd_allowed, now_ms, check_compressed: true, decompressors };
    validator.validate(batch)
}

/// Changes header fields of a good batch and renews its CRC, as a client with a bug would.
fn with_modified_header(compression: Compression, bend: impl FnOnce(&mut BatchHeader)) -> BytesMut {
    let batch = builder(compression).build();
    let mut header = BatchHeader::parse(&batch).unwrap();
    bend(&mut header);
    seal(&mut header, &batch[HEADER_BYTES..])
}

const ALL: [Compression; 5] =
    [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

#[test]
fn a_good_batch_is_kept_byte_for_byte() {
    for compression in ALL {
        let batch = builder(compression).build();
        let validated = check(batch.clone(), &rules()).unwrap();
        assert_eq!(validated.batch, batch, "{compression:?}");
    }
}

#[test]
fn broken_headers_are_refused_by_kind() {
    let refused = |batch| check(batch, &rules()).unwrap_err();
    assert_eq!(refused(BytesMut::new()), BatchError::Empty);
    let mut flipped = builder(Compression::None).build();
    flipped[70] ^= 1;
    assert!(matches!(refused(flipped), BatchError::BadChecksum { .. }));
    let mut torn = builder(Compression::None).build();
    torn.truncate(torn.len() - 1);
    assert!(matches!(refused(torn), BatchError::Truncated { .. }));
    let mut two = builder(Compression::None).build();
    two.extend_from_slice(&builder(Compression::None).build());
    assert_eq!(refused(two), BatchError::MoreThanOneBatch);
    let bend = |bend: fn(&mut BatchHeader)| refused(with_modified_header(Compression::None, bend));
    assert!(matches!(bend(|header| header.base_offset = 1), BatchError::BaseOffset { base_offset: 1 }));
    assert!(matches!(bend(|header| header.records_count = 0), BatchError::Count { .. }));
    assert!(matches!(bend(|header| header.last_offset_delta = 3), BatchError::Count { .. }));
    assert!(matches!(bend(|header| header.attributes |= 1 << 5), BatchError::ControlBatch));
    assert!(matches!(bend(|header| header.attributes |= 7), BatchError::UnsupportedCompression { code: 7 }));
    assert!(matches!(bend(|header| header.producer_id = 4), BatchError::Sequence { .. }));
    let lying = bend(|header| (header.records_count, header.last_offset_delta) = (2, 1));
    assert!(matches!(lying, BatchError::Count { found: Some(3), .. }));
}

#[test]
fn zstd_is_refused_from_old_producers() {
    let batch = builder(Compression::Zstd).build();
    let refused = check_from(batch, &rules(), false).unwrap_err();
    assert_eq!(refused, BatchError::UnsupportedCompression { code: 4 });
}

#[test]
fn a_keyless_record_on_a_compacted_topic_is_named_by_index() {
    for compression in ALL {
        let rules = Rules { compacted: true, ..rules() };
        let refused = check(builder(compression).build(), &rules).unwrap_err();
        assert!(matches!(refused, BatchError::InvalidRecords { .. }), "{compression:?}");
        let indexes: Vec<_> = refused.record_errors().iter().map(|error| error.index).collect();
        assert_eq!(indexes, [1], "{compression:?}");
    }
}

#[test]
fn timestamps_out_of_bounds_are_named_by_index() {
    for compression in ALL {
        let late =
            Rules { create_time: CreateTimeBounds { before_max_ms: i64::MAX, after_max_ms: 4 }, ..rules() };
        let refused = check(builder(compression).build(), &late).unwrap_err();
        assert!(matches!(&refused, BatchError::InvalidTimestamps { records } if records[0].index == 1));
        let early =
            Rules { create_time: CreateTimeBounds { before_max_ms: 2, after_max_ms: HOUR_MS }, ..rules() };
        let refused = check(builder(compression).build(), &early).unwrap_err();
        assert!(matches!(&refused, BatchError::InvalidTimestamps { records } if records[0].index == 2));
    }
}

#[test]
fn log_append_time_replaces_timestamps_and_keeps_the_batch_readable() {
    for compression in ALL {
        let rules = Rules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
        let stored = check(builder(compression).build(), &rules).unwrap();
        assert_eq!(stored.header, BatchHeader::parse(&stored.batch).unwrap());
        assert_eq!(stored.header.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(batch_crc(&stored.batch), stored.header.crc);
        let batch = stored.batch.freeze();
        assert!(Records::new(&batch).unwrap().all(|record| record.unwrap().timestamp_ms == NOW_MS));
    }
}

#[test]
fn a_wrong_max_timestamp_is_corrected() {
    for compression in ALL {
        for stated in [-1, 7, NOW_MS + 4, NOW_MS + 6, NOW_MS + 9 * HOUR_MS] {
            let stored =
                check(with_modified_header(compression, |header| header.max_timestamp = stated), &rules())
                    .unwrap();
            assert_eq!(stored.header.max_timestamp, NOW_MS + 5, "{compression:?}");
            assert_eq!(batch_crc(&stored.batch), stored.header.crc);
        }
    }
}

/// A batch with a valid CRC around an arbitrary `section`.
fn around(compression: Compression, records_count: i32, section: &[u8]) -> BytesMut {
    let mut header = BatchHeader::parse(&builder(compression).build()).unwrap();
    header.batch_length = (HEADER_BYTES - LOG_OVERHEAD_BYTES + section.len()) as i32;
    (header.records_count, header.last_offset_delta) = (records_count, records_count - 1);
    seal(&mut header, section)
}

/// Where the second of the three records in `builder` begins, and where the third one does.
fn bounds(plain: &[u8]) -> (usize, usize) {
    let second = walk::record(plain, 0).unwrap().end;
    (second, walk::record(plain, second).unwrap().end)
}

#[test]
fn records_that_contradict_the_header_are_refused_however_they_are_compressed() {
    let plain = builder(Compression::None).build().split_off(HEADER_BYTES);
    let (second, third) = bounds(&plain);
    let longer = |plain: &[u8]| [&[plain[0] + 2], &plain[1..]].concat();
    for compression in ALL {
        let sent = |count, plain: &[u8]| {
            let section = compress(compression, None, plain).unwrap();
            check(around(compression, count, &section), &rules()).map(|stored| stored.header.records_count)
        };
        assert_eq!(sent(3, &plain), Ok(3), "{compression:?}");
        let wrong = [
            ("no record", sent(3, &[])),
            ("fewer records", sent(3, &plain[..third])),
            ("more records", sent(2, &plain)),
            ("a cut record", sent(3, &plain[..plain.len() - 1])),
            ("a cut length", sent(3, &[&plain[..third], &[0x80]].concat())),
            ("a byte behind", sent(3, &[&plain, &[0][..]].concat())),
            ("a record longer than its parts", sent(3, &longer(&plain))),
            ("a last record longer than its parts", sent(1, &longer(&plain[..second]))),
        ];
        for (what, answer) in wrong {
            assert!(
                matches!(answer, Err(BatchError::Count { .. } | BatchError::Malformed { .. })),
                "{compression:?}, {what}: {answer:?}"
            );
        }
    }
}

/// Kafka accepts such records if they are uncompressed, and its consumers then skip records.
#[test]
fn compressed_records_with_wrong_offsets_are_refused() {
    let plain = builder(Compression::None).build().split_off(HEADER_BYTES);
    let (second, third) = bounds(&plain);
    let swapped = [&plain[..second], &plain[third..], &plain[second..third]].concat();
    for (plain, count, wrong) in [(&plain[second..], 2, 0), (&swapped, 3, 1)] {
        for compression in &ALL[1..] {
            let section = compress(*compression, None, plain).unwrap();
            let refused = check(around(*compression, count, &section), &rules()).unwrap_err();
            assert!(matches!(refused, BatchError::Malformed { index, .. } if index == wrong), "{refused}");
        }
    }
}

#[test]
fn trusted_compressed_batches_are_checked_only_if_a_rule_needs_their_records() {
    let decompressors = &Decompressors::default();
    let sent = |rules: &Rules| {
        let (origin, zstd_allowed, now_ms) = (Origin::Client, true, NOW_MS);
        let trusting =
            Validator { rules, origin, zstd_allowed, now_ms, check_compressed: false, decompressors };
        trusting.validate(around(Compression::Gzip, 3, b"no gzip")).is_ok()
    };
    assert!(sent(&rules()));
    assert!(!sent(&Rules { compacted: true, ..rules() }));
    let bounds = CreateTimeBounds { before_max_ms: HOUR_MS, after_max_ms: HOUR_MS };
    assert!(!sent(&Rules { create_time: bounds, ..rules() }));
    assert!(!sent(&Rules { compression: TargetCompression::Codec(Compression::Zstd, None), ..rules() }));
}

#[test]
fn a_compressed_section_that_is_cut_is_refused() {
    let plain = builder(Compression::None).build().split_off(HEADER_BYTES);
    for compression in &ALL[1..] {
        let section = compress(*compression, None, &plain).unwrap();
        for end in 0..section.len() {
            let cut = check(around(*compression, 3, &section[..end]), &rules());
            assert!(cut.is_err(), "{compression:?}, {end} bytes of {}", section.len());
        }
    }
}

#[test]
fn wrong_offsets_are_reassigned_when_a_batch_is_rewritten() {
    let plain = builder(Compression::None).build();
    let first_end = crate::walk::record(&plain[HEADER_BYTES..], 0).unwrap().end;
    // Without the first record: offsets 1 and 2.
    let mut header = BatchHeader::parse(&plain).unwrap();
    let rest = &plain[HEADER_BYTES + first_end..];
    (header.records_count, header.last_offset_delta) = (2, 1);
    header.batch_length = (HEADER_BYTES - LOG_OVERHEAD_BYTES + rest.len()) as i32;
    let sent = seal(&mut header, rest);
    for compression in ALL {
        let rules = Rules { compression: TargetCompression::Codec(compression, None), ..rules() };
        let stored = check(sent.clone(), &rules).unwrap();
        let records = Records::new(&stored.batch.freeze()).unwrap().map(Result::unwrap);
        let read: Vec<_> = records.map(|one| (one.offset, one.timestamp_ms, one.key.is_some())).collect();
        assert_eq!(read, [(0, NOW_MS + 5, false), (1, NOW_MS - 3, true)], "{compression:?}");
    }
}

#[test]
fn size_is_checked_on_what_is_stored() {
    let size = builder(Compression::None).build().len();
    let tight = Rules { max_message_bytes: size - 1, ..rules() };
    let refused = check(builder(Compression::None).build(), &tight).unwrap_err();
    assert_eq!(refused, BatchError::TooLarge { size, max: size - 1 });
    // 4 KiB of identical bytes are within the limit as zstd, but not once an uncompressed topic expands them.
    let mut bulky = BatchBuilder::new(Compression::Zstd);
    bulky.push(NewRecord { timestamp_ms: NOW_MS, value: Some(&[0; 4096]), ..NewRecord::default() });
    let plain = TargetCompression::Codec(Compression::None, None);
    let rules = Rules { max_message_bytes: 1024, compression: plain, ..rules() };
    assert!(matches!(check(bulky.build(), &rules), Err(BatchError::TooLarge { size, .. }) if size > 4096));
}

#[test]
fn a_topic_with_its_own_compression_stores_the_same_records() {
    for source in ALL {
        for target in ALL {
            let sent = builder(source).producer(7, 0, 3).build();
            let rules = Rules { compression: TargetCompression::Codec(target, None), ..rules() };
            let stored = check(sent.clone(), &rules).unwrap();
            assert_eq!(stored.header.compression(), Ok(target));
            assert_eq!((stored.header.producer_id, stored.header.base_sequence), (7, 3));
            assert_eq!(stored.header, BatchHeader::parse(&stored.batch).unwrap());
            assert_eq!(batch_crc(&stored.batch), stored.header.crc);
            let read = |batch: Bytes| Records::new(&batch).unwrap().map(Result::unwrap).collect::<Vec<_>>();
            assert_eq!(read(stored.batch.freeze()), read(sent.freeze()), "{source:?} to {target:?}");
        }
    }
}

#[test]
fn a_decompression_bomb_is_refused() {
    let mut bomb = BatchBuilder::new(Compression::Zstd);
    bomb.push(NewRecord {
        timestamp_ms: NOW_MS,
        key: Some(b"k"),
        value: Some(&vec![0; 4 << 20]),
        headers: &[],
    });
    let refused = check(bomb.build(), &rules()).unwrap_err();
    assert!(matches!(refused, BatchError::Decompression(CompressionError::TooLarge { .. })));
}

proptest! {
    #[test]
    fn any_records_section_is_judged_without_panic(section: Vec<u8>, count in 0..5i32, codec in 0..8i16) {
        let mut header = BatchHeader::parse(&builder(Compression::None).build()).unwrap();
        header.batch_length = (HEADER_BYTES - LOG_OVERHEAD_BYTES + section.len()) as i32;
        header.attributes = codec;
        (header.records_count, header.last_offset_delta) = (count, count - 1);
        let batch = seal(&mut header, &section);
        let _ = check(batch.clone(), &Rules { compacted: true, ..rules() });
        if let Ok(records) = Records::with_limit(&batch.freeze(), 1 << 16) {
            let _ = records.count();
        }
    }

    #[test]
    fn a_flipped_bit_is_found(bit in (21 * 8)..800usize) {
        let mut batch = builder(Compression::None).build();
        let bit = (bit % (batch.len() * 8)).max(21 * 8);
        batch[bit / 8] ^= 1 << (bit % 8);
        prop_assert!(check(batch, &rules()).is_err());
    }
}
