use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::*;

/// Message sets that Kafka's Java client 3.9.1 wrote for the records (1000, "k", "one") and (900, null, null).
const JAVA: [(Magic, Compression, &str); 8] = [
    (
        Magic::V0,
        Compression::None,
        "000000000000000000000012dcd921640000000000016b000000036f6e6500000000000000010000000ea7ec68030000\
         ffffffffffffffff",
    ),
    (
        Magic::V0,
        Compression::Gzip,
        "000000000000000100000042563c50530001ffffffff000000341f8b08000000000000ff63608003a13b371553c02cc6\
         6c20c19c9f970a95610462bee56f32981918fe43010000c5f9ca38000000",
    ),
    (
        Magic::V0,
        Compression::Snappy,
        "00000000000000010000005164af33120002ffffffff0000004382534e415050590000000001000000010000002f3800\
         0019011012dcd92164050f20016b000000036f6e65050e500000010000000ea7ec68030000ffffffffffffffff",
    ),
    (
        Magic::V0,
        Compression::Lz4,
        "00000000000000010000004caf3b46020003ffffffff0000003e04224d1860401a2f000000160001005112dcd921640f\
         0091016b000000036f6e650e00f0060000010000000ea7ec68030000ffffffffffffffff00000000",
    ),
    (
        Magic::V1,
        Compression::None,
        "00000000000000000000001a3a98847c010000000000000003e8000000016b000000036f6e6500000000000000010000\
         00161ca1939901000000000000000384ffffffffffffffff",
    ),
    (
        Magic::V1,
        Compression::Gzip,
        "00000000000000010000004e3d1264b7010100000000000003e8ffffffff000000381f8b08000000000000ff63608003\
         29ab192d358c500ef30b20c1980d62e5e7a54205419262320b27cf84ab6af90f0500250f117248000000",
    ),
    (
        Magic::V1,
        Compression::Snappy,
        "000000000000000100000064b82515ec010200000000000003e8ffffffff0000004e82534e4150505900000000010000\
         00010000003a4800001901141a3a98847c010d103403e8000000016b000000036f6e650d152001000000161ca1939901\
         0934000000000384ffffffffffffffff",
    ),
    (
        Magic::V1,
        Compression::Lz4,
        "00000000000000010000005ca0563d80010300000000000003e8ffffffff0000004604224d1860408237000000160001\
         00631a3a98847c011000e303e8000000016b000000036f6e651500001d0050161ca193990900000200a00384ffffffff\
         ffffffff00000000",
    ),
];

const RULES: Rules = Rules {
    max_message_bytes: 1 << 20,
    compacted: false,
    timestamp_type: TimestampType::CreateTime,
    create_time: CreateTimeBounds { before_max_ms: i64::MAX, after_max_ms: i64::MAX },
    compression: TargetCompression::Producer,
    decompress_limit: 1 << 20,
};

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

fn plain(magic: Magic, value: &[u8]) -> Message<'_> {
    let (compression, timestamp_type) = (Compression::None, TimestampType::CreateTime);
    Message { offset: 0, magic, compression, timestamp_type, timestamp_ms: 5, key: None, value: Some(value) }
}

fn encoded(message: Message<'_>) -> Vec<u8> {
    let mut set = Vec::new();
    message.write(&mut set);
    set
}

fn wrapped(magic: Magic, compression: Compression, inner: &[u8]) -> Vec<u8> {
    encoded(Message { compression, ..plain(magic, &compress(compression, None, inner).unwrap()) })
}

fn down(
    batch: &[u8],
    magic: Magic,
    from_offset: i64,
    max_bytes: usize,
) -> (Vec<u8>, Result<Converted, BatchError>) {
    let (decompressors, mut out) = (&Decompressors::default(), Vec::new());
    let writer = MessageWriter { magic, from_offset, max_bytes, decompress_limit: 1 << 24, decompressors };
    let converted = writer.append(batch, &mut out);
    (out, converted)
}

