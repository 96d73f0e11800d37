//! Requests about topics and their records.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeProducersRequest, DescribeTopicPartitionsRequest, FetchRequest, ListOffsetsRequest,
    MetadataRequest, OffsetForLeaderEpochRequest, ProduceRequest, TopicName, TransactionalId,
    create_partitions_request as partitions, create_topics_request as create,
    delete_records_request as records, delete_topics_request as delete,
    describe_producers_request as producers, describe_topic_partitions_request as describe,
    fetch_request as fetch, list_offsets_request as offsets, metadata_request as metadata,
    offset_for_leader_epoch_request as epochs, produce_request as produce,
};
use kafka_protocol::records::{Compression, Record, RecordBatchEncoder, RecordEncodeOptions, TimestampType};
use uuid::Uuid;

use super::row::Operation::{Alter, ClusterAction, Create, Delete, Describe, Read, Write};
use super::row::Resource::{Cluster, Topic, Transactions};
use super::row::{Row, row, text};

pub(crate) fn topic(name: &'static str) -> TopicName {
    TopicName(text(name))
}

/// A batch of one record.
fn batch(transactional: bool) -> Bytes {
    let record = Record {
        transactional,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: -1,
        producer_id: if transactional { 1 << 40 } else { -1 },
        producer_epoch: if transactional { 0 } else { -1 },
        timestamp_type: TimestampType::Creation,
        offset: 0,
        sequence: if transactional { 0 } else { -1 },
        timestamp: 1_700_000_000_000,
        key: None,
        value: Some(Bytes::from_static(b"a")),
        headers: Default::default(),
    };
    let mut batch = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut batch, [&record], &options).expect("a batch");
    batch.freeze()
}

fn to_produce(topic: produce::TopicProduceData, transactional: bool) -> ProduceRequest {
    let data = produce::PartitionProduceData::default().with_records(Some(batch(transactional)));
    let id = transactional.then(|| TransactionalId(text("tx")));
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_transactional_id(id);
    request.with_topic_data(vec![topic.with_partition_data(vec![data])])
}

fn to_fetch(topic: fetch::FetchTopic) -> FetchRequest {
    let partition = fetch::FetchPartition::default().with_partition_max_bytes(1 << 20);
    let topic = topic.with_partitions(vec![partition]);
    FetchRequest::default().with_session_epoch(-1).with_max_bytes(1 << 20).with_topics(vec![topic])
}

fn of_topics(topics: Vec<metadata::MetadataRequestTopic>) -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false)
}

fn named(name: &'static str) -> metadata::MetadataRequestTopic {
    metadata::MetadataRequestTopic::default().with_name(Some(topic(name)))
}

fn to_create(name: &'static str) -> CreateTopicsRequest {
    let topic = create::CreatableTopic::default().with_name(topic(name));
    let topic = topic.with_num_partitions(1).with_replication_factor(1);
    CreateTopicsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic])
}

fn to_delete(topic: delete::DeleteTopicState) -> DeleteTopicsRequest {
    DeleteTopicsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic])
}

