//! Closes the log of a partition that is copied from a restore point. Pure.
//!
//! The copy belongs to a new topic, which no coordinator knows. Its open transactions therefore end here, and it forgets its
//! producers, because a running producer starts at sequence 0 in a new topic.

use aquifer_record::{EndMarker, patch_offset_and_epoch};
use aquifer_stream::Batch;
use bytes::Bytes;

use crate::checkpoint::Checkpoint;
use crate::error::OpenError;
use crate::partition::{kafka_offset, stream_offset};
use crate::producers::Producers;
use crate::replay::Replayed;
use crate::state::State;

/// The state of a partition at a restore point.
#[derive(Debug)]
pub struct RestoredLog {
    state: State,
    start: i64,
    /// The time of the point.
    at_ms: i64,
}

/// What a copy of a partition needs in addition to the streams of the original.
#[derive(Debug)]
pub struct LogEnding {
    /// The markers of the transactions that were open. They continue the data stream.
    pub markers: Vec<Batch>,
    /// The new checkpoint after its new attachments. They continue the meta stream.
    pub entries: Vec<Batch>,
    /// The highest leader epoch in the log.
    pub leader_epoch: i32,
}

impl RestoredLog {
    /// Begins with the point's newest checkpoint, for a log that starts at `start`.
    ///
    /// # Errors
    /// The checkpoint cannot be decoded.
    pub fn new(
        checkpoint: Option<&[u8]>,
        start: u64,
        at_ms: i64,
        aborted_per_chunk: usize,
    ) -> Result<Self, OpenError> {
        let checkpoint = checkpoint.map(Checkpoint::decode).transpose()?.unwrap_or_default();
        let start = kafka_offset(start);
        Ok(Self { state: State::restore(checkpoint, start, aborted_per_chunk), start, at_ms })
    }

    /// The first offset that the checkpoint does not cover.
    pub fn replay_from(&self) -> u64 {
        stream_offset(self.state.end().max(self.start))
    }

    /// Continues with the next batch.
    ///
    /// # Errors
    /// The batch is malformed.
    pub fn replay(&mut self, batch: &Batch) -> Result<(), OpenError> {
        self.state.replay(&Replayed::parse(batch)?, self.at_ms)
    }

    /// Ends the replay of a log that ends at `end`.
    pub fn reach(&mut self, end: u64) {
        self.state.replayed(self.start, kafka_offset(end), self.at_ms);
        self.state.trim(self.start);
    }

    /// Whether some transaction has no marker.
    pub fn has_open_transactions(&self) -> bool {
        !self.state.open_transactions().is_empty()
    }

    /// Commits the open transactions of the producers for which `is_committed` holds, and aborts the others. `next_entry` is the end
    /// of the meta stream.
    pub fn end(mut self, is_committed: impl Fn(i64) -> bool, next_entry: u64) -> LogEnding {
        let leader_epoch = self.state.epochs().latest().unwrap_or(0);
        let open = self.state.producers().iter().filter(|(_, producer)| producer.transaction.is_some());
        let ends: Vec<_> = open
            .map(|(producer_id, producer)| EndMarker {
                producer_id,
                producer_epoch: producer.epoch,
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(0),
                commit: is_committed(producer_id),
            })
            .collect();
        let markers = ends.into_iter().map(|marker| self.append(marker, leader_epoch)).collect();
        debug_assert!(!self.has_open_transactions());

        let attachments = self.state.aborted_mut().attach(next_entry).payloads;
        let checkpoint =
            Checkpoint { producers: Producers::default(), gap_ms: None, ..self.state.checkpoint() };
        let payloads = attachments.into_iter().chain([checkpoint.encode_compact()]);
        let entries = (next_entry..).zip(payloads).map(|(offset, payload)| single(offset, -1, payload));
        LogEnding { markers, entries: entries.collect(), leader_epoch }
    }

    fn append(&mut self, marker: EndMarker, leader_epoch: i32) -> Batch {
        let mut bytes = marker.batch(self.at_ms);
        patch_offset_and_epoch(&mut bytes, self.state.end(), leader_epoch);
        let batch = single(stream_offset(self.state.end()), self.at_ms, bytes.freeze());
        self.replay(&batch).expect("a marker at the end of the log is valid");
        batch
    }
}

/// A batch with one offset.
fn single(offset: u64, max_timestamp_ms: i64, payload: Bytes) -> Batch {
    Batch { first: offset, end: offset + 1, records: 1, max_timestamp_ms, payload: payload.into() }
}
