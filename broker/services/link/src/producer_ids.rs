//! The producer ids that a link uses on its source.
//!
//! ```text
//!   0 … the source's own … │ first − 2^39: the way back │ first: this cluster's producers │ + n × 2^34: after the nth revert
//! ```

use aquifer_image::{LINK_PRODUCER_IDS, Link};
use aquifer_types::StreamId;

/// The most markers that one request writes to a partition. Each needs its own producer id.
pub(crate) const MARKERS_PER_PARTITION: i64 = 1_000;
const ALIAS_SHIFT: u32 = 34;
const ALIASES: u32 = 15;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ProducerIds(i64);

impl ProducerIds {
    pub(crate) fn of(link: &Link) -> Self {
        Self(link.first_producer)
    }

    pub(crate) fn first(self) -> i64 {
        self.0
    }

    /// The producer that keeps the source current.
    pub(crate) fn returner(self) -> i64 {
        self.0 - LINK_PRODUCER_IDS / 2
    }

    /// The producer of a partition's `number`th marker in a request.
    pub(crate) fn marker(self, stream: StreamId, number: i64) -> i64 {
        let partition = (stream.get() % (1 << 28)).cast_signed();
        self.returner() + 1 + partition * MARKERS_PER_PARTITION + number
    }

    /// Whether a batch on the source was written to keep it current.
    pub(crate) fn is_returned(self, producer_id: i64) -> bool {
        (self.returner()..self.0).contains(&producer_id)
    }

    /// Whether a batch on the source came from this cluster.
    pub(crate) fn is_own(self, producer_id: i64) -> bool {
        producer_id >= self.returner()
    }

    /// The id under which a producer's batches are forwarded.
    ///
    /// The source has not seen the sequences that the producer used while the topic was promoted, and would report a gap, which is fatal
    /// for librdkafka. It accepts any sequence from a new id.
    pub(crate) fn alias(self, producer_id: i64, reverts: u32) -> i64 {
        match reverts.checked_sub(1).filter(|_| producer_id >= self.0) {
            Some(earlier) => producer_id | i64::from(earlier % ALIASES + 1) << ALIAS_SHIFT,
            None => producer_id,
        }
    }

    /// The inverse of [`alias`](Self::alias).
    pub(crate) fn original(self, producer_id: i64) -> i64 {
        if producer_id >= self.0 { producer_id & !(i64::from(ALIASES) << ALIAS_SHIFT) } else { producer_id }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_revert_gives_a_producer_another_id_on_the_source() {
        let ids = ProducerIds(2 * LINK_PRODUCER_IDS);
        let own = ids.first() + 77;
        assert_eq!(ids.alias(own, 0), own);
        for reverts in 1..40 {
            assert_ne!(ids.alias(own, reverts), ids.alias(own, reverts - 1));
            assert_eq!(ids.original(ids.alias(own, reverts)), own);
        }
        assert_eq!((ids.alias(5, 3), ids.original(5), ids.original(-1)), (5, 5, -1));
        assert!(ids.is_returned(ids.marker(StreamId(u64::MAX), MARKERS_PER_PARTITION - 1)));
        assert!(!ids.is_returned(own) && !ids.is_own(5));
    }
}
