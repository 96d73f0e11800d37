//! Completes the partitions whose records have been copied.
//!
//! A point can have the commit marker of a transaction in only some partitions. The point's transaction log shows which commits were
//! decided, so each open transaction gets the marker that a coordinator of the point would have written.

use std::collections::BTreeMap;

use aquifer_format::{Batch, StreamKind};
use aquifer_partition::LogEnding;
use aquifer_tier::put::STREAMS_PER_OBJECT;
use aquifer_types::LeaderEpoch;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::object::CopyObject;
use super::{Copier, Pair};
use crate::error::Result;

const PARTITIONS_IN_FLIGHT: usize = 8;
/// The checkpoints of one object are collected in memory.
const LARGEST_OBJECT_BYTES: usize = 16 << 20;

impl Copier {
    /// Commits the markers and the checkpoints of the first of these partitions, in one object.
    pub(super) async fn end_partitions(&mut self, topic: usize, open: Vec<Pair>) -> Result<()> {
        let (original, name) = (&self.original, &self.topics[topic].source.name);
        let logs = stream::iter(open.clone())
            .take(STREAMS_PER_OBJECT / 2)
            .map(|pair| original.open_log(pair.source));
        let mut logs = logs.buffered(PARTITIONS_IN_FLIGHT);
        let (mut endings, mut bytes) = (Vec::new(), 0);
        while bytes < LARGEST_OBJECT_BYTES
            && let Some((log, mut entries)) = logs.try_next().await?
        {
            let pair = open[endings.len()];
            if log.has_open_transactions() && self.decided.is_none() {
                self.decided = Some(original.decided_commits().await?);
            }
            let is_committed =
                |producer| self.decided.as_ref().is_some_and(|it| it.contains(producer, name, pair.index));
            let ending = log.end(is_committed, original.stream(pair.source.meta).end);
            // The new checkpoint refers to the old attachments by their entries.
            entries.extend(ending.entries);
            bytes +=
                entries.iter().chain(&ending.markers).map(|batch: &Batch| batch.payload.len()).sum::<usize>();
            endings.push((pair, LogEnding { entries, ..ending }));
        }
        drop(logs);

        let mut object = CopyObject::begin(&self.restorer, bytes as u64).await?;
        let leader_epoch = endings.iter().map(|(_, ending)| ending.leader_epoch).max().unwrap_or(0);
        for (pair, ending) in &mut endings {
            object.add(StreamKind::Data, pair.new.data, std::mem::take(&mut ending.markers)).await?;
        }
        for (pair, ending) in endings {
            object.add(StreamKind::Meta, pair.new.meta, ending.entries).await?;
        }
        object.commit(self.id, &BTreeMap::new(), LeaderEpoch(leader_epoch)).await
    }
}
