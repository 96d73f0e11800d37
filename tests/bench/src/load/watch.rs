use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::metadata::{MetadataBroker, MetadataTopic};

use super::Topic;
use crate::BenchError;

const LIMIT: Duration = Duration::from_secs(30);

/// A client that monitors a topic's leaders and replicas.
pub(crate) struct Watch {
    client: BaseConsumer,
    topic: String,
}

/// A snapshot of the topic's metadata.
#[derive(Clone, Debug)]
pub(crate) struct ClusterView {
    /// The brokers that are alive, in ascending order.
    pub(crate) brokers: Vec<i32>,
    /// Ordered by index.
    pub(crate) partitions: Vec<Partition>,
}

/// The leader and replicas of one partition.
#[derive(Clone, Debug)]
pub(crate) struct Partition {
    /// -1 while there is none.
    pub(crate) leader: i32,
    /// The preferred leader first.
    pub(crate) replicas: Vec<i32>,
    in_sync: usize,
}

impl Partition {
    /// A partition whose replicas are all in sync.
    #[cfg(test)]
    pub(crate) fn of(leader: i32, replicas: &[i32]) -> Self {
        Self { leader, replicas: replicas.to_vec(), in_sync: replicas.len() }
    }

    /// The number of the node that leads it; 0 while there is none.
    pub(crate) fn leading_node(&self) -> usize {
        usize::try_from(self.leader).unwrap_or_default()
    }

    /// Whether it has a leader and all its copies.
    pub(crate) fn is_whole(&self) -> bool {
        self.leader >= 0 && self.in_sync == self.replicas.len()
    }
}

impl Watch {
    pub(super) fn new(client: BaseConsumer, topic: &Topic) -> Self {
        Self { client, topic: topic.name.clone() }
    }

    /// The host and port of each partition's leader, in the order of the partitions.
    pub(super) fn leaders(&self) -> Result<Vec<(String, u16)>, BenchError> {
        let metadata = self.client.fetch_metadata(Some(&self.topic), LIMIT);
        let metadata =
            metadata.map_err(BenchError::client(format!("request the leaders of {}", self.topic)))?;
        let mut partitions: Vec<_> = metadata.topics().iter().flat_map(MetadataTopic::partitions).collect();
        partitions.sort_by_key(|partition| partition.id());
        let leaders = partitions.iter().map(|partition| {
            let broker = metadata.brokers().iter().find(|broker| broker.id() == partition.leader())?;
            Some((broker.host().to_owned(), u16::try_from(broker.port()).ok()?))
        });
        let leaders = leaders.collect::<Option<Vec<_>>>().filter(|leaders| !leaders.is_empty());
        leaders.ok_or_else(|| BenchError::Wrong(format!("{} has a partition without a leader", self.topic)))
    }

    pub(crate) fn fetch_view(&self) -> Result<ClusterView, BenchError> {
        let metadata = self.client.fetch_metadata(Some(&self.topic), LIMIT);
        let metadata = metadata.map_err(BenchError::client(format!("ask for {}", self.topic)))?;
        let mut brokers: Vec<i32> = metadata.brokers().iter().map(MetadataBroker::id).collect();
        brokers.sort_unstable();
        let topic = metadata.topics().first();
        let mut partitions: Vec<_> = topic.map_or(&[][..], |topic| topic.partitions()).iter().collect();
        partitions.sort_by_key(|partition| partition.id());
        let partitions = partitions.into_iter().map(|partition| Partition {
            leader: partition.leader(),
            replicas: partition.replicas().to_vec(),
            in_sync: partition.isr().len(),
        });
        Ok(ClusterView { brokers, partitions: partitions.collect() })
    }
}
