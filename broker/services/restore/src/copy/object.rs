//! Writes one object of a restore, and commits it.

use std::collections::BTreeMap;

use aquifer_format::{Batch, StreamKind};
use aquifer_image::{CommitObject, RestoreStep, StreamRange};
use aquifer_tier::fence::{self, WriteGuard};
use aquifer_tier::put::{NewObject, Target, commit_ranges, prepare_object};
use aquifer_tier::{Writing, object_key};
use aquifer_types::{LeaderEpoch, LogIndex, ObjectId, StreamId};

use crate::Restorer;
use crate::error::{RestoreError, Result};

/// An object that is being written. If it is dropped, it expires like any object that was never committed.
pub(super) struct CopyObject<'a> {
    restorer: &'a Restorer,
    id: ObjectId,
    new: NewObject,
    guard: WriteGuard,
    _writing: Writing,
}

impl<'a> CopyObject<'a> {
    /// Begins an object of about `bytes` bytes.
    pub(super) async fn begin(restorer: &'a Restorer, bytes: u64) -> Result<Self> {
        let tier = &restorer.0.tier;
        fence::ensure_ours(&tier.access).await.map_err(RestoreError::Transient)?;
        let id = prepare_object(&tier.context).await?;
        let (guard, writing) = (WriteGuard::new(tier.access.store()), Writing::new(&tier.context, id));
        // The copy must not displace other topics' records from the disk cache. The brokers fetch the excerpts once the topic is served.
        let target = Target { spool: None, excerpted: None, ..Target::new(&tier.access, id) };
        let mut new = target.begin_in_background(bytes, &[]).await?;
        // Merges share the budget of background uploads, and producers are throttled if they fall behind.
        new.expect_rate(0.0);
        Ok(Self { restorer, id, new, guard, _writing: writing })
    }

    /// Adds batches, in the order of the format.
    pub(super) async fn add(
        &mut self,
        kind: StreamKind,
        stream: StreamId,
        batches: Vec<Batch>,
    ) -> Result<()> {
        for batch in batches {
            self.new.add(kind, stream.get(), batch).await?;
        }
        Ok(())
    }

    /// Waits for something else, and meanwhile sends the parts that are in flight.
    pub(super) async fn while_sending<T>(&mut self, other: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            error = self.new.send_in_background() => Err(error.into()),
            output = other => Ok(output),
        }
    }

    /// Completes the object, and adds it to a restore. A range without timestamps keeps the age that `times` has for its stream.
    pub(super) async fn commit(
        self,
        restore: LogIndex,
        times: &BTreeMap<StreamId, i64>,
        leader_epoch: LeaderEpoch,
    ) -> Result<()> {
        let (tier, context) = (&self.restorer.0.tier, self.restorer.context());
        let written = self.new.finish().await?;
        self.guard.confirm(&tier.access, &object_key(self.id)).await.map_err(RestoreError::Transient)?;
        let finish = |range: StreamRange| {
            let original_ms = times.get(&range.stream).copied().filter(|_| range.max_timestamp_ms < 0);
            let max_timestamp_ms = original_ms.unwrap_or(range.max_timestamp_ms);
            StreamRange { max_timestamp_ms, replaces_older: false, ..range }
        };
        let commit = CommitObject {
            node: context.node,
            broker_epoch: context.broker_epoch,
            object: self.id,
            size_bytes: written.object_bytes,
            now_ms: context.clock.wall_ms(),
            ranges: commit_ranges(&written.ranges).into_iter().map(finish).collect(),
            index_bytes: written.index_bytes(&context.metadata.image()),
            is_final: false,
        };
        self.restorer.propose(RestoreStep::Copied { restore, commit, leader_epoch }).await
    }
}
