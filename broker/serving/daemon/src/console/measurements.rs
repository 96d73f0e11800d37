//! This node's responses to the queries of any node's console.

use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_console::{
    GroupActivity, History, ReadConditions, ReadQuery, Rebalance, Throttled, TopicHistory, TopicTraffic,
    Unread,
};
use aquifer_partition::{NextRecord, Partitions, ReadError};
use aquifer_types::TopicId;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use super::details::LocalDetails;
use crate::health::NodeHealth;
use crate::metrics::BrokerLayers;

/// The time for all lookups of unread records in one query. A record that is not found in time is omitted.
const LOOKUP_LIMIT: Duration = Duration::from_secs(2);
/// The lookups of one query that run concurrently.
const CONCURRENT_LOOKUPS: usize = 8;
pub(super) const STARTING: &str = "the broker is starting";

/// A request on the channel for measurements. The variant determines the type of the response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Query {
    /// Returns `Vec<Point>`.
    History { since_ms: i64 },
    /// Returns [`CurrentTraffic`].
    TopicRates,
    /// Returns `Vec<TopicPoint>`.
    TopicHistory { topic: TopicId, since_ms: i64 },
    /// Returns [`GroupActivity`].
    Group(String),
    /// Returns [`ReadConditions`].
    Reads(Arc<ReadQuery>),
    /// Returns `NodeDetails`.
    Details,
}

/// The topics that had traffic in a broker's last sample.
pub(super) type CurrentTraffic = Vec<(TopicId, TopicTraffic)>;

/// The measurements of this node.
pub(super) struct Measurements {
    /// Weak, because the layers own the internal port, whose handlers own these measurements.
    health: Weak<NodeHealth>,
    pub(super) history: Mutex<History>,
    topics: Mutex<TopicHistory<TopicId>>,
    details: LocalDetails,
}

impl Measurements {
    pub(super) fn new(health: &Arc<NodeHealth>, details: LocalDetails) -> Self {
        Self { health: Arc::downgrade(health), history: Mutex::default(), topics: Mutex::default(), details }
    }

    /// Adds a sample to the histories, if this node is a broker and has started.
    pub(super) fn sample(&self, now_ms: i64) {
        let Some(health) = self.health.upgrade() else { return };
        let (Some(counters), Ok(broker)) = (health.counters(), broker(&health)) else { return };
        self.history.lock().add(now_ms, counters);
        let topics = broker.partitions.traffic().0.into_iter();
        let topics = topics
            .map(|(id, it)| (id, [it.written_bytes, it.written_records, it.read_bytes, it.store_bytes]));
        self.topics.lock().add(now_ms, topics.collect());
    }

    /// The response to a query, in JSON.
    pub(super) async fn respond(&self, query: Query) -> Result<Vec<u8>, String> {
        let health = self.health.upgrade().ok_or("the broker is stopping")?;
        Ok(match query {
            Query::History { since_ms } => json(&self.history.lock().since(since_ms)),
            Query::TopicRates => {
                let current: Option<CurrentTraffic> = self.topics.lock().current().map(<[_]>::to_vec);
                json(&current.ok_or("the broker has just started, and has not measured its rates yet")?)
            }
            Query::TopicHistory { topic, since_ms } => json(&self.topics.lock().request(topic, since_ms)),
            Query::Details => {
                json(&self.details.measure(broker(&health).ok().map(|broker| &broker.streams)).await)
            }
            Query::Group(group) => json(&group_activity(&health, &group).await?),
            Query::Reads(query) => json(&self.read_conditions(broker(&health)?, &query).await),
        })
    }