#[test]
fn the_sets_of_the_java_client_convert_to_batches_and_back() {
    for (magic, compression, set) in JAVA {
        let set = unhex(set);
        assert!(is_message_set(&set));
        assert_eq!(has_wrapper(&set), compression != Compression::None);
        let batch = to_batch(&set, &RULES).unwrap();
        let decompressors = &Decompressors::default();
        let validator = Validator {
            rules: &RULES,
            origin: Origin::Client,
            zstd_allowed: false,
            now_ms: 0,
            check_compressed: true,
            decompressors,
        };
        let Validated { header, batch } = validator.validate(batch).unwrap();
        assert!(!is_message_set(&batch));
        assert_eq!(header.compression(), Ok(compression));
        assert_eq!(header.max_timestamp, if magic == Magic::V0 { NO_TIMESTAMP } else { 1000 });
        let (_, _, uncompressed) = JAVA.into_iter().find(|row| row.0 == magic).unwrap();
        assert_eq!(down(&batch, magic, 0, 1000).0, unhex(uncompressed), "{magic:?} {compression:?}");
    }
}

#[test]
fn unframed_snappy_and_sets_with_several_wrappers_are_accepted() {
    let inner = encoded(plain(Magic::V1, b"x"));
    let raw = snap::raw::Encoder::new().compress_vec(&inner).unwrap();
    let snappy = encoded(Message { compression: Compression::Snappy, ..plain(Magic::V0, &raw) });
    let set = [snappy, inner.clone(), wrapped(Magic::V1, Compression::Gzip, &inner)].concat();
    let records = Records::new(&to_batch(&set, &RULES).unwrap().freeze()).unwrap();
    assert_eq!(records.map(|record| record.unwrap().offset).collect::<Vec<_>>(), [0, 1, 2]);
}

#[test]
fn malformed_sets_are_rejected() {
    let good = encoded(plain(Magic::V1, b"value"));
    let mut damaged = good.clone();
    *damaged.last_mut().unwrap() ^= 1;
    let gzip = |inner: &[u8]| wrapped(Magic::V1, Compression::Gzip, inner);
    let error = |set: &[u8]| to_batch(set, &RULES).unwrap_err();
    assert!(matches!(error(&damaged), BatchError::BadChecksum { .. }));
    assert!(matches!(error(&gzip(&damaged)), BatchError::BadChecksum { .. }));
    assert!(matches!(error(&[&good[..], &good[..20]].concat()), BatchError::Truncated { .. }));
    assert!(matches!(error(&gzip(&gzip(&good))), BatchError::Malformed { .. }));
    assert!(matches!(error(&gzip(&[])), BatchError::Malformed { .. }));
    assert!(matches!(error(&wrapped(Magic::V1, Compression::Zstd, &good)), BatchError::Malformed { .. }));
    // Only format 0 may have the wrong LZ4 header checksum.
    let old = unhex(JAVA[3].2);
    let wrapper = Messages::new(&old).next().unwrap().unwrap();
    assert!(matches!(error(&encoded(Message { magic: Magic::V1, ..wrapper })), BatchError::Decompression(_)));
}

#[test]
fn the_limits_apply_to_all_wrappers_together_and_to_the_batch() {
    let message = encoded(plain(Magic::V0, &vec![0; 600_000]));
    let wrapper = wrapped(Magic::V0, Compression::Gzip, &message);
    assert!(to_batch(&wrapper, &RULES).is_ok());
    assert_eq!(
        to_batch(&wrapper.repeat(2), &RULES),
        Err(CompressionError::TooLarge { limit: 1 << 20 }.into())
    );
    assert!(matches!(to_batch(&message.repeat(2), &RULES), Err(BatchError::TooLarge { .. })));
    let compressing = Rules { compression: TargetCompression::Codec(Compression::Lz4, None), ..RULES };
    let batch = to_batch(&message.repeat(2), &compressing).unwrap();
    assert_eq!(BatchHeader::parse(&batch).unwrap().compression(), Ok(Compression::Lz4));
}

#[test]
fn append_times_and_gaps_are_kept_and_markers_are_omitted() {
    let mut builder = BatchBuilder::new(Compression::Zstd);
    (0..3).for_each(|_| builder.push(NewRecord::default()));
    let mut batch = builder.build();
    BatchHeader::parse(&batch).unwrap().patch_timestamp(&mut batch, TimestampType::LogAppendTime, 77);
    let open = OpenBatch::new(&batch.freeze(), 1000).unwrap();
    let Ok(Retained::Part(batch)) = open.retain(9, false, |record| record.offset != 1) else { panic!() };
    let (set, _) = down(&batch, Magic::V1, 0, 1000);
    let read = Messages::new(&set).map(Result::unwrap).map(|m| (m.offset, m.timestamp_type, m.timestamp_ms));
    assert_eq!(read.collect::<Vec<_>>(), [0, 2].map(|offset| (offset, TimestampType::LogAppendTime, 77)));

    let mut marker = BatchBuilder::new(Compression::None).control();
    marker.push(NewRecord::default());
    for batch in [marker.build(), empty_batch(5)] {
        assert_eq!(down(&batch, Magic::V0, 0, 1000), (Vec::new(), Ok(Converted::default())));
    }
}

