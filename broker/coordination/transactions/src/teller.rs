//! Tells partitions that a transaction has ended, until each of them knows.
//!
//! An owner hands out what has ended once that is durable, so that nobody is told of an end that may be forgotten. A new owner begins with
//! what its log says was not told.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use aquifer_client::MetadataClient;
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::NodeId;
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use tokio::time::sleep;
use tracing::info;

use crate::{
    Partitions, TRANSACTIONS_TOPIC,
    calls::Calls,
    event::{Ending, Request, Response},
    leader::End,
};

/// Pauses before partitions are told again: each is twice the one before, up to the longest.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// How long nothing is asked after there was no owner.
const OWNER_PAUSE: Duration = Duration::from_millis(50);
/// How long the quorum is asked whether a topic is gone.
const ASK_LIMIT: Duration = Duration::from_secs(5);

/// Tells of the endings of all partitions of `__transaction_state` that this node leads.
#[derive(Debug, Clone)]
pub(crate) struct Teller {
    pub(crate) calls: Calls,
    pub(crate) metadata: MetadataClient,
    pub(crate) partitions: aquifer_partition::Partitions,
}

impl Teller {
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
        let mut telling = FuturesUnordered::new();
        let mut served = BTreeSet::new();
        loop {
            for index in self.calls.owners.0.led() {
                if served.insert(index) {
                    telling.push(self.follow(index));
                }
            }
            tokio::select! {
                Some(index) = telling.next() => { served.remove(&index); }
                changed = changes.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Tells of the endings of one partition while this node leads it.
    async fn follow(&self, index: i32) -> i32 {
        let mut telling = FuturesUnordered::new();
        while self.calls.owners.0.led().any(|led| led == index) {
            // Read before the question: a later coordinator may have ended the transaction already.
            let endings = match self.partitions.get_by_name(TRANSACTIONS_TOPIC, index) {
                Ok(partition) => {
                    let epoch = partition.leader_epoch();
                    let asked = self.calls.owners.0.ask_partition(index, Request::Endings);
                    tokio::pin!(asked);
                    let answer = loop {
                        tokio::select! {
                            answer = &mut asked => break answer,
                            Some(()) = telling.next() => {}
                        }
                    };
                    answer.ok().map(|endings| (endings, epoch))
                }
                Err(_) => None,
            };
            if let Some((Response::Endings(endings), epoch)) = endings {
                telling.extend(endings.into_iter().map(|ending| self.tell(index, epoch, ending)));
            } else {
                // The next owner hands all of them out again. Told by both, a partition might take the second word for the end of a
                // later transaction.
                telling.clear();
                sleep(OWNER_PAUSE).await;
            }
        }
        index
    }

    /// Tells all partitions of a transaction, then its owner that they know.
    async fn tell(&self, index: i32, coordinator_epoch: i32, ending: Ending) {
        let mut left = ending.partitions.clone();
        let mut pause = SHORTEST_PAUSE;
        let mut fenced = false;
        while !left.is_empty() && !fenced {
            let told = join_all(self.by_leader(&mut left).await.into_iter().map(|(node, partitions)| {
                let Ending { producer, commit, protocol, .. } = ending;
                self.calls.end(node, End { producer, coordinator_epoch, commit, protocol, partitions })
            }));
            for told in told.await {
                fenced |= told.fenced;
                remove(&mut left, &told.known);
            }
            if !left.is_empty() {
                sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
        let request = if fenced { Request::TellAgain(ending) } else { Request::Told(ending) };
        // Without an owner the next one begins anew.
        while let Ok(Response::Noted(Err(_))) =
            self.calls.owners.0.ask_partition(index, request.clone()).await
        {
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// The partitions by who leads them. Those that were deleted need not be told; those without a leader wait.
    async fn by_leader(&self, left: &mut Partitions) -> BTreeMap<NodeId, Partitions> {
        // A topic that was made anew may have fewer partitions.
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
                    info!(
                        topic,
                        "partitions were deleted before the end of a transaction with records in them"
                    );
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
