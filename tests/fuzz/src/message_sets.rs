//! Message formats 0 and 1: the sets that old producers send, and the conversion of batches for old consumers.

use aquifer_record::legacy::{Magic, Message, MessageWriter, Messages, to_batch};
use aquifer_record::{BatchHeader, Compression, Decompressors, Rules, TimestampType, compress};
use rand::Rng;
use rand::rngs::SmallRng;

use crate::batches::LIMIT_BYTES;
use crate::codecs::{ALL, CODEC_BYTES};
use crate::mutate::mutate;
use crate::tally::{Tally, peak_bytes};

/// A message set that may be damaged at any level. The CRC of a wrapper covers the damage inside it, so that the damage is reached.
pub fn message_set(random: &mut SmallRng) -> Vec<u8> {
    let magic = if random.random() { Magic::V0 } else { Magic::V1 };
    let mut set = Vec::new();
    for _ in 0..random.random_range(1..6) {
        let size = random.random_range(0..60);
        let value: Vec<u8> = (0..size).map(|_| random.random()).collect();
        message(magic, Compression::None, &value, random).write(&mut set);
    }
    let compression = ALL[random.random_range(0..ALL.len())];
    if compression != Compression::None {
        sometimes_mutate(&mut set, random);
        let mut packed = compress(compression, None, &set).expect("any bytes can be compressed");
        sometimes_mutate(&mut packed, random);
        set.clear();
        message(magic, compression, &packed, random).write(&mut set);
    }
    sometimes_mutate(&mut set, random);
    set
}

fn message<'a>(
    magic: Magic,
    compression: Compression,
    value: &'a [u8],
    random: &mut SmallRng,
) -> Message<'a> {
    let (offset, timestamp_ms, value) = (random.random(), random.random(), Some(value));
    let key = random.random::<bool>().then_some(b"key".as_slice());
    Message {
        offset,
        magic,
        compression,
        timestamp_type: TimestampType::CreateTime,
        timestamp_ms,
        key,
        value,
    }
}

fn sometimes_mutate(bytes: &mut Vec<u8>, random: &mut SmallRng) {
    if random.random_range(0..3) == 0 {
        mutate(bytes, random);
    }
}

/// Converts a message set to a batch, and that batch back.
///
/// # Panics
/// If a conversion panics, exceeds its memory bound, or loses a message: a finding.
pub fn take(set: &[u8], rules: &Rules, tally: &mut Tally) {
    let (batch, peak) = peak_bytes(|| to_batch(set, rules));
    let bound = 6 * (LIMIT_BYTES + set.len()) + CODEC_BYTES;
    assert!(peak <= bound, "converting {} bytes took {peak}, {bound} are allowed", set.len());
    if let Ok(batch) = batch {
        tally.message_sets += 1;
        let header = BatchHeader::parse(&batch).expect("a converted batch has a header");
        assert_eq!(convert_down(&batch), header.records_count as usize);
    }
}

/// Converts any bytes as a stored batch, and returns the number of messages.
///
/// # Panics
/// If the conversion panics, exceeds its memory bound, or writes an invalid message: a finding.
pub fn convert_down(batch: &[u8]) -> usize {
    let (set, peak) = peak_bytes(|| {
        let writer = MessageWriter {
            magic: Magic::V1,
            from_offset: i64::MIN,
            max_bytes: 2 * LIMIT_BYTES,
            decompress_limit: LIMIT_BYTES,
            decompressors: &Decompressors::default(),
        };
        let mut set = Vec::new();
        let _converted = writer.append(batch, &mut set);
        set
    });
    assert!(peak <= 4 * LIMIT_BYTES + CODEC_BYTES, "converting {} bytes took {peak}", batch.len());
    assert!(Messages::new(&set).all(|message| message.is_ok()), "the conversion wrote an invalid message");
    Messages::new(&set).count()
}
