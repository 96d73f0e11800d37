//! Each API requires the same permission as in Kafka, and returns its own error code without that permission.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_access::Operation::{self, *};
use aquifer_access::{Authorizer, Requester, Resource};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::*;
use kafka_protocol::messages::{
    add_partitions_to_txn_request as add, alter_configs_request as alter, create_acls_request,
    create_partitions_request as partitions, create_topics_request as create, delete_acls_request,
    delete_records_request as records, delete_topics_request as delete, describe_configs_request as configs,
    describe_producers_request as producers, describe_topic_partitions_request as describe,
    elect_leaders_request as elect, list_offsets_request as offsets, metadata_request as metadata,
    offset_commit_request as commit, offset_for_leader_epoch_request as epochs,
    txn_offset_commit_request as txn_commit,
};
use parking_lot::Mutex;
use uuid::Uuid;

use crate::client::{Client, batch, fetch, produce, text, topic, transactional_batch};
use crate::node::{Node, Setup};

/// Grants exactly the listed permissions to every client.
#[derive(Debug, Default)]
pub(crate) struct Rights(Mutex<BTreeSet<String>>);

impl Rights {
    pub(crate) fn set(&self, rights: &[(Operation, Resource<'_>)]) {
        let rights = rights.iter().map(|right| format!("{right:?}")).collect();
        *self.0.lock() = rights;
    }
}

impl Authorizer for Rights {
    fn allows(&self, _: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        let right = format!("{:?}", (operation, resource));
        self.0.lock().contains(&right)
    }

    fn is_unlimited(&self, _: Requester<'_>) -> bool {
        false
    }
}

async fn guarded() -> (Node, Arc<Rights>, Client) {
    let rights = Arc::new(Rights::default());
    let node = Node::start_as(Setup { authorizer: rights.clone(), ..Setup::default() }).await;
    let client = node.client();
    (node, rights, client)
}

const T: Resource<'static> = Resource::Topic("t");

/// Asserts that a request is denied without a permission, and is not denied with it.
macro_rules! needs {
    ($node:ident, $operation:expr, $resource:expr, $code:ident, $version:expr, $request:expr, $codes:expr) => {{
        let (rights, client) = (&$node.1, &mut $node.2);
        let everything: Vec<_> =
            [Resource::Cluster, T, Resource::Group("g"), Resource::TransactionalId("tx")]
                .into_iter()
                .flat_map(|resource| {
                    resource.operations().iter().map(move |operation| (*operation, resource))
                })
                .collect();
        let needed = ($operation, $resource);
        let others: Vec<_> = everything.iter().copied().filter(|right| *right != needed).collect();
        rights.set(&others);
        let refused = $codes(client.call($version, &$request).await);
        let what = format!("{needed:?} for {}", std::any::type_name_of_val(&$request));
        assert_eq!(refused, Code::$code.code(), "without {what}");
        rights.set(&everything);
        let allowed = $codes(client.call($version, &$request).await);
        assert_ne!(allowed, Code::$code.code(), "with {what}");
    }};
}

#[tokio::test(start_paused = true)]
async fn each_topic_api_needs_its_permission() {
    let mut node = guarded().await;
    node.1.set(&[(Create, Resource::Cluster), (Create, T), (DescribeConfigs, T)]);
    let id = node.2.create("t", 1).await;
    let by_name = |name: &str| metadata::MetadataRequestTopic::default().with_name(Some(topic(name)));
    needs!(
        node,
        Describe,
        T,
        TopicAuthorizationFailed,
        9,
        { MetadataRequest::default().with_topics(Some(vec![by_name("t")])) },
        |r: MetadataResponse| r.topics[0].error_code
    );
    needs!(
        node,
        Describe,
        T,
        TopicAuthorizationFailed,
        12,
        {
            let asked = metadata::MetadataRequestTopic::default().with_name(None).with_topic_id(id);
            MetadataRequest::default().with_topics(Some(vec![asked]))
        },
        |r: MetadataResponse| r.topics[0].error_code
    );
    needs!(
        node,
        Describe,
        T,
        TopicAuthorizationFailed,
        0,
        {
            let asked = describe::TopicRequest::default().with_name(topic("t"));
            DescribeTopicPartitionsRequest::default().with_topics(vec![asked])
        },
        |r: DescribeTopicPartitionsResponse| r.topics[0].error_code
    );
    needs!(
        node,
        Write,
        T,
        TopicAuthorizationFailed,
        9,
        { produce(9, "t", id, 0, -1, batch(&["a"])) },
        |r: ProduceResponse| r.responses[0].partition_responses[0].error_code
    );
    needs!(
        node,
        Write,
        T,
        TopicAuthorizationFailed,
        13,
        { produce(13, "t", id, 0, -1, batch(&["a"])) },
        |r: ProduceResponse| r.responses[0].partition_responses[0].error_code
    );
    needs!(node, Read, T, TopicAuthorizationFailed, 12, { fetch(12, "t", id, 0) }, |r: FetchResponse| r
        .responses[0]
        .partitions[0]
        .error_code);
    needs!(node, Read, T, TopicAuthorizationFailed, 13, { fetch(13, "t", id, 0) }, |r: FetchResponse| r
        .responses[0]
        .partitions[0]
        .error_code);
    needs!(
        node,
        Describe,
        T,
        TopicAuthorizationFailed,
        5,
        {
            let asked = offsets::ListOffsetsPartition::default().with_timestamp(-1);
            let asked =
                offsets::ListOffsetsTopic::default().with_name(topic("t")).with_partitions(vec![asked]);
            ListOffsetsRequest::default().with_topics(vec![asked])
        },
        |r: ListOffsetsResponse| r.topics[0].partitions[0].error_code
    );
    let asked = epochs::OffsetForLeaderPartition::default().with_current_leader_epoch(-1);
    let asked = epochs::OffsetForLeaderTopic::default().with_topic(topic("t")).with_partitions(vec![asked]);
    let asked = OffsetForLeaderEpochRequest::default().with_topics(vec![asked]);
    let refused = Code::TopicAuthorizationFailed.code();
    // Brokers ask about all topics.
    for (right, code) in [((Read, T), refused), ((Describe, T), 0), ((ClusterAction, Resource::Cluster), 0)] {
        node.1.set(&[right]);
        let told = node.2.call(4, &asked).await.topics.remove(0).partitions[0].error_code;
        assert_eq!(told, code, "{right:?}");
    }
    needs!(
        node,
        Read,
        T,
        TopicAuthorizationFailed,
        0,
        {
            let asked =
                producers::TopicRequest::default().with_name(topic("t")).with_partition_indexes(vec![0]);
            DescribeProducersRequest::default().with_topics(vec![asked])
        },
        |r: DescribeProducersResponse| r.topics[0].partitions[0].error_code
    );
    needs!(
        node,
        Delete,
        T,
        TopicAuthorizationFailed,
        2,
        {
            let asked = records::DeleteRecordsPartition::default().with_offset(0);
            let asked =
                records::DeleteRecordsTopic::default().with_name(topic("t")).with_partitions(vec![asked]);
            DeleteRecordsRequest::default().with_topics(vec![asked])
        },
        |r: DeleteRecordsResponse| r.topics[0].partitions[0].error_code
    );
    needs!(
        node,
        Alter,
        T,
        TopicAuthorizationFailed,
        3,
        {
            let asked = partitions::CreatePartitionsTopic::default().with_name(topic("t")).with_count(1);
            CreatePartitionsRequest::default().with_topics(vec![asked.with_assignments(None)])
        },
        |r: CreatePartitionsResponse| r.results[0].error_code
    );
    needs!(
        node,
        Read,
        T,
        TopicAuthorizationFailed,
        9,
        {
            let asked = commit::OffsetCommitRequestPartition::default().with_committed_offset(7);
            let asked = commit::OffsetCommitRequestTopic::default()
                .with_name(topic("t"))
                .with_partitions(vec![asked]);
            OffsetCommitRequest::default().with_group_id(GroupId(text("g"))).with_topics(vec![asked])
        },
        |r: OffsetCommitResponse| r.topics[0].partitions[0].error_code
    );
    for (kind, name, resource, refused) in [
        (2, "t", T, Code::TopicAuthorizationFailed),
        (4, "1", Resource::Cluster, Code::ClusterAuthorizationFailed),
        (32, "g", Resource::Group("g"), Code::GroupAuthorizationFailed),
    ] {
        let asked = configs::DescribeConfigsResource::default()
            .with_resource_type(kind)
            .with_resource_name(text(name))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![asked]);
        node.1.set(&[]);
        assert_eq!(node.2.call(4, &request).await.results[0].error_code, refused.code(), "{name}");
        node.1.set(&[(DescribeConfigs, resource)]);
        assert_eq!(node.2.call(4, &request).await.results[0].error_code, 0, "{name}");
    }
    needs!(
        node,
        AlterConfigs,
        T,
        TopicAuthorizationFailed,
        2,
        {
            let asked = alter::AlterConfigsResource::default().with_resource_type(2);
            AlterConfigsRequest::default().with_resources(vec![asked.with_resource_name(text("t"))])
        },
        |r: AlterConfigsResponse| r.responses[0].error_code
    );
    node.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_cluster_api_needs_its_permission() {
    const C: Resource<'static> = Resource::Cluster;
    let mut node = guarded().await;
    needs!(node, Describe, C, ClusterAuthorizationFailed, 3, DescribeAclsRequest::default(), {
        |r: DescribeAclsResponse| r.error_code
    });
    needs!(
        node,
        Alter,
        C,
        ClusterAuthorizationFailed,
        3,
        { CreateAclsRequest::default().with_creations(vec![create_acls_request::AclCreation::default()]) },
        |r: CreateAclsResponse| r.results[0].error_code
    );
    needs!(
        node,
        Alter,
        C,
        ClusterAuthorizationFailed,
        3,
        { DeleteAclsRequest::default().with_filters(vec![delete_acls_request::DeleteAclsFilter::default()]) },
        |r: DeleteAclsResponse| r.filter_results[0].error_code
    );
    needs!(node, Describe, C, ClusterAuthorizationFailed, 4, DescribeLogDirsRequest::default(), {
        |r: DescribeLogDirsResponse| r.error_code
    });
    needs!(
        node,
        Alter,
        C,
        ClusterAuthorizationFailed,
        2,
        {
            let asked = elect::TopicPartitions::default().with_topic(topic("t")).with_partitions(vec![0]);
            ElectLeadersRequest::default().with_topic_partitions(Some(vec![asked]))
        },
        |r: ElectLeadersResponse| r.replica_election_results[0].partition_result[0].error_code
    );
    needs!(node, Alter, C, ClusterAuthorizationFailed, 0, AlterPartitionReassignmentsRequest::default(), {
        |r: AlterPartitionReassignmentsResponse| r.error_code
    });
    needs!(node, Describe, C, ClusterAuthorizationFailed, 0, ListPartitionReassignmentsRequest::default(), {
        |r: ListPartitionReassignmentsResponse| r.error_code
    });
    needs!(
        node,
        DescribeConfigs,
        C,
        ClusterAuthorizationFailed,
        1,
        DescribeClientQuotasRequest::default(),
        { |r: DescribeClientQuotasResponse| r.error_code }
    );
    needs!(
        node,
        AlterConfigs,
        C,
        ClusterAuthorizationFailed,
        1,
        {
            let entry = alter_client_quotas_request::EntryData::default();
            AlterClientQuotasRequest::default().with_entries(vec![entry])
        },
        { |r: AlterClientQuotasResponse| r.entries[0].error_code }
    );
    needs!(
        node,
        Describe,
        C,
        ClusterAuthorizationFailed,
        0,
        DescribeUserScramCredentialsRequest::default(),
        { |r: DescribeUserScramCredentialsResponse| r.error_code }
    );
    needs!(node, Describe, C, ClusterAuthorizationFailed, 2, DescribeQuorumRequest::default(), {
        |r: DescribeQuorumResponse| r.error_code
    });
    needs!(node, DescribeConfigs, C, ClusterAuthorizationFailed, 1, ListConfigResourcesRequest::default(), {
        |r: ListConfigResourcesResponse| r.error_code
    });
    needs!(node, Alter, C, ClusterAuthorizationFailed, 0, UnregisterBrokerRequest::default(), {
        |r: UnregisterBrokerResponse| r.error_code
    });
    needs!(node, Alter, C, ClusterAuthorizationFailed, 2, UpdateFeaturesRequest::default(), {
        |r: UpdateFeaturesResponse| r.error_code
    });
    node.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_transaction_api_needs_its_permissions() {
    const X: Resource<'static> = Resource::TransactionalId("tx");
    const G: Resource<'static> = Resource::Group("g");
    let mut node = guarded().await;
    node.1.set(&[(Create, Resource::Cluster), (DescribeConfigs, T)]);
    let topic_id = node.2.create("t", 1).await;
    let id = || TransactionalId(text("tx"));
    needs!(
        node,
        Describe,
        X,
        TransactionalIdAuthorizationFailed,
        2,
        FindCoordinatorRequest::default().with_key_type(1).with_key(text("tx")),
        |r: FindCoordinatorResponse| r.error_code
    );
    needs!(
        node,
        Write,
        X,
        TransactionalIdAuthorizationFailed,
        4,
        InitProducerIdRequest::default().with_transactional_id(Some(id())),
        |r: InitProducerIdResponse| r.error_code
    );
    let records = transactional_batch((1, 0), 0, "a");
    needs!(
        node,
        Write,
        X,
        TransactionalIdAuthorizationFailed,
        9,
        produce(9, "t", topic_id, 0, -1, records.clone()).with_transactional_id(Some(id())),
        |r: ProduceResponse| r.responses[0].partition_responses[0].error_code
    );
    let asked = add::AddPartitionsToTxnTopic::default().with_name(topic("t")).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(id());
    let add = add.with_v3_and_below_topics(vec![asked.clone()]);
    let code = |r: AddPartitionsToTxnResponse| {
        r.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    };
    needs!(node, Write, X, TransactionalIdAuthorizationFailed, 3, add, code);
    needs!(node, Write, T, TopicAuthorizationFailed, 3, add, code);
    let asked =
        add::AddPartitionsToTxnTransaction::default().with_transactional_id(id()).with_topics(vec![asked]);
    needs!(
        node,
        ClusterAction,
        Resource::Cluster,
        ClusterAuthorizationFailed,
        5,
        AddPartitionsToTxnRequest::default().with_transactions(vec![asked.clone()]),
        |r: AddPartitionsToTxnResponse| r.error_code
    );
    let offsets =
        AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(GroupId(text("g")));
    let code = |r: AddOffsetsToTxnResponse| r.error_code;
    needs!(node, Write, X, TransactionalIdAuthorizationFailed, 3, offsets, code);
    needs!(node, Read, G, GroupAuthorizationFailed, 3, offsets, code);
    let asked = txn_commit::TxnOffsetCommitRequestPartition::default();
    let asked =
        txn_commit::TxnOffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![asked]);
    let commit = TxnOffsetCommitRequest::default().with_transactional_id(id());
    let commit = commit.with_group_id(GroupId(text("g"))).with_topics(vec![asked]);
    let code = |r: TxnOffsetCommitResponse| r.topics[0].partitions[0].error_code;
    needs!(node, Write, X, TransactionalIdAuthorizationFailed, 3, commit, code);
    needs!(node, Read, G, GroupAuthorizationFailed, 3, commit, code);
    needs!(node, Read, T, TopicAuthorizationFailed, 3, commit, code);
    let end = EndTxnRequest::default().with_transactional_id(id());
    needs!(node, Write, X, TransactionalIdAuthorizationFailed, 5, end, |r: EndTxnResponse| r.error_code);
    needs!(
        node,
        Describe,
        X,
        TransactionalIdAuthorizationFailed,
        0,
        DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]),
        |r: DescribeTransactionsResponse| r.transaction_states[0].error_code
    );
    node.1.set(&[(Describe, X), (Write, X)]);
    let init = InitProducerIdRequest::default().with_transactional_id(Some(id()));
    let init = init.with_transaction_timeout_ms(1_000);
    while node.2.call(4, &init).await.error_code != 0 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
    let list = ListTransactionsRequest::default();
    assert_eq!(node.2.call(0, &list).await.transaction_states.len(), 1);
    node.1.set(&[(Write, X)]);
    assert!(node.2.call(0, &list).await.transaction_states.is_empty(), "only for who may describe them");
    node.0.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_produce_without_permission_on_the_transactional_id_adds_no_partition() {
    const X: Resource<'static> = Resource::TransactionalId("tx");
    let (node, rights, mut client) = guarded().await;
    rights.set(&[(Create, Resource::Cluster), (DescribeConfigs, T), (Write, X), (Describe, X)]);
    let topic_id = client.create("t", 1).await;
    let id = || TransactionalId(text("tx"));
    let find = FindCoordinatorRequest::default().with_key_type(1).with_key(text("tx"));
    assert_eq!(client.call(2, &find).await.error_code, 0);
    let init = InitProducerIdRequest::default().with_transactional_id(Some(id()));
    let init = init.with_transaction_timeout_ms(60_000);
    let producer = loop {
        let begun = client.call(4, &init).await;
        if begun.error_code == 0 {
            break (begun.producer_id.0, begun.producer_epoch);
        }
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    };
    rights.set(&[(Write, T)]);
    let records = transactional_batch(producer, 0, "a");
    let joining = produce(12, "t", topic_id, 0, -1, records).with_transactional_id(Some(id()));
    let refused = client.call(12, &joining).await.responses[0].partition_responses[0].error_code;
    assert_eq!(refused, Code::TransactionalIdAuthorizationFailed.code());
    rights.set(&[(Describe, X), (Describe, T)]);
    let asked = DescribeTransactionsRequest::default().with_transactional_ids(vec![id()]);
    let transaction = client.call(0, &asked).await.transaction_states.remove(0);
    assert_eq!((&*transaction.transaction_state, transaction.topics.len()), ("Empty", 0));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn transactions_are_ended_by_operators_and_by_brokers() {
    let (node, rights, mut client) = guarded().await;
    let asked = write_txn_markers_request::WritableTxnMarkerTopic::default()
        .with_name(topic("t"))
        .with_partition_indexes(vec![0]);
    let marker = write_txn_markers_request::WritableTxnMarker::default().with_topics(vec![asked]);
    let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
    let refused = Code::ClusterAuthorizationFailed;
    let unknown = Code::UnknownTopicOrPartition;
    for (right, code) in [(Describe, refused), (Alter, unknown), (ClusterAction, unknown)] {
        rights.set(&[(right, Resource::Cluster)]);
        let written = client.call(1, &request).await.markers.remove(0).topics.remove(0).partitions;
        assert_eq!(written[0].error_code, code.code(), "{right:?}");
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn creating_and_deleting_a_topic_needs_a_permission_on_the_topic_or_the_cluster() {
    let (node, rights, mut client) = guarded().await;
    let creatable = create::CreatableTopic::default().with_name(topic("t")).with_num_partitions(1);
    let creation = CreateTopicsRequest::default().with_topics(vec![creatable.with_replication_factor(1)]);
    let deletion = delete::DeleteTopicState::default().with_name(Some(topic("t")));
    let deletion = DeleteTopicsRequest::default().with_topics(vec![deletion]);
    let denied = Code::TopicAuthorizationFailed.code();
    rights.set(&[(Describe, T)]);
    assert_eq!(client.call(7, &creation).await.topics[0].error_code, denied);
    for resource in [T, Resource::Cluster] {
        rights.set(&[(Create, resource)]);
        let created = client.call(7, &creation).await.topics.remove(0);
        let hidden = (created.error_code, created.topic_config_error_code, created.num_partitions);
        assert_eq!(hidden, (0, denied, -1), "its configs are for those who may see them");
        rights.set(&[(Delete, T)]);
        assert_eq!(client.call(6, &deletion).await.responses[0].error_code, denied, "nor may it be known");
        rights.set(&[(Delete, resource), (Describe, T)]);
        assert_eq!(client.call(6, &deletion).await.responses[0].error_code, 0);
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn without_describe_permission_a_topic_is_unlisted_and_its_existence_is_hidden() {
    let (node, rights, mut client) = guarded().await;
    rights.set(&[(Create, Resource::Cluster), (DescribeConfigs, T)]);
    client.create("t", 1).await;
    let names = |topics: Vec<&str>| {
        let asked = topics.into_iter();
        let asked = asked.map(|name| metadata::MetadataRequestTopic::default().with_name(Some(topic(name))));
        MetadataRequest::default().with_topics(Some(asked.collect())).with_allow_auto_topic_creation(true)
    };
    let told = client.call(12, &names(vec!["t", "gone"])).await.topics;
    let told: BTreeSet<_> = told.iter().map(|topic| (topic.error_code, topic.topic_id)).collect();
    assert_eq!(told, BTreeSet::from([(Code::TopicAuthorizationFailed.code(), Uuid::nil())]));
    let everything = MetadataRequest::default().with_topics(None);
    assert!(client.call(12, &everything).await.topics.is_empty());
    rights.set(&[(Describe, T), (Read, T)]);
    let request = everything.clone().with_include_topic_authorized_operations(true);
    let topics = client.call(12, &request).await.topics;
    assert_eq!((topics.len(), topics[0].topic_authorized_operations), (1, Describe.bit() | Read.bit()));
    node.stop().await;
}
