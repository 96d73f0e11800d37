//! The encoded state of a partition at an offload cut.
//!
//! The encoding is a version byte followed by a MessagePack map with named fields. A later release can add
//! fields with defaults under the same version, and still read older checkpoints. The object format provides
//! the checksums.
//!
//! Version 2 adds transactions, and is written only for partitions that have some. A release without
//! transactions can therefore read all other checkpoints, and rejects those that it would misread.
//!
//! Version 3 is written from `Level::SCALE` on. Its body is [`compact`], and it refers to old aborted transactions instead of listing them.

mod compact;
mod policy;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

pub(crate) use self::policy::Budget;
use crate::aborted::Aborted;
use crate::epochs::Epochs;
use crate::error::OpenError;
use crate::producers::Producers;
use crate::varint::{Reader, Writer};

const VERSION: u8 = 1;
/// The version of checkpoints that contain transactions.
const TRANSACTIONAL_VERSION: u8 = 2;
const COMPACT_VERSION: u8 = 3;

/// The state from which a replay starts.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The log end offset at which the other fields were captured.
    pub(crate) cut: i64,
    pub(crate) epochs: Epochs,
    pub(crate) producers: Producers,
    #[serde(default, skip_serializing_if = "Aborted::is_empty")]
    pub(crate) aborted: Aborted,
    /// See [`Producers::gap_ms`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) gap_ms: Option<i64>,
}

impl Checkpoint {
    fn version(&self) -> u8 {
        let plain = self.aborted.is_empty() && !self.producers.are_transactional();
        if plain { VERSION } else { TRANSACTIONAL_VERSION }
    }

    /// Encodes version 3. The chunks of aborted transactions must have been attached.
    pub(crate) fn encode_compact(&self) -> Bytes {
        let mut out = Writer(vec![COMPACT_VERSION]);
        compact::write(&mut out, self);
        out.finish()
    }

