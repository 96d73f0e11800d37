//! Commits the offsets of `aquifer consume --group`.

use std::collections::BTreeMap;

use aquifer_kafka_client::{Client, ClientError, TopicPartition};
use kafka_protocol::error::ResponseError;
use tokio::time::{Duration, Instant};

use crate::output::quoted;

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

    /// Notes that all records of a partition before `next` have been printed.
    pub(super) fn advance(&mut self, place: &TopicPartition, next: i64) {
        if let Some(known) = self.next.get_mut(place) {
            *known = next;
        }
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
            match self.client.commit(group, &self.next).await {
                Err(error) if error.code() == Some(ResponseError::UnknownMemberId) => {
                    return Err(has_members(group));
                }
                committed => committed?,
            }
            self.kept.clone_from(&self.next);
        }
        self.kept_at = Instant::now();
        Ok(())
    }
}

fn has_members(group: &str) -> ClientError {
    let message = format!(
        "the group has active members, and this command does not join a group, because it would take records from them; \
         stop the members first, or read along without --group, from the offsets that `aquifer group describe {}` shows",
        quoted(group)
    );
    ClientError::Refused {
        what: format!("group '{group}'"),
        code: ResponseError::UnknownMemberId,
        message: Some(message),
    }
}
