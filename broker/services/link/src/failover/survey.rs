//! Finds the groups and transactions that a failover affects on all brokers, and limits the groups' positions.

use std::collections::BTreeMap;

use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Rpc, channels};
use aquifer_types::LogIndex;
use serde::{Deserialize, Serialize};

use super::Failovers;
use crate::groups::Position;
use crate::view::QUERY_LIMIT;
use crate::{Key, Result, other};

pub(crate) const SURVEY: Rpc<PackedMap<(String, LogIndex, Query)>, PackedMap<Survey>> =
    Rpc::on(&channels::LINK_FAILOVER);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Query {
    /// The positions beyond these offsets are reported.
    pub(super) ends: BTreeMap<Key, i64>,
    /// If these starts of the logs are given, the positions are also limited to the offsets between the two.
    pub(super) starts: Option<BTreeMap<Key, i64>>,
    /// Transactions that ended before this time are whole.
    pub(super) since_ms: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Survey {
    pub(super) positions: Vec<Position>,
    /// A partition, a producer, and the first offset of its open transaction.
    pub(super) transactions: Vec<(Key, i64, Option<i64>)>,
}

impl Failovers {
    /// Fails unless the result covers every group.
    pub(super) async fn survey(&self, query: Query) -> Result<Survey> {
        let broker = &self.context.broker;
        let request = &(self.context.name.to_string(), broker.image().applied(), query);
        let parts = broker.ask_coordinators(|node| async move {
            match broker.peers_for(node) {
                Some(peers) => SURVEY.call(peers, node, request, QUERY_LIMIT).await.map_err(other),
                None => self.survey_here(&request.2).await,
            }
        });
        let mut all = Survey::default();
        for part in parts.await? {
            all.positions.extend(part.positions);
            all.transactions.extend(part.transactions);
        }
        Ok(all)
    }

    pub(crate) async fn survey_here(&self, Query { ends, starts, since_ms }: &Query) -> Result<Survey> {
        let mut transactions = Vec::new();
        for key in self
            .context
            .broker
            .image()
            .led_by(self.context.broker.parts.node)
            .filter(|key| ends.contains_key(key))
        {
            let found = self
                .context
                .broker
                .parts
                .partitions
                .get(key.0, key.1)
                .map_err(other)?
                .transactions_since(*since_ms);
            transactions.extend(found.into_iter().map(|(producer_id, first)| (key, producer_id, first)));
        }
        Ok(Survey {
            transactions,
            positions: Box::pin(self.groups.positions_beyond(ends, starts.as_ref())).await?,
        })
    }
}
