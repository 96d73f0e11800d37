//! How many copies new records really have. In Aquifer, that does not depend on the replication factor.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_guard::COPIES_TAG;
use aquifer_runtime::boxed;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use tokio::time::timeout;

use crate::client::Client;
use crate::metadata::{Node, Topic};

/// How long a broker may take to respond.
const QUERY_LIMIT: Duration = Duration::from_secs(2);

/// Where a broker keeps a record when it acknowledges it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WalCopies {
    /// In this many copies of its WAL. With 0, the broker has too few mirrors to accept writes.
    Count(u32),
    /// In the object store (`wal.mode=object`).
    StoreOnly,
}

/// The copies on each broker that has reported them. Apache Kafka and releases before 0.6.0 report none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copies(pub BTreeMap<i32, WalCopies>);

impl Copies {
    /// The number of WAL copies of a partition with this leader, if the leader has reported one.
    pub fn in_wal(&self, leader: Option<i32>) -> Option<u32> {
        match self.0.get(&leader?)? {
            WalCopies::Count(count) => Some(*count),
            WalCopies::StoreOnly => None,
        }
    }

    /// Describes the copies of a topic's records, or returns `None` if none of its leaders has reported them.
    pub fn of(&self, topic: &Topic) -> Option<String> {
        let reported: Vec<_> = topic.partitions.iter().filter_map(|it| self.0.get(&it.leader?)).collect();
        let kinds: BTreeSet<_> = reported.iter().copied().collect();
        let counts: Vec<_> = kinds
            .iter()
            .filter_map(|kind| match kind {
                WalCopies::Count(count) => Some(count),
                WalCopies::StoreOnly => None,
            })
            .collect();
        let mut text = match counts[..] {
            [] if kinds.is_empty() => return None,
            [] => "those of the object store".to_owned(),
            [count] => format!("{count} in the WAL, then those of the object store"),
            [fewest, .., most] => format!("{fewest} to {most} in the WAL, then those of the object store"),
        };
        if counts.first() == Some(&&0) {
            text.push_str("; a leader has too few mirrors to accept writes");
        }
        if let unknown @ 1.. = topic.partitions.len() - reported.len() {
            text.push_str(&format!("; unknown for {unknown} of {} partitions", topic.partitions.len()));
        }
        Some(text)
    }
}

impl Client {
    /// Asks the leaders of `topics` for their copies. A broker that does not respond in time is omitted.
    #[boxed]
    pub async fn copies(&self, nodes: &[Node], topics: &[Topic]) -> Copies {
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        let leaders: BTreeSet<_> = partitions.filter_map(|partition| partition.leader).collect();
        let asked = nodes.iter().filter(|node| leaders.contains(&node.id));
        let queries = asked.map(|node| async move { Some((node.id, self.copies_at(&node.address).await?)) });
        Copies(join_all(queries).await.into_iter().flatten().collect())
    }

    async fn copies_at(&self, address: &str) -> Option<WalCopies> {
        let request = DescribeClusterRequest::default().with_unknown_tagged_field(COPIES_TAG, Bytes::new());
        let response = timeout(QUERY_LIMIT, self.to(address, &request)).await.ok()?.ok()?;
        match str::from_utf8(response.unknown_tagged_fields.get(&COPIES_TAG)?).ok()? {
            "" => Some(WalCopies::StoreOnly),
            count => count.parse().ok().map(WalCopies::Count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Partition;

    fn described(leaders: &[Option<i32>]) -> Option<String> {
        let copies = [WalCopies::Count(3), WalCopies::Count(2), WalCopies::Count(0), WalCopies::StoreOnly];
        let partitions = (0..).zip(leaders).map(|(index, leader)| Partition {
            index,
            leader: *leader,
            replicas: Vec::new(),
            in_sync: Vec::new(),
        });
        let topic =
            Topic { name: "t".to_owned(), id: None, is_internal: false, partitions: partitions.collect() };
        Copies((1..).zip(copies).collect()).of(&topic)
    }

    #[test]
    fn the_description_claims_only_what_the_leaders_have_reported() {
        let then = "in the WAL, then those of the object store";
        assert_eq!(described(&[Some(1), Some(1)]), Some(format!("3 {then}")));
        assert_eq!(described(&[Some(1), Some(2)]), Some(format!("2 to 3 {then}")));
        assert_eq!(
            described(&[Some(3)]),
            Some(format!("0 {then}; a leader has too few mirrors to accept writes"))
        );
        assert_eq!(described(&[Some(4)]).as_deref(), Some("those of the object store"));
        assert_eq!(
            described(&[Some(1), None, Some(9)]),
            Some(format!("3 {then}; unknown for 2 of 3 partitions"))
        );
        assert_eq!(described(&[None, Some(9)]), None);
    }
}
