//! Finds the groups and transactions that a failover affects on all brokers, and limits the groups' positions.

use std::collections::BTreeMap;

use aquifer_groups::OFFSETS_TOPIC;
use aquifer_image::{Broker, Image};
use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Declined, Listener, Rpc, channels};
use aquifer_types::{LogIndex, NodeId};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};

use crate::links::Links;
use crate::source::QUERY_LIMIT;
use crate::worker::Worker;
use crate::{Key, Result, other};

const SURVEY: Rpc<PackedMap<(String, LogIndex, Query)>, PackedMap<Survey>> =
    Rpc::on(&channels::LINK_FAILOVER);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    /// The positions beyond these offsets are reported.
    pub(super) ends: BTreeMap<Key, i64>,
    /// If these starts of the logs are given, the positions are also limited to the offsets between the two.
    pub(super) starts: Option<BTreeMap<Key, i64>>,
    /// Transactions that ended before this time are whole.
    pub(super) since_ms: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Survey {
    pub(super) positions: Vec<Position>,
    /// A partition, a producer, and the first offset of its open transaction.
    pub(super) transactions: Vec<(Key, i64, Option<i64>)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) group: String,
    pub(crate) key: Key,
    pub(crate) offset: i64,
    /// Whether a running consumer of this cluster may have the position.
    pub(crate) consumes_here: bool,
}

impl Links {
    pub(crate) fn serve_surveys(&self, listener: &Listener) {
        SURVEY.serve(
            listener,
            self.clone(),
            |links, _, (link, after, query): (String, LogIndex, Query)| async move {
                let worker = links.worker_after(&link, after).await?;
                worker.survey_here(&query).await.map_err(|error| Declined(error.message))
            },
        );
    }
}

/// The leader and the leader epoch of each group coordinator.
fn coordinators(image: &Image) -> Result<Vec<(NodeId, i32)>> {
    let partitions = image.topic_by_name(OFFSETS_TOPIC).into_iter().flat_map(|it| image.partitions_of(it.id));
    let leaders = partitions.map(|(index, it)| {
        let leader = it.leader.filter(|node| image.broker(*node).is_some_and(Broker::serves));
        Ok((
            leader.ok_or_else(|| other(format!("{OFFSETS_TOPIC}-{index} has no leader")))?,
            it.leader_epoch.get(),
        ))
    });
    leaders.collect()
}

impl Worker {
    /// Fails unless the result covers every group.
    pub(super) async fn survey(&self, query: Query) -> Result<Survey> {
        let (broker, image) = (&self.broker, self.broker.image());
        let (before, request) = (coordinators(&image)?, &(self.name.to_string(), image.applied(), query));
        let nodes = image.brokers().filter(|it| it.serves()).map(|it| it.node);
        let parts = nodes.map(|node| async move {
            let part = match broker.peers.as_ref().filter(|_| node != broker.parts.node) {
                Some(peers) => SURVEY.call(peers, node, request, QUERY_LIMIT).await.map_err(other),
                None => self.survey_here(&request.2).await,
            };
            part.map_err(|error| error.about(format_args!("broker {node}")))
        });
        let mut all = Survey::default();
        for part in try_join_all(parts).await? {
            all.positions.extend(part.positions);
            all.transactions.extend(part.transactions);
        }
        let is_whole = coordinators(&*broker.current_image().await?)? == before;
        if is_whole { Ok(all) } else { Err(other("a group coordinator has moved")) }
    }

    async fn survey_here(&self, Query { ends, starts, since_ms }: &Query) -> Result<Survey> {
        let mut transactions = Vec::new();
        for key in self.broker.image().led_by(self.broker.parts.node).filter(|key| ends.contains_key(key)) {
            let found =
                self.broker.parts.partitions.get(key.0, key.1).map_err(other)?.transactions_since(*since_ms);
            transactions.extend(found.into_iter().map(|(producer_id, first)| (key, producer_id, first)));
        }
        Ok(Survey { transactions, positions: Box::pin(self.positions_beyond(ends, starts.as_ref())).await? })
    }
}
