//! Compares a view with those of the source's other brokers.
//!
//! A broker that is cut off from its controller keeps responding without errors. It names itself as the leader although it lacks its
//! successor's records, and it omits new topics and partitions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_kafka_client::Api;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use kafka_protocol::messages::MetadataRequest;
use tokio::time::timeout;

use super::{QUERY_LIMIT, SourceTopic, View, all_topics_request, metadata_request};
use crate::{ErrorKind, LinkError, Result, other};

/// How long a broker that does not respond delays a new view.
const CROSS_CHECK_LIMIT: Duration = Duration::from_secs(3);

impl SourceTopic {
    /// The partitions and leader epochs of a topic that was created again are not comparable.
    fn is_newer(&self, other: &Self) -> bool {
        !self.replaces(other.id)
            && (self.leaders.len() > other.leaders.len()
                || self.leaders.iter().zip(&other.leaders).any(|(this, other)| this.1 > other.1))
    }
}

impl View {
    /// Sends a request that every broker must answer to one of them.
    pub(crate) async fn ask<R: Api>(&self, address: &str, request: &R) -> Result<R::Response> {
        let response = timeout(QUERY_LIMIT, self.client.to(address, request)).await;
        let reason = match response.map(|it| it.map_err(LinkError::from)) {
            Err(_) => format!("{address} did not respond within {QUERY_LIMIT:?}"),
            Ok(Err(error)) if error.kind == ErrorKind::Unreachable => error.message,
            Ok(result) => return result,
        };
        Err(ErrorKind::Unreachable.error(format!(
            "the source's broker {reason}. Every broker that the source lists must respond, so repair this one, or wait until the \
             source no longer lists it"
        )))
    }

    /// Succeeds if every broker responds, and none has a newer view of these topics.
    pub(crate) async fn confirm_leaders(&self, topics: BTreeSet<&str>) -> Result<()> {
        if topics.is_empty() {
            return Ok(());
        }
        let request = metadata_request(&Vec::from_iter(topics), false);
        let confirm = async |address: &Arc<str>| match self.newer_at(address, &request).await? {
            Some(_) => Err(other("the source's brokers, partitions or leaders have changed")),
            None => Ok(()),
        };
        try_join_all(self.brokers.iter().map(confirm)).await.map(drop)
    }

    /// This view, or a newer one. A view that lists a broker that the `previous` one omits may come from that very broker, so the
    /// others are asked whether they list it. Those that disagree are asked for all topics, one at a time.
    pub(crate) async fn or_newer(self, previous: Option<&Self>) -> Self {
        if previous.is_some_and(|it| self.brokers.iter().all(|broker| it.brokers.contains(broker))) {
            return self;
        }
        let (this, no_topics) = (&self, &metadata_request(&[], false));
        let disagrees = |address: Arc<str>| async move {
            let theirs = timeout(CROSS_CHECK_LIMIT, this.view_at(&address, no_topics)).await.ok()?.ok()?;
            theirs.omits_brokers(&address, this).then_some(address)
        };
        let mut answers: FuturesUnordered<_> = self.brokers.iter().cloned().map(disagrees).collect();
        while let Some(answer) = answers.next().await {
            if let Some(address) = answer
                && let Ok(Some(newer)) = self.newer_at(&address, &all_topics_request()).await
            {
                return newer;
            }
        }
        drop(answers);
        self
    }

    async fn view_at(&self, address: &str, request: &MetadataRequest) -> Result<Self> {
        Self::new(self.client.clone(), self.ask(address, request).await?)
    }

    /// The view of the broker at `address`, if it is newer. The next view is then read from that broker.
    pub(crate) async fn newer_at(&self, address: &str, request: &MetadataRequest) -> Result<Option<Self>> {
        let newer = Some(self.view_at(address, request).await?).filter(|it| it.supersedes(address, self));
        Ok(newer.inspect(|_| self.client.prefer(address.to_owned())))
    }

    /// Whether this view, which is that of the broker at `address`, is newer than `other`.
    fn supersedes(&self, address: &str, other: &Self) -> bool {
        // An outdated view omits brokers too: those that have joined since.
        self.cluster == other.cluster
            && (self.has_newer_topic(other)
                || (self.omits_brokers(address, other) && !other.has_newer_topic(self)))
    }

    fn has_newer_topic(&self, other: &Self) -> bool {
        self.topics.iter().any(|(name, topic)| other.topics.get(name).is_some_and(|it| topic.is_newer(it)))
    }

    /// A broker that has just started lists no brokers, not even itself.
    fn omits_brokers(&self, address: &str, other: &Self) -> bool {
        self.brokers.iter().any(|it| **it == *address)
            && other.brokers.iter().any(|it| !self.brokers.contains(it))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use aquifer_kafka_client::{Client, ClientConfig};
    use aquifer_runtime::Random;
    use aquifer_types::TopicId;
    use tokio::time::Instant;

    use super::*;

    /// Each letter of `brokers` is an address. The only topic has a partition for each leader epoch.
    fn view(brokers: &str, topic_seed: u64, epochs: &[i32]) -> View {
        let topic = SourceTopic {
            id: TopicId(Random::seeded(topic_seed).uuid()),
            is_internal: false,
            replicas: 1,
            leaders: epochs.iter().map(|epoch| (None, *epoch)).collect(),
        };
        let config = ClientConfig::from_texts(&BTreeMap::new()).expect("the defaults are valid");
        View {
            client: Arc::new(Client::new(&config).expect("the defaults are valid")),
            cluster: String::new(),
            read_at: Instant::now(),
            brokers: brokers.chars().map(|it| it.to_string().into()).collect(),
            topics: BTreeMap::from([("t".to_owned(), topic)]),
        }
    }

    #[test]
    fn a_newer_view_has_newer_leaders_or_more_partitions_or_fewer_brokers() {
        let ours = view("ab", 1, &[3, 4]);
        for (theirs, is_newer, case) in [
            (view("ab", 1, &[3, 4]), false, "the same view"),
            (view("ab", 1, &[3, 5]), true, "a new leader"),
            (view("ab", 1, &[3, 4, 0]), true, "a new partition"),
            (view("ab", 2, &[9, 9, 9]), false, "another topic of the same name"),
            (view("b", 1, &[3, 4]), true, "a broker that leads nothing has left"),
            (view("b", 1, &[3, 3]), false, "an outdated broker misses one that has joined"),
            (view("", 1, &[3, 4]), false, "a broker that has just started"),
        ] {
            assert_eq!(theirs.supersedes("b", &ours), is_newer, "{case}");
        }
    }
}
