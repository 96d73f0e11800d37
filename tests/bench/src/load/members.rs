//! The members of a consumer group (KIP-848), reduced to their heartbeats.
//!
//! Hundreds of real consumers would keep the machine busier than the coordinator. Like a real consumer, a member sends only the
//! fields that have changed, and acknowledges a new assignment immediately.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::try_join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, FindCoordinatorRequest, GroupId, TopicName};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::Topic;
use super::connection::{Connection, text};
use crate::BenchError;

const VERSION: i16 = 1;
const LEAVE_EPOCH: i32 = -1;
const REBALANCE_TIMEOUT_MS: i32 = 300_000;
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const LIMIT: Duration = Duration::from_secs(120);

/// Members of one group on a single broker, which are connected but have not joined.
pub(crate) struct Members {
    connections: Vec<Connection>,
    group: Group,
}

struct Group {
    id: String,
    topic: Topic,
    heartbeat_interval_ms: i32,
    /// The number of partitions of each member when the group has settled.
    share: usize,
    /// The partitions that members hold.
    owned: RefCell<BTreeSet<i32>>,
    /// The number of members that do not have their share.
    unsettled: Cell<usize>,
    settled_at: watch::Sender<Option<Instant>>,
}

impl Members {
    /// Connects `count` members, which expect the broker to request the given heartbeat interval.
    pub(crate) async fn connect(
        topic: &Topic,
        group: &str,
        count: usize,
        heartbeat_interval_ms: i32,
    ) -> Result<Self, BenchError> {
        let mut connections = Vec::new();
        for _ in 0..count {
            let mut connection = Connection::open(&topic.address).await?;
            // The first of these requests creates the offsets topic.
            connection.call(2, &FindCoordinatorRequest::default().with_key(text(group))).await?;
            connections.push(connection);
        }
        let group = Group {
            id: group.to_owned(),
            topic: topic.clone(),
            heartbeat_interval_ms,
            share: topic.partitions as usize / count,
            owned: RefCell::default(),
            unsettled: Cell::new(count),
            settled_at: watch::Sender::new(None),
        };
        Ok(Self { connections, group })
    }

    /// Lets all members join concurrently, and returns the time until each of them has its share of the partitions.
    pub(crate) async fn settle(&mut self) -> Result<Duration, BenchError> {
        let (group, begun) = (&self.group, Instant::now());
        let members = self
            .connections
            .iter_mut()
            .enumerate()
            .map(|(number, connection)| group.member(number, connection));
        let finished = timeout(LIMIT, try_join_all(members)).await;
        finished.map_err(|_| {
            BenchError::Wrong(format!("group {} has not settled after {LIMIT:?}", group.id))
        })??;
        let settled_at = group.settled_at.borrow().expect("the members stop when the group has settled");
        Ok(settled_at - begun)
    }

    pub(crate) async fn leave(mut self) -> Result<(), BenchError> {
        let group = &self.group;
        let leaves = self.connections.iter_mut().enumerate().map(async |(number, connection)| {
            connection.call(VERSION, &group.heartbeat(number, LEAVE_EPOCH)).await
        });
        try_join_all(leaves).await.map(drop)
    }
}

impl Group {
    fn heartbeat(&self, number: usize, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest::default()
            .with_group_id(GroupId(text(&self.id)))
            .with_member_id(text(&format!("member-{number:015}")))
            .with_member_epoch(epoch)
    }

    async fn member(&self, number: usize, connection: &mut Connection) -> Result<(), BenchError> {
        let mut request = self
            .heartbeat(number, 0)
            .with_rebalance_timeout_ms(REBALANCE_TIMEOUT_MS)
            .with_subscribed_topic_names(Some(vec![TopicName(text(&self.topic.name))]))
            .with_topic_partitions(Some(Vec::new()));
        let (mut held, mut settled) = (Vec::new(), self.settled_at.subscribe());
        while settled.borrow().is_none() {
            let response = connection.call(VERSION, &request).await?;
            match ResponseError::try_from_code(response.error_code) {
                Some(error) if error.is_retriable() => {
                    sleep(RETRY_BACKOFF).await;
                    continue;
                }
                None if response.heartbeat_interval_ms == self.heartbeat_interval_ms => {}
                _ => return Err(BenchError::Wrong(format!("unexpected heartbeat response: {response:?}"))),
            }
            request = self.heartbeat(number, response.member_epoch);
            if let Some(assignment) = response.assignment {
                let topics = assignment.topic_partitions;
                let mut assigned: Vec<i32> =
                    topics.iter().flat_map(|topic| &topic.partitions).copied().collect();
                assigned.sort_unstable();
                if assigned != held {
                    self.reassign(&held, &assigned)?;
                    held = assigned;
                    let owned = topics.into_iter().map(|topic| {
                        TopicPartitions::default()
                            .with_topic_id(topic.topic_id)
                            .with_partitions(topic.partitions)
                    });
                    request.topic_partitions = Some(owned.collect());
                    continue;
                }
            }
            let interval = Duration::from_millis(self.heartbeat_interval_ms as u64);
            let _ = timeout(interval, settled.changed()).await;
        }
        Ok(())
    }

    /// Records the new partitions of a member.
    fn reassign(&self, before: &[i32], after: &[i32]) -> Result<(), BenchError> {
        let mut owned = self.owned.borrow_mut();
        for partition in before {
            owned.remove(partition);
        }
        if let Some(partition) = after.iter().find(|partition| !owned.insert(**partition)) {
            return Err(BenchError::Wrong(format!(
                "partition {partition} has two owners in group {}",
                self.id
            )));
        }
        let has_share = |partitions: &[i32]| usize::from(partitions.len() == self.share);
        self.unsettled.set(self.unsettled.get() + has_share(before) - has_share(after));
        if self.unsettled.get() == 0 {
            self.settled_at.send_replace(Some(Instant::now()));
        }
        Ok(())
    }
}
