//! Runs one worker for each table that this broker owns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Configs, Image, TablePhase, TopicChange};
use aquifer_runtime::Pool;
use aquifer_types::{LogIndex, TopicId};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::Notify;
use tokio::time::sleep;
use uuid::Uuid;

use crate::{Broker, owners, worker};

/// The time between two reviews of all tables, so that a burst of partition moves causes only one.
const REVIEW_PAUSE: Duration = Duration::from_millis(200);

struct Supervisor {
    broker: Arc<Broker>,
    /// The topics at the last review.
    topics: Image,
    /// The first ids of those that have `table.enable`.
    enabled: BTreeSet<TopicId>,
    started: BTreeMap<TopicId, Started>,
    workers: FuturesUnordered<BoxFuture<'static, TopicId>>,
    /// Starts with the first worker and outlives the last one, because it also runs the reads that workers share with consumers.
    threads: Option<Pool>,
}

struct Started {
    wake: Arc<Notify>,
    orders: Option<Orders>,
}

/// Everything whose change makes a worker begin its next turn early.
#[derive(PartialEq)]
struct Orders {
    configs: Option<Configs>,
    /// The id and the phase, and the entry of a pending resume.
    table: Option<(Uuid, TablePhase, Option<LogIndex>)>,
}

/// Runs until the metadata ends.
pub(crate) async fn run(broker: Arc<Broker>) {
    let mut changes = broker.parts.metadata.changes();
    let (topics, enabled, started, workers) = Default::default();
    let mut supervisor = Supervisor { broker, topics, enabled, started, workers, threads: None };
    loop {
        let reviewed = supervisor.review();
        let change = async {
            sleep(REVIEW_PAUSE).await;
            changes.wait_for(|image| relevant_changes(image) != reviewed).await.is_ok()
        };
        tokio::select! {
            biased;
            Some(topic) = supervisor.workers.next() => {
                supervisor.started.remove(&topic);
            }
            has_changed = change => if !has_changed { return },
        }
    }
}

fn relevant_changes(image: &Image) -> [LogIndex; 3] {
    [image.changed().topics, image.changed().brokers, image.tables_changed_at()]
}

impl Supervisor {
    /// Starts and wakes workers. A worker ends by itself, after the turn in which it has lost its table.
    fn review(&mut self) -> [LogIndex; 3] {
        let image = self.broker.image();
        self.follow_topics(&image);
        let tables = image.tables().map(|(topic, _)| topic);
        let all: BTreeSet<_> =
            tables.chain(self.enabled.iter().copied()).chain(self.started.keys().copied()).collect();
        for topic in all {
            let orders = self.orders(&image, topic);
            match self.started.get_mut(&topic) {
                Some(started) if started.orders != orders => {
                    started.orders = orders;
                    started.wake.notify_one();
                }
                None if orders.is_some() => self.start(topic, orders),
                _ => {}
            }
        }
        relevant_changes(&image)
    }

    fn follow_topics(&mut self, image: &Image) {
        for change in image.topic_changes(&self.topics) {
            if let TopicChange::Added(topic) | TopicChange::Updated { new: topic, .. } = change
                && topic.feeds_table()
            {
                self.enabled.insert(image.first_topic_id(topic.id));
            }
        }
        self.enabled.retain(|topic| owners::is_wanted(image, *topic));
        self.topics = image.only_topics();
    }

    /// `None` if this broker has no work for the topic.
    fn orders(&self, image: &Image, topic: TopicId) -> Option<Orders> {
        worker::is_ours(&self.broker, image, topic).then(|| Orders {
            configs: image.topic(image.present_topic_id(topic)).map(|topic| topic.configs.clone()),
            table: image.table(topic).map(|table| {
                (table.id, table.phase, (table.phase == TablePhase::Resuming).then_some(table.confirmed_at))
            }),
        })
    }

    fn start(&mut self, topic: TopicId, orders: Option<Orders>) {
        // Without threads of their own, tables still work, and only compete with the clients.
        let start_threads =
            || Pool::background_unless_simulated("aquifer-table").unwrap_or_else(|_| Pool::none());
        let (threads, wake) =
            (self.threads.get_or_insert_with(start_threads).clone(), Arc::new(Notify::new()));
        let work = worker::run(Arc::clone(&self.broker), topic, Arc::clone(&wake)).boxed();
        self.workers.push(Box::pin(async move { threads.run(work, || true).map(|()| topic).await }));
        self.started.insert(topic, Started { wake, orders });
    }
}
