//! Recognises the batches of aborted transactions, as a `read_committed` consumer does.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;

use crate::{BatchError, BatchHeader, EndMarker};

/// The aborted transactions that a broker lists in a `read_committed` fetch response.
#[derive(Debug, Default)]
pub struct Aborted {
    /// The first offset and the producer id of each transaction that the batches have not reached yet, sorted by offset.
    ahead: VecDeque<(i64, i64)>,
    /// Producers whose present transaction was aborted.
    open: BTreeSet<i64>,
}

impl Aborted {
    /// `listed` has the first offset and the producer id of each transaction.
    pub fn new(listed: impl IntoIterator<Item = (i64, i64)>) -> Self {
        let mut ahead = Vec::from_iter(listed);
        ahead.sort_unstable();
        Self { ahead: ahead.into(), open: BTreeSet::new() }
    }

    /// Whether the next batch belongs to an aborted transaction. Call it for all batches in order, including markers.
    ///
    /// # Errors
    /// The batch is a malformed marker.
    pub fn covers(&mut self, header: &BatchHeader, batch: &Bytes) -> Result<bool, BatchError> {
        while let Some((_, producer)) = self.ahead.pop_front_if(|(first, _)| *first <= header.last_offset()) {
            self.open.insert(producer);
        }
        if let Some(end) = EndMarker::parse(header, batch)? {
            self.open.remove(&end.producer_id);
        }
        Ok(header.is_transactional() && self.open.contains(&header.producer_id))
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::{BatchBuilder, Compression, NewRecord, patch_offset_and_epoch};

    #[test]
    fn only_records_of_aborted_transactions_are_left_out() {
        const ABORTED: i64 = 7;
        let batch = |producer: Option<i64>| {
            let mut builder = BatchBuilder::new(Compression::None);
            if let Some(id) = producer {
                builder = builder.producer(id, 0, 0).transactional();
            }
            builder.push(NewRecord::default());
            builder.build()
        };
        let end = |producer_id, commit| {
            EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit }.batch(0)
        };
        let log: [(BytesMut, bool); 8] = [
            // This batch belongs to the producer's previous transaction, which was committed.
            (batch(Some(ABORTED)), false),
            (end(ABORTED, true), false),
            (batch(Some(ABORTED)), true),
            (batch(Some(8)), false),
            (batch(None), false),
            (batch(Some(ABORTED)), true),
            (end(ABORTED, false), false),
            (batch(Some(ABORTED)), false),
        ];
        let mut aborted = Aborted::new([(2, ABORTED)]);
        for (offset, (mut batch, expected)) in (0..).zip(log) {
            patch_offset_and_epoch(&mut batch, offset, 0);
            let header = BatchHeader::parse(&batch).expect("it was just built");
            assert_eq!(aborted.covers(&header, &batch.freeze()), Ok(expected), "offset {offset}");
        }
    }
}
