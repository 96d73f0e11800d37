//! [`Transactions`] validates requests, and passes them to the coordinator of the transactional id.

use std::{fmt, sync::Arc};

use aquifer_client::MetadataClient;
use aquifer_coordinator::{Coordinator, OFFSETS_TOPIC, OffsetsLog, Parts, partition_for};
use aquifer_image::features::TRANSACTION_VERSION;
use aquifer_partition::{ProducerView, VerificationGuard};
use aquifer_peer::{Listener, Peers};
use aquifer_record::Compression;
use aquifer_runtime::TaskGroup;
use aquifer_types::NodeId;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::{
    ListedTransaction, Partitions, TRANSACTIONS_TOPIC, TransactionConfig, TransactionError,
    calls::{Calls, VerifyRequest},
    event::{Answer, ProducerOutcome, Query, Request, Response, View},
    marker_sender::MarkerSender,
    marker_writer::MarkerWriter,
    owners::Owners,
    producer_ids::ProducerIds,
    shard::TransactionShard,
    transaction::{Producer, Protocol, Transaction},
};

/// Names in records have 16 bits for their length; newer wire versions have no limit of their own.
const MAX_ID_BYTES: usize = 16 * 1024;

/// The transactions that this node coordinates, and access to the coordinators on other nodes. Cheap to
/// clone.
#[derive(Clone)]
pub struct Transactions(Arc<Inner>);

struct Inner {
    config: Arc<TransactionConfig>,
    node: NodeId,
    metadata: MetadataClient,
    producer_ids: ProducerIds,
    calls: Calls,
}

impl Transactions {
    /// Coordinates the transactional ids of every `__transaction_state` partition that the node leads, until
    /// `tasks` stops. The FindCoordinator handler creates that topic on first use. `port` connects to the
    /// other brokers, if there are any.
    pub fn start(
        config: TransactionConfig,
        parts: Parts,
        offsets: impl OffsetsLog + 'static,
        port: Option<(&Peers, &Listener)>,
        tasks: &TaskGroup,
    ) -> Self {
        let config = Arc::new(config);
        let (node, metadata, partitions) = (parts.node, parts.metadata.clone(), parts.partitions.clone());
        let settings = Arc::clone(&config);
        let empty = move || TransactionShard::new(Arc::clone(&settings));
        let coordinator = Coordinator::start(TRANSACTIONS_TOPIC, Compression::None, parts, empty, tasks);
        let calls = Calls {
            node,
            peers: port.map(|(peers, _)| peers.clone()),
            writer: MarkerWriter { partitions: partitions.clone(), offsets: Arc::new(offsets) },
            owners: Owners(coordinator),
        };
        if let Some((_, listener)) = port {
            calls.serve(listener);
        }
        MarkerSender { calls: calls.clone(), metadata: metadata.clone(), partitions }.start(tasks);
        Self(Arc::new(Inner { config, node, metadata, producer_ids: ProducerIds::default(), calls }))
    }