/// `t` is a topic with that id, `doomed` another one.
pub(crate) fn rows(t: Uuid, doomed: Uuid) -> Vec<Row> {
    let by_name = produce::TopicProduceData::default().with_name(topic("t"));
    let by_id = produce::TopicProduceData::default().with_topic_id(t);
    let unknown_id = produce::TopicProduceData::default().with_topic_id(Uuid::from_u128(77));
    let fetched = fetch::FetchTopic::default();
    let with_operations = of_topics(vec![named("t")]).with_include_topic_authorized_operations(true);
    let metadata_by_id = metadata::MetadataRequestTopic::default().with_name(None).with_topic_id(t);
    let everything = MetadataRequest::default().with_topics(None);
    let to_describe = DescribeTopicPartitionsRequest::default().with_response_partition_limit(10);
    let producers = producers::TopicRequest::default().with_name(topic("t")).with_partition_indexes(vec![0]);
    let offsets = offsets::ListOffsetsPartition::default().with_timestamp(-1).with_current_leader_epoch(-1);
    let offsets = offsets::ListOffsetsTopic::default().with_name(topic("t")).with_partitions(vec![offsets]);
    let epoch = epochs::OffsetForLeaderPartition::default().with_current_leader_epoch(-1);
    let epoch = epochs::OffsetForLeaderTopic::default().with_topic(topic("t")).with_partitions(vec![epoch]);
    let epochs =
        OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![epoch]);
    let records = records::DeleteRecordsTopic::default().with_name(topic("t"));
    let records = records.with_partitions(vec![records::DeleteRecordsPartition::default()]);
    let records = DeleteRecordsRequest::default().with_timeout_ms(30_000).with_topics(vec![records]);
    let more = partitions::CreatePartitionsTopic::default().with_name(topic("t")).with_count(5);
    let more = CreatePartitionsRequest::default().with_topics(vec![more.with_assignments(None)]);
    let more = more.with_timeout_ms(30_000).with_validate_only(true);
    let in_topic = |operation| [(operation, Topic("t"))];
    let deleted = delete::DeleteTopicState::default().with_name(None);
    let deleted_name = |name| delete::DeleteTopicState::default().with_name(Some(topic(name)));
    vec![
        row("Produce", &in_topic(Write), 9, to_produce(by_name.clone(), false)),
        row("Produce by id", &in_topic(Write), 13, to_produce(by_id, false)),
        row("Produce to an id that nobody has", &in_topic(Write), 13, to_produce(unknown_id, false)),
        row(
            "Produce in a transaction",
            &[(Write, Transactions("tx")), (Write, Topic("t"))],
            9,
            to_produce(by_name.clone(), true),
        ),
        row(
            "Produce in a transaction that it begins",
            &[(Write, Transactions("tx")), (Write, Topic("t"))],
            12,
            to_produce(by_name, true),
        ),
        row("Fetch", &in_topic(Read), 12, to_fetch(fetched.clone().with_topic(topic("t")))),
        row("Fetch by id", &in_topic(Read), 16, to_fetch(fetched.clone().with_topic_id(t))),
        row("Fetch a topic that is not there", &[(Read, Topic("gone"))], 12, {
            to_fetch(fetched.with_topic(topic("gone")))
        }),
        row("ListOffsets", &in_topic(Describe), 7, {
            ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![offsets])
        }),
        row("OffsetForLeaderEpoch", &in_topic(Describe), 4, epochs.clone()),
        row("OffsetForLeaderEpoch of a broker", &[(ClusterAction, Cluster)], 4, epochs),
        row("Metadata", &in_topic(Describe), 9, with_operations),
        row("Metadata by id", &in_topic(Describe), 12, of_topics(vec![metadata_by_id])),
        row("Metadata of a topic that is not there", &[(Describe, Topic("gone"))], 9, {
            of_topics(vec![named("gone")])
        }),
        row("Metadata of all topics", &in_topic(Describe), 9, everything.clone()),
        row("Metadata that creates a topic", &[(Describe, Topic("made")), (Create, Topic("made"))], 9, {
            of_topics(vec![named("made")]).with_allow_auto_topic_creation(true)
        }),
        row("Metadata with rights over the cluster", &[(Describe, Cluster)], 9, {
            of_topics(Vec::new()).with_include_cluster_authorized_operations(true)
        }),
        row("DescribeTopicPartitions", &in_topic(Describe), 0, {
            let asked = describe::TopicRequest::default().with_name(topic("t"));
            to_describe.clone().with_topics(vec![asked])
        }),
        row("DescribeTopicPartitions of all", &in_topic(Describe), 0, to_describe),
        row("DescribeProducers", &in_topic(Read), 0, {
            DescribeProducersRequest::default().with_topics(vec![producers])
        }),
        row("DeleteRecords", &in_topic(Delete), 2, records),
        row("CreatePartitions", &in_topic(Alter), 3, more),
        row("CreateTopics", &[(Create, Topic("new"))], 7, to_create("new")),
        row("CreateTopics by a right over the cluster", &[(Create, Cluster)], 7, to_create("newer")),
        row("CreateTopics for the metadata's own topic", &[(Create, Cluster)], 7, {
            to_create("__cluster_metadata")
        }),
        row("DeleteTopics", &[(Delete, Topic("new"))], 6, to_delete(deleted_name("new"))),
        row("DeleteTopics by id", &[(Delete, Topic("doomed"))], 6, {
            to_delete(deleted.with_topic_id(doomed))
        }),
        row("DeleteTopics of what one may only know of", &in_topic(Describe), 6, {
            to_delete(deleted_name("t"))
        }),
        row("DeleteTopics of what is not there", &[(Delete, Topic("gone"))], 6, {
            to_delete(deleted_name("gone"))
        }),
    ]
}