    /// Encodes version 1 or 2.
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(self.version());
        let mut writer = out.writer();
        let mut serializer = rmp_serde::Serializer::new(&mut writer).with_struct_map();
        self.serialize(&mut serializer).expect("numbers and maps always encode into memory");
        writer.into_inner().freeze()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, OpenError> {
        let unreadable = OpenError::Checkpoint;
        match bytes.split_first() {
            None => Err(unreadable("the checkpoint is empty".to_owned())),
            Some((&(VERSION | TRANSACTIONAL_VERSION), body)) => {
                rmp_serde::from_slice(body).map_err(|error| unreadable(error.to_string()))
            }
            Some((&COMPACT_VERSION, body)) => {
                compact::read(Reader(body)).map_err(|error| unreadable(error.to_string()))
            }
            Some((&version, _)) => Err(unreadable(format!(
                "the checkpoint has format version {version}, but this release supports versions up to {COMPACT_VERSION}; run the release that wrote it"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::aborted::AbortedTransaction;
    use crate::verification::VerificationGuard;
    use aquifer_record::{BatchBuilder, BatchHeader, Compression, EndMarker, NewRecord};

    /// The batch's header without its checksum, which a checkpoint does not keep.
    fn header_of(builder: BatchBuilder) -> BatchHeader {
        BatchHeader { crc: 0, ..BatchHeader::parse(&builder.build()).unwrap() }
    }

    fn sample() -> Checkpoint {
        let mut checkpoint = Checkpoint { cut: 7, ..Checkpoint::default() };
        checkpoint.epochs.assign(0, 0);
        checkpoint.epochs.assign(3, 5);
        let mut builder = BatchBuilder::new(Compression::None).producer(9, 2, 0);
        builder.push(NewRecord { timestamp_ms: 1234, ..NewRecord::default() });
        let header = header_of(builder);
        checkpoint.producers.record(&header, 99);
        checkpoint
    }

    /// A checkpoint in version 1. Never change it: every later release must be able to read it.
    const GOLDEN: &str = "0183a363757407a665706f6368739282a565706f636800a5737461727400\
        82a565706f636803a5737461727405a970726f647563657273810983a565706f636802ab617070656e6465645f6d7363\
        a7626174636865739185ae66697273745f73657175656e636500ad6c6173745f73657175656e636500ab626173655f6f66\
        6673657400ab6c6173745f6f666673657400ac74696d657374616d705f6d73cd04d2";

    #[test]
    fn version_one_round_trips_and_its_encoding_is_stable() {
        let encoded = sample().encode();
        let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        assert_eq!(Checkpoint::decode(&encoded).unwrap(), sample());
    }

    /// A checkpoint in version 2, which must also stay readable.
    const TRANSACTIONAL_GOLDEN: &str = "0284a363757407a665706f6368739282a565706f636800a573746172740082a565706f636803a5737461727405a97072\
        6f647563657273810984a565706f636802ab617070656e6465645f6d7363a7626174636865739285ae66697273745f73\
        657175656e636500ad6c6173745f73657175656e636500ab626173655f6f666673657400ab6c6173745f6f6666736574\
        00ac74696d657374616d705f6d73cd04d285ae66697273745f73657175656e636501ad6c6173745f73657175656e6365\
        01ab626173655f6f666673657406ab6c6173745f6f666673657406ac74696d657374616d705f6d7300ab7472616e7361\
        6374696f6e06a761626f727465649193080305";

    #[test]
    fn version_two_has_open_and_aborted_transactions_and_its_encoding_is_stable() {
        let mut checkpoint = sample();
        let mut builder = BatchBuilder::new(Compression::None).producer(9, 2, 1).transactional();
        builder.push(NewRecord::default());
        let header = BatchHeader { base_offset: 6, ..header_of(builder) };
        checkpoint.producers.record(&header, 99);
        let aborted = AbortedTransaction { producer_id: 8, first_offset: 2, last_offset: 5 };
        checkpoint.aborted.push(aborted);
        let encoded = checkpoint.encode();
        let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, TRANSACTIONAL_GOLDEN);
        let decoded = Checkpoint::decode(&encoded).unwrap();
        assert_eq!(decoded.producers, checkpoint.producers);
        assert_eq!(decoded.aborted.select(0, 9).in_memory().unwrap(), [aborted]);
    }

    /// The state after `producers` producers have taken turns to write five batches each.
    fn busy(producers: i64, first_sequence: i32) -> Checkpoint {
        let mut checkpoint = sample();
        for turn in 0..5 {
            for id in 1_000..1_000 + producers {
                let sequence = first_sequence.wrapping_add(turn) & i32::MAX;
                let now_ms = 1_700_000_000_000 + 30 * checkpoint.cut;
                let mut builder = BatchBuilder::new(Compression::None).producer(id, 0, sequence);
                builder.push(NewRecord { timestamp_ms: now_ms, ..NewRecord::default() });
                let header = header_of(builder);
                checkpoint.producers.record(&BatchHeader { base_offset: checkpoint.cut, ..header }, now_ms);
                checkpoint.cut += 1;
            }
        }
        checkpoint
    }

    #[test]
    fn the_encoding_of_version_three_is_stable() {
        let mut checkpoint = Checkpoint { gap_ms: Some(4), ..sample() };
        for (producer_id, first_offset, last_offset) in [(8, 1, 2), (7, 0, 3), (8, 4, 5)] {
            checkpoint.aborted.push(AbortedTransaction { producer_id, first_offset, last_offset });
        }
        checkpoint.aborted.form_chunks(2);
        assert_eq!(checkpoint.aborted.attach(6).payloads, [[4, 16, 4, 2, 1, 2, 6].as_slice()]);
        let hex: String = checkpoint.encode_compact().iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "030e0208040000060a021204c6010002000dde11020c0404020e02100a02");
    }

    #[test]
    fn version_three_round_trips_at_a_tenth_of_the_size_and_rejects_truncation() {
        for first_sequence in [0, 77_000, i32::MAX - 2] {
            let mut checkpoint = busy(100, first_sequence);
            let marker =
                EndMarker { producer_id: 1_000, producer_epoch: 1, coordinator_epoch: 3, commit: true };
            checkpoint.producers.end(&marker, VerificationGuard::default(), 5);
            let mut builder = BatchBuilder::new(Compression::None).producer(1_000, 1, 0).transactional();
            builder.push(NewRecord::default());
            checkpoint.producers.record(&header_of(builder), 6);
            let encoded = checkpoint.encode_compact();
            assert_eq!(Checkpoint::decode(&encoded).unwrap(), checkpoint);
            assert!(encoded.len() * 10 < checkpoint.encode().len(), "{} bytes", encoded.len());
        }
        let encoded = busy(2, 9).encode_compact();
        assert!((0..encoded.len()).all(|length| Checkpoint::decode(&encoded[..length]).is_err()));
    }

    #[test]
    fn a_checkpoint_of_a_later_release_is_refused_with_its_version() {
        let error = Checkpoint::decode(&[9, 1, 2]).unwrap_err().to_string();
        assert!(error.contains("version 9"), "{error}");
        assert!(Checkpoint::decode(&[]).is_err());
        assert!(Checkpoint::decode(&[1, 0xc1]).is_err());
    }
}
