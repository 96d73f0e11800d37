//! Transactions, with the request versions of the oldest and the newest clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_access::{Authorizer, Operation, Requester, Resource};
use aquifer_record::Batches;
use aquifer_server::ServerConfig;
use aquifer_types::NodeId;
use futures::FutureExt;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;
use uuid::Uuid;

use crate::client::{Client, fetch, produce, text, topic, transactional_batch};
use crate::node::{Node, Setup, open_store};

/// Versions that a client sends.
#[derive(Clone, Copy)]
struct Versions {
    produce: i16,
    end: i16,
    commit: i16,
}

/// librdkafka's, and those of a client that knows KIP-890.
const OLD: Versions = Versions { produce: 7, end: 1, commit: 3 };
const NEW: Versions = Versions { produce: 12, end: 5, commit: 5 };

type Producer = (i64, i16);

pub(crate) fn id() -> TransactionalId {
    TransactionalId(text("tx"))
}

/// Initializes the transactional id, once its previous transaction has ended.
pub(crate) async fn init(client: &mut Client) -> Producer {
    let find = FindCoordinatorRequest::default().with_key_type(1).with_key(text("tx"));
    assert_eq!(client.call(2, &find).await.error_code, 0);
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(id()))
        .with_transaction_timeout_ms(60_000);
    loop {
        let response = client.call(4, &request).await;
        match Code::try_from_code(response.error_code) {
            None => return (response.producer_id.0, response.producer_epoch),
            Some(Code::ConcurrentTransactions | Code::CoordinatorLoadInProgress | Code::NotCoordinator) => {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Some(code) => panic!("{code:?}"),
        }
    }
}