#[test]
fn a_cut_off_message_states_its_size() {
    for bytes in [12, 30, 99] {
        let cut = cut_off_message(Magic::V1, 7, 100, bytes);
        assert_eq!(Messages::new(&cut).next(), Some(Err(BatchError::Truncated { have: bytes, need: 100 })));
    }
}

type Fields = (i64, Option<Vec<u8>>, Option<Vec<u8>>);

fn records() -> impl Strategy<Value = Vec<Fields>> {
    // Some fields span several parts of the decompression window.
    let bytes = || prop_oneof![19 => prop::collection::vec(any::<u8>(), 0..60), 1 => Just(vec![7; 70_000])];
    prop::collection::vec((0..i64::MAX / 2, prop::option::of(bytes()), prop::option::of(bytes())), 1..7)
}

/// The records as messages with offsets from 0 on.
fn messages(magic: Magic, records: &[Fields]) -> Vec<Vec<u8>> {
    let message = |(offset, (timestamp_ms, key, value)): (i64, &Fields)| {
        let (key, value) = (key.as_deref(), value.as_deref());
        encoded(Message { offset, timestamp_ms: *timestamp_ms, key, value, ..plain(magic, b"") })
    };
    (0..).zip(records).map(message).collect()
}

fn magic() -> impl Strategy<Value = Magic> {
    prop_oneof![Just(Magic::V0), Just(Magic::V1)]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn a_message_set_survives_the_round_trip(records in records(), magic in magic(), codec in 0..4i16) {
        let set = messages(magic, &records).concat();
        let sent = match Compression::from_code(codec).unwrap() {
            Compression::None => set.clone(),
            codec => wrapped(magic, codec, &set),
        };
        let batch = to_batch(&sent, &RULES).unwrap();
        prop_assert_eq!(down(&batch, magic, 0, usize::MAX).0, set);
    }

    #[test]
    fn a_batch_yields_the_whole_messages_that_fit(
        records in records(), magic in magic(), codec in 0..5i16, from in 0..4usize, limit in 0..400usize,
    ) {
        let mut builder = BatchBuilder::new(Compression::from_code(codec).unwrap());
        for (timestamp_ms, key, value) in &records {
            let (key, value) = (key.as_deref(), value.as_deref());
            builder.push(NewRecord { timestamp_ms: *timestamp_ms, key, value, headers: &[("h", key)] });
        }
        let all: Vec<u8> = messages(magic, &records).into_iter().skip(from).flatten().collect();
        let whole = whole_messages(&all, limit);
        let (set, converted) = down(&builder.build(), magic, from as i64, limit);
        prop_assert_eq!(&set[..], &all[..whole.bytes]);
        prop_assert_eq!(converted.unwrap().next, whole.next);
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes: Vec<u8>, magic in magic(), codec in 1..4i16) {
        let compression = Compression::from_code(codec).unwrap();
        let mut sealed = [&[0; 16][..], &[magic as u8, 0], &bytes].concat();
        message::seal(&mut sealed);
        let sets = [encoded(Message { compression, ..plain(magic, &bytes) }), wrapped(magic, compression, &bytes)];
        for set in sets.iter().chain([&bytes, &sealed]) {
            let _ = (to_batch(set, &RULES), has_wrapper(set), whole_messages(set, 50));
        }
        let mut header = BatchHeader::parse(&empty_batch(9)).unwrap();
        (header.records_count, header.batch_length) = (9, header.batch_length + bytes.len() as i32);
        let batch: Bytes = builder::seal(&mut header, &bytes).freeze();
        let (set, _) = down(&batch, magic, 0, 200);
        prop_assert!(set.len() <= 200 && Messages::new(&set).all(|message| message.is_ok()));
    }
}
