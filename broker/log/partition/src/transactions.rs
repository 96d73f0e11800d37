//! Writes the markers that end a partition's transactions, and reports producer and transaction state.

use aquifer_image::Level;
use aquifer_record::{BatchHeader, EndMarker};
use serde::{Deserialize, Serialize};

use crate::error::{AppendError, EndError};
use crate::partition::{Acks, AppendRequest, Appended, Partition, PlacedBatch};

/// A producer's state as DescribeProducers reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerView {
    /// Its id.
    pub producer_id: i64,
    /// Its epoch.
    pub producer_epoch: i16,
    /// Sequence of its last record.
    pub last_sequence: i32,
    /// The largest timestamp of its last batch or, if no batch is known, the time at which its last
    /// transaction ended.
    pub last_timestamp_ms: i64,
    /// Epoch of the transaction coordinator that ended its last transaction here; -1 if there was none.
    pub coordinator_epoch: i32,
    /// First offset of its open transaction.
    pub transaction_start: Option<i64>,
}

impl Partition {
    /// Commits or aborts all records that a producer has written here since its last marker. Resolves when
    /// the marker is durable. The call can be repeated, even if the producer has written nothing.
    ///
    /// `transaction_version` is the level of `transaction.version` under which the transaction ran: from 2 on, `marker` has a newer epoch
    /// than the transaction.
    ///
    /// # Errors
    /// See [`EndError`]. Unless the marker is fenced, it has to be written again, by this leader or the next one.
    pub async fn end_transaction(&self, marker: EndMarker, transaction_version: i16) -> Result<(), EndError> {
        // The decision may be later than a restore point that this broker is still cutting.
        drop(self.coordinator_permit().await);
        match self.append_end(marker, transaction_version) {
            // The transaction has written nothing here, and its marker would take an offset that the link's source assigns.
            Err(AppendError::Linked)
                if self.state().producers().transaction(marker.producer_id).is_none() =>
            {
                Ok(())
            }
            appended => Ok(appended?.ticket.wait().await?),
        }
    }

    /// Appends a marker without waiting for durability. This is for the coordinator that owns the partition,
    /// which is its only writer and must know the order of the appends.
    ///
    /// # Errors
    /// Nothing was appended.
    pub fn append_end(&self, marker: EndMarker, transaction_version: i16) -> Result<Appended, AppendError> {
        self.check_level()?;
        self.check_copies(Acks::All, self.config().min_insync_replicas)?;
        let now_ms = self.now_ms();
        let bytes = marker.batch(now_ms);
        let header = BatchHeader::parse(&bytes)?;
        let state = self.state();
        let place = state.plan_end(&marker, transaction_version)?;
        let batch = PlacedBatch { place, header, marker: Some((marker, self.next_moment())), bytes };
        self.append_placed(state, batch, &AppendRequest::coordinator(), now_ms)
    }

    /// Checks whether a transaction marker would be accepted now.
    ///
    /// # Errors
    /// The reason why the marker would be rejected.
    pub fn check_end(&self, marker: &EndMarker, transaction_version: i16) -> Result<(), AppendError> {
        self.state().plan_end(marker, transaction_version).map(drop)
    }

    /// Rejects transactions while any node may run a release that would treat their records as committed.
    pub(crate) fn check_level(&self) -> Result<(), AppendError> {
        let level = self.lead_of().image().level();
        if level < Level::TRANSACTIONS {
            return Err(AppendError::LevelTooLow { present: level.0 });
        }
        Ok(())
    }

    /// Whether a producer has an open transaction here in this epoch. If not, the leader verifies a batch
    /// with the transaction coordinator before appending it.
    pub fn has_transaction(&self, producer_id: i64, producer_epoch: i16) -> bool {
        self.state().producers().has_transaction(producer_id, producer_epoch)
    }

    /// The number of open transactions whose producers have been idle for the given time.
    pub fn idle_transactions(&self, idle_ms: i64) -> usize {
        let state = self.state();
        if state.open_transactions().is_empty() {
            return 0;
        }
        let before_ms = self.now_ms().saturating_sub(idle_ms);
        let producers = state.producers().iter();
        producers.filter(|(_, it)| it.transaction.is_some() && it.appended_ms < before_ms).count()
    }

    /// The producers known here, for DescribeProducers.
    pub fn producers(&self) -> Vec<ProducerView> {
        let state = self.state();
        let view = |(producer_id, producer): (i64, &crate::producers::Producer)| ProducerView {
            producer_id,
            producer_epoch: producer.epoch,
            last_sequence: producer.batches.last().map_or(-1, |batch| batch.last_sequence),
            last_timestamp_ms: producer
                .batches
                .last()
                .map_or(producer.appended_ms, |batch| batch.timestamp_ms),
            coordinator_epoch: producer.coordinator_epoch.unwrap_or(-1),
            transaction_start: producer.transaction,
        };
        state.producers().iter().map(view).collect()
    }
}