pub(crate) async fn add(client: &mut Client, (producer, epoch): Producer, partition: i32) -> i16 {
    let asked = AddPartitionsToTxnTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id())
        .with_v3_and_below_producer_id(ProducerId(producer))
        .with_v3_and_below_producer_epoch(epoch)
        .with_v3_and_below_topics(vec![asked]);
    loop {
        let mut response = client.call(0, &request).await;
        let code =
            response.results_by_topic_v3_and_below.remove(0).results_by_partition[0].partition_error_code;
        if code != Code::ConcurrentTransactions.code() {
            return code;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn send(
    client: &mut Client,
    version: i16,
    producer: Producer,
    sequence: i32,
    value: &str,
) -> i16 {
    let records = transactional_batch(producer, sequence, value);
    let request = produce(version, "t", Uuid::nil(), 0, -1, records).with_transactional_id(Some(id()));
    client.call(version, &request).await.responses[0].partition_responses[0].error_code
}

pub(crate) async fn end(
    client: &mut Client,
    version: i16,
    producer: Producer,
    commit: bool,
) -> Result<Producer, Code> {
    let request = EndTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(ProducerId(producer.0))
        .with_producer_epoch(producer.1)
        .with_committed(commit);
    let response = client.call(version, &request).await;
    match Code::try_from_code(response.error_code) {
        Some(code) => Err(code),
        None if version >= 5 => Ok((response.producer_id.0, response.producer_epoch)),
        None => Ok(producer),
    }
}

/// The records that a `read_committed` consumer reads once no transaction is open.
async fn committed(client: &mut Client) -> Vec<String> {
    let request = fetch(12, "t", Uuid::nil(), 0).with_isolation_level(1);
    loop {
        let data = client.call(12, &request).await.responses.remove(0).partitions.remove(0);
        if data.last_stable_offset < data.high_watermark {
            tokio::time::sleep(Duration::from_millis(20)).await;
            continue;
        }
        let mut aborted: Vec<_> = data.aborted_transactions.unwrap_or_default();
        aborted.sort_by_key(|transaction| transaction.first_offset);
        let mut values = Vec::new();
        for batch in Batches::new(data.records.unwrap_or_default()) {
            let (header, batch) = batch.expect("whole");
            if header.is_control() {
                if let Some(ended) = aborted.iter().position(|it| it.producer_id.0 == header.producer_id)
                    && aborted[ended].first_offset < header.base_offset
                {
                    aborted.remove(ended);
                }
                continue;
            }
            let is_aborted = aborted
                .iter()
                .any(|it| it.producer_id.0 == header.producer_id && it.first_offset <= header.base_offset);
            if !is_aborted {
                let records = aquifer_record::Records::new(&batch).expect("readable");
                let value = |record: aquifer_record::Record| record.value.expect("one").to_vec();
                values.extend(
                    records.map(|record| String::from_utf8(value(record.expect("whole"))).expect("text")),
                );
            }
        }
        return values;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_may_begin_while_the_markers_of_the_previous_one_are_written() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    let mut producer = init(&mut client).await;
    for transaction in 0..100 {
        let code = send(&mut client, NEW.produce, producer, 0, "soon").await;
        assert_eq!(code, 0, "transaction {transaction}");
        producer = end(&mut client, NEW.end, producer, true).await.expect("ended");
    }
    assert_eq!(committed(&mut client).await.len(), 100);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn committed_records_are_read_and_aborted_ones_are_not() {
    for versions in [OLD, NEW] {
        let node = Node::start().await;
        let mut client = node.client();
        client.create("t", 1).await;
        let mut producer = init(&mut client).await;
        let mut sequence = 0;
        for (value, commit) in [("one", true), ("two", false), ("three", true)] {
            if versions.produce < 12 {
                assert_eq!(add(&mut client, producer, 0).await, 0);
            }
            assert_eq!(send(&mut client, versions.produce, producer, sequence, value).await, 0, "{value}");
            let next = end(&mut client, versions.end, producer, commit).await.expect("ended");
            sequence = if next == producer { sequence + 1 } else { 0 };
            producer = next;
        }
        assert_eq!(committed(&mut client).await, ["one", "three"]);
        node.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_batch_for_a_partition_outside_the_transaction_is_refused() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    let producer = init(&mut client).await;
    assert_eq!(send(&mut client, 10, producer, 0, "late").await, Code::InvalidTxnState.code());
    assert_eq!(send(&mut client, 11, producer, 0, "late").await, Code::TransactionAbortable.code());
    assert_eq!(client.fetch("t", 0).await.high_watermark, 0, "nothing was appended");
    let old = producer;
    let new = init(&mut client).await;
    assert_eq!(new, (old.0, old.1 + 1));
    assert_eq!(send(&mut client, 12, old, 0, "fenced").await, Code::InvalidProducerEpoch.code());
    assert_eq!(add(&mut client, old, 0).await, Code::InvalidProducerEpoch.code(), "as old clients know it");
    assert_eq!(end(&mut client, 2, old, true).await, Err(Code::ProducerFenced));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn offsets_can_be_added_before_any_client_has_used_a_group() {
    let node = Node::start().await;
    let mut client = node.client();
    let producer = init(&mut client).await;
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(ProducerId(producer.0))
        .with_producer_epoch(producer.1)
        .with_group_id(GroupId(text("g")));
    assert_eq!(client.call(0, &request).await.error_code, 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn transactional_offsets_become_visible_when_the_transaction_commits() {
    for versions in [OLD, NEW] {
        let node = Node::start().await;
        let mut client = node.client();
        client.create("t", 1).await;
        let find = FindCoordinatorRequest::default().with_key(text("g"));
        assert_eq!(client.call(2, &find).await.error_code, 0);
        let producer = init(&mut client).await;
        if versions.commit < 5 {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(id())
                .with_producer_id(ProducerId(producer.0))
                .with_producer_epoch(producer.1)
                .with_group_id(GroupId(text("g")));
            assert_eq!(client.call(0, &request).await.error_code, 0);
        }
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(7);
        let asked =
            TxnOffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
        let request = TxnOffsetCommitRequest::default()
            .with_transactional_id(id())
            .with_group_id(GroupId(text("g")))
            .with_producer_id(ProducerId(producer.0))
            .with_producer_epoch(producer.1)
            .with_topics(vec![asked]);
        let response = client.call(versions.commit, &request).await;
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        assert_eq!(offset(&mut client, true).await, (-1, Code::UnstableOffsetCommit.code()));
        assert_eq!(offset(&mut client, false).await, (-1, 0));
        end(&mut client, versions.end, producer, true).await.expect("committed");
        while offset(&mut client, true).await.1 != 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(offset(&mut client, true).await, (7, 0));
        node.stop().await;
    }
}

/// The group's offset and its error code.
async fn offset(client: &mut Client, require_stable: bool) -> (i64, i16) {
    let asked = OffsetFetchRequestTopic::default().with_name(topic("t")).with_partition_indexes(vec![0]);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(Some(vec![asked]))
        .with_require_stable(require_stable);
    let partition = client.call(7, &request).await.topics.remove(0).partitions.remove(0);
    (partition.committed_offset, partition.error_code)
}

#[tokio::test(start_paused = true)]
async fn transactions_are_described_and_listed() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    let producer = init(&mut client).await;
    assert_eq!(send(&mut client, 12, producer, 0, "open").await, 0);
    let describe = DescribeTransactionsRequest::default()
        .with_transactional_ids(vec![id(), TransactionalId(text("unknown"))]);
    let described = client.call(0, &describe).await.transaction_states;
    let open = &described[0];
    assert_eq!((open.transaction_state.as_str(), open.producer_id.0), ("Ongoing", producer.0));
    assert_eq!((open.topics[0].topic.as_str(), &open.topics[0].partitions[..]), ("t", &[0][..]));
    assert_eq!(described[1].error_code, Code::TransactionalIdNotFound.code());
    let list = ListTransactionsRequest::default().with_state_filters(vec![text("Ongoing"), text("Sleeping")]);
    let listed = client.call(0, &list).await;
    assert_eq!(listed.unknown_state_filters, [text("Sleeping")]);
    assert_eq!(listed.transaction_states[0].transactional_id, id());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn transactional_producers_get_a_fatal_error_until_the_feature_is_enabled() {
    let node = Node::start_as(Setup { features: Vec::new(), ..Setup::default() }).await;
    let mut client = node.client();
    let find = FindCoordinatorRequest::default().with_key_type(1).with_key(text("tx"));
    let refused = client.call(2, &find).await;
    assert_eq!(refused.error_code, Code::TransactionalIdAuthorizationFailed.code());
    assert!(refused.error_message.expect("a reason").contains("aquifer feature upgrade --all"));
    let request = InitProducerIdRequest::default().with_transactional_id(Some(id()));
    assert_eq!(client.call(4, &request).await.error_code, Code::TransactionalIdAuthorizationFailed.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_operator_finds_and_aborts_a_hanging_transaction() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    let producer = init(&mut client).await;
    assert_eq!(add(&mut client, producer, 0).await, 0);
    assert_eq!(send(&mut client, OLD.produce, producer, 0, "hangs").await, 0);

    let asked = describe_producers_request::TopicRequest::default()
        .with_name(topic("t"))
        .with_partition_indexes(vec![0]);
    let describe = DescribeProducersRequest::default().with_topics(vec![asked]);
    let described = client.call(0, &describe).await.topics.remove(0).partitions.remove(0);
    let state = &described.active_producers[0];
    assert_eq!(
        (state.producer_id.0, state.current_txn_start_offset, state.coordinator_epoch),
        (producer.0, 0, -1)
    );

    let partitions = write_txn_markers_request::WritableTxnMarkerTopic::default()
        .with_name(topic("t"))
        .with_partition_indexes(vec![0, 9]);
    let marker = write_txn_markers_request::WritableTxnMarker::default()
        .with_producer_id(ProducerId(producer.0))
        .with_producer_epoch(producer.1)
        .with_topics(vec![partitions]);
    let abort = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let written = client.call(1, &abort).await.markers.remove(0).topics.remove(0).partitions;
    let codes: Vec<_> = written.iter().map(|partition| partition.error_code).collect();
    assert_eq!(codes, [0, Code::UnknownTopicOrPartition.code()]);
    assert!(committed(&mut client).await.is_empty());
    node.stop().await;
}

/// Allows everything, and counts the checks for Write permission.
#[derive(Debug, Default)]
struct WriteChecks {
    topics: AtomicUsize,
    transactional_ids: AtomicUsize,
}

impl WriteChecks {
    fn take(&self) -> (usize, usize) {
        (self.topics.swap(0, Ordering::Relaxed), self.transactional_ids.swap(0, Ordering::Relaxed))
    }
}

impl Authorizer for WriteChecks {
    fn allows(&self, _: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        let counter = match (operation, resource) {
            (Operation::Write, Resource::Topic(_)) => &self.topics,
            (Operation::Write, Resource::TransactionalId(_)) => &self.transactional_ids,
            _ => return true,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        true
    }

    fn is_unlimited(&self, _: Requester<'_>) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn a_transactional_produce_authorizes_each_resource_once() {
    let checks = Arc::new(WriteChecks::default());
    let node = Node::start_as(Setup { authorizer: checks.clone(), ..Setup::default() }).await;
    let mut client = node.client();
    client.create("t", 1).await;
    let producer = init(&mut client).await;
    checks.take();
    // The first batch waits for the coordinator; the second is appended immediately.
    for sequence in 0..2 {
        assert_eq!(send(&mut client, NEW.produce, producer, sequence, "once").await, 0);
        assert_eq!(checks.take(), (1, 1), "batch {sequence}");
    }
    node.stop().await;
}

async fn connect_as(node: &Node, software: &str) -> Client {
    let mut client = node.client();
    let versions = ApiVersionsRequest::default().with_client_software_name(text(software));
    client.call(3, &versions.with_client_software_version(text("2.16.0"))).await;
    client
}

/// Whether the broker closes a connection that is silent after AddOffsetsToTxn. The transaction must commit in either case.
async fn is_woken(node: &Node, software: &str) -> bool {
    let mut client = connect_as(node, software).await;
    let producer = init(&mut client).await;
    let request = AddOffsetsToTxnRequest::default()
        .with_transactional_id(id())
        .with_producer_id(ProducerId(producer.0))
        .with_producer_epoch(producer.1)
        .with_group_id(GroupId(text("g")));
    assert_eq!(client.call(0, &request).await.error_code, 0);
    assert_eq!(add(&mut client, producer, 0).await, 0);
    let is_closed = tokio::time::timeout(Duration::from_secs(10), client.reply()).await == Ok(None);
    assert_eq!(end(&mut node.client(), OLD.end, producer, true).await, Ok(producer));
    is_closed
}

#[tokio::test(start_paused = true)]
async fn librdkafka_is_woken_if_it_stalls_after_a_change_of_the_brokers() {
    let node = Node::start().await;
    node.client().create("t", 1).await;
    assert!(is_woken(&node, "librdkafka").await);
    assert!(!is_woken(&node, "apache-kafka-java").await);
    tokio::time::sleep(Duration::from_secs(15 * 60)).await;
    assert!(!is_woken(&node, "librdkafka").await);
    node.metadata.propose(crate::reassignments::registration(2).starting()).await.expect("registers");
    assert!(is_woken(&node, "confluent-kafka-go").await);
    node.stop().await;
}

/// Whether the list of brokers is held back, and then arrives together with the response to a later coordinator lookup.
async fn waits_for_a_lookup(client: &mut Client) -> bool {
    let brokers = client.send(12, &MetadataRequest::default().with_topics(Some(Vec::new()))).await;
    if tokio::time::timeout(Duration::from_millis(5), client.reply()).await.is_ok() {
        return false;
    }
    let lookup = client.send(2, &FindCoordinatorRequest::default().with_key(text("g"))).await;
    assert_eq!(client.receive::<MetadataRequest>(12, brokers).await.brokers.len(), 2);
    let found = client.receive::<FindCoordinatorRequest>(2, lookup).now_or_never();
    assert_eq!(found.map(|response| response.error_code), Some(0));
    true
}

#[tokio::test(start_paused = true)]
async fn librdkafka_gets_its_coordinator_before_it_closes_its_bootstrap_connection() {
    let store = Some(open_store("memory://").await);
    let founder = Node::start_as(Setup { store: store.clone(), ..Setup::default() }).await;
    founder.client().call(2, &FindCoordinatorRequest::default().with_key(text("g"))).await;
    let (config, cluster) = (ServerConfig::new(NodeId(2)), Some(founder.metadata.clone()));
    let node = Node::start_as(Setup { store, config, cluster, ..Setup::default() }).await;
    assert!(!waits_for_a_lookup(&mut connect_as(&founder, "librdkafka").await).await);
    let mut client = connect_as(&node, "librdkafka").await;
    assert!(waits_for_a_lookup(&mut client).await);
    assert!(!waits_for_a_lookup(&mut client).await);
    assert!(!waits_for_a_lookup(&mut connect_as(&node, "apache-kafka-java").await).await);
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(!waits_for_a_lookup(&mut connect_as(&node, "librdkafka").await).await);
    node.stop().await;
    founder.stop().await;
}
