//! Commits the offsets of `aquifer consume --group`.

use std::collections::BTreeMap;

use aquifer_kafka_client::{Client, ClientError, ConsumedRecord, TopicPartition};
use tokio::time::{Duration, Instant};

/// The commit interval. After an interruption, the records of this period may be read again.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// A group's position in each consumed partition.
pub(super) struct OffsetTracker<'a> {
    client: &'a Client,
    /// Without a group, no offsets are committed.
    group: Option<&'a str>,
    next: BTreeMap<TopicPartition, i64>,
    kept: BTreeMap<TopicPartition, i64>,
    kept_at: Instant,
}

impl<'a> OffsetTracker<'a> {
    /// Begins at `starts`.
    ///
    /// # Errors
    /// The group has members, or the user has no permission for it.
    pub(super) async fn begin(
        client: &'a Client,
        group: Option<&'a str>,
        starts: &BTreeMap<TopicPartition, i64>,
    ) -> Result<Self, ClientError> {
        let (next, kept) = (starts.clone(), BTreeMap::new());
        let mut reading = Self { client, group, next, kept, kept_at: Instant::now() };
        reading.keep().await?;
        Ok(reading)
    }

    /// Advances past the printed `records`, and then to `positions`. The caller omits the positions if it has not printed all
    /// fetched records.
    pub(super) fn advance<'p>(
        &mut self,
        topic: &str,
        records: &[ConsumedRecord],
        positions: impl Iterator<Item = (&'p TopicPartition, i64)>,
    ) {
        for record in records {
            self.next.insert(TopicPartition::new(topic, record.partition), record.offset + 1);
        }
        self.next.extend(positions.map(|(place, next)| (place.clone(), next)));
    }

    /// Commits the offsets if the interval has elapsed.
    pub(super) async fn keep_if_due(&mut self) -> Result<(), ClientError> {
        if self.kept_at.elapsed() >= COMMIT_EVERY { self.keep().await } else { Ok(()) }
    }

    /// Commits the offsets.
    pub(super) async fn keep(&mut self) -> Result<(), ClientError> {
        if let Some(group) = self.group
            && self.next != self.kept
        {
            self.client.commit(group, &self.next).await?;
            self.kept.clone_from(&self.next);
        }
        self.kept_at = Instant::now();
        Ok(())
    }
}