    async fn read_conditions(&self, broker: &BrokerLayers, query: &ReadQuery) -> ReadConditions {
        let deadline = Instant::now() + LOOKUP_LIMIT;
        let mut lookups = Vec::new();
        for (topic, index, offset) in &query.positions {
            lookups.push(async move {
                let found =
                    timeout_at(deadline, Box::pin(unread(&broker.partitions, topic, *index, *offset))).await;
                Some((topic.clone(), *index, found.ok()??))
            });
        }
        let found: Vec<_> = stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS).collect().await;
        let (throttled, is_complete) = broker.server.throttled_clients(&query.client_ids);
        let throttled = throttled.into_iter().map(|client| Throttled {
            client_id: client.client_id,
            user: client.user,
            quota: client.quota.to_owned(),
            limit: client.limit,
            paused_share: client.paused_share,
        });
        let reads = self.reads(broker, &query.topics);
        ReadConditions {
            unread: found.into_iter().flatten().collect(),
            throttled: throttled.collect(),
            omits_throttled: !is_complete,
            bytes_out: reads.map(|(all, _)| all),
            store_bytes_out: reads.map_or(0.0, |(_, store)| store),
        }
    }

    /// The bytes per second that this broker sends from some topics, and the part from the store.
    fn reads(&self, broker: &BrokerLayers, topics: &[String]) -> Option<(f64, f64)> {
        let image = broker.metadata.image();
        let ids: HashSet<_> = topics.iter().filter_map(|name| Some(image.topic_by_name(name)?.id)).collect();
        let history = self.topics.lock();
        let wanted = history.current()?.iter().filter(|(id, _)| ids.contains(id));
        Some(wanted.fold((0.0, 0.0), |sum, (_, [.., all, store])| {
            (sum.0 + f64::from(*all), sum.1 + f64::from(*store))
        }))
    }
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("texts and numbers always encode")
}

fn broker(health: &NodeHealth) -> Result<&BrokerLayers, &'static str> {
    health.started().and_then(|layers| layers.page.broker.as_ref()).ok_or(STARTING)
}

async fn group_activity(health: &NodeHealth, group: &str) -> Result<GroupActivity, String> {
    let layers = health.started().ok_or(STARTING)?;
    let groups = &layers.broker.as_ref().ok_or("the node is not a broker")?.groups;
    let history = groups.rebalances(group).await.map_err(|error| error.to_string())?;
    let lags = layers.page.lags.as_ref().ok_or("the broker measures groups only if it has an HTTP port")?;
    let lags = lags.borrow().clone();
    let rebalances = history.rebalances.into_iter().map(|it| Rebalance {
        began_ms: it.began_ms,
        ended_ms: it.ended_ms,
        reason: it.reason,
        last_reason: it.last_reason,
    });
    Ok(GroupActivity {
        since_ms: history.since_ms,
        rebalances: rebalances.collect(),
        progress: lags.trends.of(group, Instant::now()),
    })
}

/// The first record at or after `position`; `None` if this node does not lead the partition, or the search was inconclusive.
async fn unread(partitions: &Partitions, topic: &str, index: i32, position: i64) -> Option<Unread> {
    let partition = partitions.get_by_name(topic, index).ok()?;
    let deleted = partition.log_start_offset().saturating_sub(position).max(0);
    match partition.next_record(position).await {
        Ok(NextRecord::Found { offset, timestamp_ms, from_store }) => Some(Unread::Record {
            timestamp_ms: (timestamp_ms >= 0).then_some(timestamp_ms),
            from_store,
            is_unstable: offset >= partition.last_stable_offset(),
            deleted,
        }),
        // If all waiting records have expired, the group has still missed them.
        Ok(NextRecord::AtEnd) if deleted > 1 => {
            Some(Unread::Record { timestamp_ms: None, from_store: false, is_unstable: false, deleted })
        }
        Ok(NextRecord::AtEnd) => Some(Unread::Nothing),
        Ok(NextRecord::Unknown) | Err(ReadError::NotLeader) => None,
        // The log start has passed the position during the lookup.
        Err(_) if partition.log_start_offset() > position.saturating_add(deleted) => None,
        Err(error) => {
            warn!(topic, index, position, %error, "cannot read the next record of a group for the console");
            // The error can name objects of the store, which the console's user may not be allowed to see.
            Some(Unread::Failed(format!("the log of broker {} has the reason", partition.leader().0)))
        }
    }
}