    /// Allocates a unique producer id.
    ///
    /// # Errors
    /// The quorum did not allocate ids. A retry may succeed.
    pub fn producer_id(&self) -> BoxFuture<'_, Result<i64, String>> {
        Box::pin(async move { self.0.producer_ids.next(self.0.node, &self.0.metadata).await })
    }

    /// Handles InitProducerId with a transactional id. `expected` is the previous identity of a producer that
    /// recovers from an error.
    pub fn init<'a>(
        &'a self,
        id: &'a str,
        timeout_ms: i32,
        expected: Option<Producer>,
    ) -> BoxFuture<'a, Result<Producer, TransactionError>> {
        Box::pin(async move {
            check(id)?;
            if !(1..=self.0.config.max_timeout_ms).contains(&timeout_ms) {
                return Err(TransactionError::InvalidTimeout);
            }
            let init = |new_id| Request::Init { id: id.to_owned(), expected, timeout_ms, new_id };
            self.with_new_id(id, init).await
        })
    }

    /// AddPartitionsToTxn of a client.
    pub fn join<'a>(
        &'a self,
        id: &'a str,
        producer: Producer,
        partitions: Partitions,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            check(id)?;
            let (id, protocol) = (id.to_owned(), Protocol::One);
            self.0.calls.owners.join(Request::Join { id, producer, partitions, protocol }).await
        })
    }

    /// AddOffsetsToTxn: the group's partition of `__consumer_offsets` joins the transaction.
    pub async fn join_group(
        &self,
        id: &str,
        producer: Producer,
        group_id: &str,
    ) -> Result<(), TransactionError> {
        self.join(id, producer, self.partition_of_group(group_id)?).await
    }

    /// Handles EndTxn. Once the decision is durable, returns the producer id and epoch for the next
    /// transaction. The markers are written afterwards.
    pub fn end<'a>(
        &'a self,
        id: &'a str,
        producer: Producer,
        commit: bool,
        protocol: Protocol,
    ) -> BoxFuture<'a, Result<Producer, TransactionError>> {
        Box::pin(async move {
            check(id)?;
            let end = |new_id| Request::End { id: id.to_owned(), producer, commit, protocol, new_id };
            self.with_new_id(id, end).await
        })
    }

    /// Verifies with the local or remote coordinator that partitions belong to the transaction. With `join`,
    /// missing partitions are added. A leader calls this before it appends a batch, and passes the result to
    /// the append.
    pub fn admit<'a>(
        &'a self,
        id: &'a str,
        producer: Producer,
        partitions: Partitions,
        join: bool,
    ) -> BoxFuture<'a, Result<VerificationGuard, TransactionError>> {
        Box::pin(async move {
            check(id)?;
            let image = self.0.metadata.image();
            let topic = image.topic_by_name(TRANSACTIONS_TOPIC).ok_or(TransactionError::NotAvailable)?;
            let index = partition_for(id, topic.partition_count.unsigned_abs());
            let leader = image.partition(topic.id, index).and_then(|partition| partition.leader);
            let node = leader.ok_or(TransactionError::NotAvailable)?;
            let join = join.then_some(Protocol::Two);
            let request = VerifyRequest { id: id.to_owned(), producer, partitions, join };
            let until = Instant::now() + self.0.config.join_backoff_max;
            loop {
                let moment = || self.0.calls.writer.partitions.verification_guard();
                let asked_at = moment();
                let answer = self.0.calls.member(node, request.clone()).await;
                // A joining request may have waited for the previous transaction's markers. This
                // transaction's own markers will carry a newer epoch, which rejects any batch that arrives
                // after them.
                let admitted = answer.map(|()| if request.join.is_some() { moment() } else { asked_at });
                let pause = self.0.config.join_backoff;
                if admitted != Err(TransactionError::ConcurrentTransactions) || Instant::now() + pause > until
                {
                    self.0.calls.writer.partitions.wait_for_cut().await;
                    return admitted;
                }
                sleep(pause).await;
            }
        })
    }

    /// Whether leaders ask the coordinator before they append: `transaction.partition.verification.enable`.
    pub fn verifies_partitions(&self) -> bool {
        self.0.config.verify_partitions
    }

    /// DescribeTransactions, one transactional id.
    pub fn describe<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Transaction, TransactionError>> {
        Box::pin(async move {
            check(id)?;
            match self.0.calls.owners.0.run_query(id, Query::Describe(id.to_owned())).await? {
                View::Describe(found) => found.map(|found| *found).ok_or(TransactionError::NotFound),
                other => unreachable!("the response does not match the request: {other:?}"),
            }
        })
    }

    /// DescribeProducers for a partition that another broker leads.
    ///
    /// # Errors
    /// The request to `leader` failed.
    pub fn producers_at<'a>(
        &'a self,
        leader: NodeId,
        topic: &'a str,
        index: i32,
    ) -> BoxFuture<'a, Result<Vec<ProducerView>, String>> {
        Box::pin(async move { self.0.calls.producers(leader, topic, index).await })
    }

    /// ListTransactions: every transactional id that this node coordinates.
    pub fn list(&self) -> BoxFuture<'_, Result<Vec<ListedTransaction>, TransactionError>> {
        Box::pin(async move {
            let listed = self.0.calls.owners.0.query_all_owners(|| Query::List).await?;
            let each = listed.into_iter().flat_map(|view| match view {
                View::List(listed) => listed,
                other => unreachable!("the response does not match the request: {other:?}"),
            });
            Ok(each.collect())
        })
    }

    /// How producers are to end transactions, by the cluster's level of `transaction.version`.
    pub fn protocol(&self) -> Protocol {
        Protocol::of_level(self.0.metadata.image().feature(TRANSACTION_VERSION))
    }

    /// The number of hanging transactions in this node's partitions. They have been open longer than the
    /// maximum timeout, and block `read_committed` consumers.
    pub fn hanging(&self) -> usize {
        let TransactionConfig { max_timeout_ms, abort_interval_ms, .. } = *self.0.config;
        // The coordinator detects an overdue transaction within one interval, and ends it within another.
        let idle_ms = i64::from(max_timeout_ms).saturating_add(abort_interval_ms.saturating_mul(2));
        let partitions = self.0.calls.writer.partitions.open();
        partitions.iter().map(|partition| partition.idle_transactions(idle_ms)).sum()
    }

    /// How many partitions of `__transaction_state` this node leads whose transactions it has not read yet.
    pub fn still_loading(&self) -> usize {
        self.0.calls.owners.0.still_loading()
    }

    fn partition_of_group(&self, group_id: &str) -> Result<Partitions, TransactionError> {
        let index =
            self.0.calls.writer.offsets.partition_of(group_id).ok_or(TransactionError::NotAvailable)?;
        Ok(Partitions::from([(OFFSETS_TOPIC.to_owned(), [index].into())]))
    }

    /// Sends a request to the owner, and repeats it with a new producer id if necessary.
    async fn with_new_id(
        &self,
        id: &str,
        request: impl Fn(Option<i64>) -> Request,
    ) -> Result<Producer, TransactionError> {
        match self.producer(id, request(None)).await? {
            ProducerOutcome::Done(producer) => return Ok(producer),
            ProducerOutcome::NeedsId => {}
        }
        let new_id = self.producer_id().await.map_err(|reason| {
            tracing::info!(reason, "could not allocate producer ids from the metadata quorum");
            TransactionError::NotAvailable
        })?;
        match self.producer(id, request(Some(new_id))).await? {
            ProducerOutcome::Done(producer) => Ok(producer),
            ProducerOutcome::NeedsId => unreachable!("it has one"),
        }
    }

    async fn producer(&self, id: &str, request: Request) -> Answer<Producer> {
        match self.0.calls.owners.ask(id, request).await? {
            Response::Init(answer) | Response::End(answer) => answer,
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }
}

impl fmt::Debug for Transactions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transactions").field("node", &self.0.node).finish_non_exhaustive()
    }
}

fn check(id: &str) -> Result<(), TransactionError> {
    if id.is_empty() || id.len() > MAX_ID_BYTES { Err(TransactionError::InvalidRequest) } else { Ok(()) }
}
