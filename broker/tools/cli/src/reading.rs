//! How far `aquifer consume --group` has read, kept where groups keep it.

use std::collections::BTreeMap;

use aquifer_kafka_client::{Client, ClientError, ConsumedRecord, TopicPartition};
use tokio::time::{Duration, Instant};

/// What an interrupt may repeat.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// A group's place in each partition that is read.
pub(super) struct OffsetTracker<'a> {
    client: &'a Client,
    /// Without one nothing is kept.
    group: Option<&'a str>,
    next: BTreeMap<TopicPartition, i64>,
    kept: BTreeMap<TopicPartition, i64>,
    kept_at: Instant,
}

impl<'a> OffsetTracker<'a> {
    /// Begins at `starts`.
    ///
    /// # Errors
    /// The group has members, or may not be used.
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

    /// These records were printed. Behind them the group has come to `positions`, unless some that were read were left out.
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

    /// Keeps the place now and then.
    pub(super) async fn keep_if_due(&mut self) -> Result<(), ClientError> {
        if self.kept_at.elapsed() >= COMMIT_EVERY { self.keep().await } else { Ok(()) }
    }

    /// Keeps the place.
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
