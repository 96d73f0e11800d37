//! Sends the markers of ended transactions to their partitions, and retries until every partition has its marker.
//!
//! An owner task hands out a transaction only after its commit or abort is durable, so no marker reports a decision that could be lost.
//! A new owner starts with the transactions that its log shows as incomplete.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use aquifer_client::MetadataClient;
use aquifer_runtime::{Backoff, OnEnd, TaskGroup};
use aquifer_types::NodeId;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::sleep;
use tracing::info;

use crate::{
    Partitions, TRANSACTIONS_TOPIC,
    calls::Calls,
    event::{Ending, Request, Response},
    marker_writer::MarkerRequest,
};

/// Bounds of the exponential back-off between attempts to send markers.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Pause before the next query when the partition has no owner task.
const OWNER_PAUSE: Duration = Duration::from_millis(50);
/// Time limit for confirming with the metadata quorum that a topic was deleted.
const ASK_LIMIT: Duration = Duration::from_secs(5);

/// Sends the markers of ended transactions for all partitions of `__transaction_state` that this node leads.
#[derive(Debug, Clone)]
pub(crate) struct MarkerSender {
    pub(crate) calls: Calls,
    pub(crate) metadata: MetadataClient,
    pub(crate) partitions: aquifer_partition::Partitions,
}

impl MarkerSender {
    /// Runs until `tasks` stops.
    pub(crate) fn start(self, tasks: &TaskGroup) {
        let stopping = tasks.stopping().clone();
        tasks.spawn("transaction-markers", OnEnd::StopGroup, async move {
            let _ = stopping.run_until_cancelled(self.run()).await;
            Ok::<_, Infallible>(())
        });
    }

    async fn run(&self) {
        let mut changes = self.partitions.changes();
        let mut in_progress = FuturesUnordered::new();
        let mut served = BTreeSet::new();
        loop {
            for index in self.calls.owners.0.led() {
                if served.insert(index) {
                    in_progress.push(self.follow(index));
                }
            }
            tokio::select! {
                Some(index) = in_progress.next() => { served.remove(&index); }
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Sends the markers for one partition of `__transaction_state` while this node leads it.
    async fn follow(&self, index: i32) -> i32 {
        let mut in_progress = FuturesUnordered::new();
        while self.calls.owners.0.led().any(|led| led == index) {
            // Read the epoch before querying the owner, because a later coordinator may already have ended
            // the transaction.
            let endings = match self.partitions.get_by_name(TRANSACTIONS_TOPIC, index) {
                Ok(partition) => {
                    let epoch = partition.leader_epoch();
                    let asked = self.calls.owners.0.ask_partition(index, Request::Endings);
                    tokio::pin!(asked);
                    let answer = loop {
                        tokio::select! {
                            answer = &mut asked => break answer,
                            Some(()) = in_progress.next() => {}
                        }
                    };
                    answer.ok().map(|endings| (endings, epoch))
                }
                Err(_) => None,
            };
            if let Some((Response::Endings(endings), epoch)) = endings {
                in_progress.extend(endings.into_iter().map(|ending| self.send_markers(index, epoch, ending)));
            } else {
                // The next owner hands out all these transactions again. If both sent markers, the second marker might end a
                // later transaction.
                in_progress.clear();
                sleep(OWNER_PAUSE).await;
            }
        }
        index
    }

    /// Sends markers to all partitions of a transaction, then reports the result to its owner.
    async fn send_markers(&self, index: i32, coordinator_epoch: i32, ending: Ending) {
        let mut left = ending.partitions.clone();
        let mut backoff = Backoff::new(SHORTEST_PAUSE, LONGEST_PAUSE);
        let mut fenced = false;
        while !left.is_empty() && !fenced {
            let sent = join_all(self.by_leader(&mut left).await.into_iter().map(|(node, partitions)| {
                let Ending { producer, commit, protocol, .. } = ending;
                self.calls
                    .end(node, MarkerRequest { producer, coordinator_epoch, commit, protocol, partitions })
            }));
            for results in sent.await {
                fenced |= results.fenced;
                remove(&mut left, &results.known);
            }
            if !left.is_empty() {
                sleep(backoff.next_delay()).await;
            }
        }
        let request = if fenced { Request::RetryMarkers(ending) } else { Request::MarkersWritten(ending) };
        // If the owner is gone, its successor starts over.
        while let Ok(Response::Noted(Err(_))) =
            self.calls.owners.0.ask_partition(index, request.clone()).await
        {
            sleep(backoff.next_delay()).await;
        }
    }

    /// Groups the partitions by leader. Deleted partitions are dropped from `left`; those without a leader wait for the next attempt.
    async fn by_leader(&self, left: &mut Partitions) -> BTreeMap<NodeId, Partitions> {
        // A recreated topic may have fewer partitions.
        let is_there = |topic: &str, index: i32| {
            let image = self.metadata.image();
            image.topic_by_name(topic).is_some_and(|topic| image.partition(topic.id, index).is_some())
        };
        let all_there =
            left.iter().all(|(topic, indexes)| indexes.iter().all(|index| is_there(topic, *index)));
        if !all_there && self.metadata.catch_up(ASK_LIMIT).await.is_ok() {
            left.retain(|topic, indexes| {
                let before = indexes.len();
                indexes.retain(|index| is_there(topic, *index));
                if indexes.len() < before {
                    info!(topic, "skipping transaction markers for partitions that were deleted");
                }
                !indexes.is_empty()
            });
        }
        let image = self.metadata.image();
        let mut leaders: BTreeMap<NodeId, Partitions> = BTreeMap::new();
        for (topic, indexes) in left.iter() {
            let Some(id) = image.topic_by_name(topic).map(|topic| topic.id) else { continue };
            for index in indexes {
                if let Some(leader) = image.partition(id, *index).and_then(|partition| partition.leader) {
                    leaders.entry(leader).or_default().entry(topic.clone()).or_default().insert(*index);
                }
            }
        }
        leaders
    }
}

fn remove(partitions: &mut Partitions, known: &Partitions) {
    partitions.retain(|topic, indexes| {
        if let Some(known) = known.get(topic) {
            indexes.retain(|index| !known.contains(index));
        }
        !indexes.is_empty()
    });
}
