//! DeleteRecords and retention: raising the start of the log.

use aquifer_image::Image;
use aquifer_image::retention::{Expiry, expiry};
use aquifer_stream::TrimError;

use crate::error::DeleteError;
use crate::partition::{Partition, kafka_offset, stream_offset};

impl Partition {
    /// Deletes all records before `offset`, where -1 means the high watermark. Returns the resulting log
    /// start offset, which exceeds `offset` if the log already started later.
    ///
    /// # Errors
    /// See [`DeleteError`].
    pub async fn delete_records(&self, offset: i64) -> Result<i64, DeleteError> {
        let config = self.config();
        if config.compact && !config.delete {
            return Err(DeleteError::Policy);
        }
        let offset = if offset == -1 { self.high_watermark() } else { offset };
        if self.follows() {
            return Err(DeleteError::Linked);
        }
        if offset > self.needed_from() && offset <= self.high_watermark() {
            return Err(DeleteError::NotReturned);
        }
        // The client may rely on a committed offset that is later than a restore point that this broker is still cutting.
        drop(self.coordinator_permit().await);
        self.raise_log_start(offset).await
    }

    /// Whether [`delete_records`](Self::delete_records) would remove any record before this offset.
    pub fn would_delete(&self, offset: i64) -> bool {
        let config = self.config();
        let is_allowed = config.delete || !config.compact;
        is_allowed && self.log_start_offset() < offset && offset <= self.high_watermark()
    }

    /// Announces a call of [`delete_records`](Self::delete_records), so that the checkpoint that it needs can share an upload with
    /// those of other partitions.
    pub fn expect_deletion(&self, offset: i64) {
        let offset = if offset == -1 { self.high_watermark() } else { offset };
        self.stream().want_checkpoint(stream_offset(offset.max(0)));
    }

    /// Like [`delete_records`](Self::delete_records), but ignores the cleanup policy. A coordinator calls it
    /// after rewriting its live state from `offset` onwards.
    ///
    /// # Errors
    /// See [`DeleteError`].
    pub async fn raise_log_start(&self, offset: i64) -> Result<i64, DeleteError> {
        if self.is_closed() {
            return Err(DeleteError::NotLeader);
        }
        let high_watermark = self.high_watermark();
        let offset = if offset == -1 { high_watermark } else { offset };
        if offset < 0 || offset > high_watermark {
            return Err(DeleteError::OutOfRange { offset, high_watermark });
        }
        if offset > self.log_start_offset() {
            self.stream().trim(stream_offset(offset)).await.map_err(|error| match error {
                TrimError::Closed(_) => DeleteError::NotLeader,
                TrimError::OutOfRange { .. } => DeleteError::OutOfRange { offset, high_watermark },
                TrimError::Metadata { .. } => DeleteError::Metadata(error.to_string()),
            })?;
            self.trimmed();
        }
        Ok(self.log_start_offset())
    }

    /// The records that retention would delete now.
    pub(crate) fn expired(&self, image: &Image, now_ms: i64) -> Expiry {
        let config = self.config();
        let mut expiry = match self.follows() {
            _ if self.is_closed() => Expiry::default(),
            true => Expiry { start: u64::try_from(self.source_start()).ok(), partial: None },
            false if config.delete => {
                expiry(image, self.stream_id(), config.retention, self.stream().tail_bytes(), now_ms)
            }
            false => Expiry::default(),
        };
        let needed = self.needed_from();
        if needed < kafka_offset(self.stream().offloaded_end()) {
            expiry.partial = None;
        }
        let start = expiry.start.map(|start| start.min(stream_offset(needed)));
        Expiry { start: start.filter(|start| kafka_offset(*start) > self.log_start_offset()), ..expiry }
    }

    /// Updates the state after the stream's start has advanced.
    pub(crate) fn trimmed(&self) {
        let log_start = self.log_start_offset();
        let mut state = self.state();
        let had_attachments = state.aborted().has_attachments();
        state.trim(log_start);
        let frees_attachments = had_attachments && !state.aborted().has_attachments();
        drop(state);
        self.watchers().wake_all();
        // Only a checkpoint deletes attachments, and an idle partition would not write one.
        if frees_attachments {
            self.stream().renew_checkpoint();
        }
    }
}
