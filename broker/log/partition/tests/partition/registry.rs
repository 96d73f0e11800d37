//! Tests that the partition registry follows the image.

use aquifer_image::CreatePartitions;
use aquifer_partition::{LookupError, ReadError, ReadRequest};
use aquifer_types::TopicId;

use crate::batches::{batch, consume, produce, request};
use crate::machine::{Machine, NODE};

#[tokio::test]
async fn partitions_are_opened_and_closed_with_their_topics() {
    let machine = Machine::new(40).await;
    let node = machine.start().await;
    let mut changes = node.partitions.changes();
    let partition = node.create("t", 1, &[]).await;
    let id = partition.id().topic_id;
    assert!(changes.has_changed().unwrap());
    assert!(matches!(node.partitions.get(id, 1), Err(LookupError::UnknownPartition { index: 1 })));
    assert!(matches!(node.partitions.get(TopicId::ZERO, 0), Err(LookupError::UnknownTopicId)));
    assert!(matches!(node.partitions.get_by_name("u", 0), Err(LookupError::UnknownTopic)));

    let more = CreatePartitions { id, total: 3, leaders: vec![NODE; 2] };
    node.metadata.propose(more).await.unwrap();
    let third = node.partitions.get(id, 2).unwrap();
    produce(&third, batch(&["c"])).await.unwrap();
    produce(&partition, batch(&["a"])).await.unwrap();

    changes.mark_unchanged();
    node.delete(id, 0).await;
    while !partition.is_closed() {
        changes.changed().await.unwrap();
    }
    assert!(partition.append(batch(&["late"]), &request()).is_err());
    let read = partition.read(&ReadRequest::new(0, 100)).await;
    assert!(matches!(read, Err(ReadError::NotLeader)));
    assert!(matches!(node.partitions.get(id, 0), Err(LookupError::UnknownTopicId)));

    let again = node.create("t", 1, &[]).await;
    assert_eq!(again.log_end_offset(), 0, "a topic that is made again is empty");
    produce(&again, batch(&["new"])).await.unwrap();
    assert_eq!(consume(&again, 0, 100).await, [(0, "new".to_owned())]);
}

#[tokio::test]
async fn written_and_read_traffic_is_counted_by_topic() {
    let machine = Machine::new(41).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    let id = partition.id().topic_id;
    produce(&partition, batch(&["a", "b"])).await.unwrap();
    produce(&partition, batch(&["c"])).await.unwrap();
    let read = partition.read(&ReadRequest::new(0, 1 << 20)).await.unwrap();
    partition.sent(&read);
    let (topics, total) = node.partitions.traffic();
    assert_eq!((topics[&id].written_records, topics[&id].read_records), (3, 3));
    assert_eq!((topics[&id].written_bytes, topics[&id].read_bytes), (read.bytes as u64, read.bytes as u64));
    assert_eq!(total, topics[&id]);
    let [used] = node.partitions.take_usage()[..] else { panic!("one partition was used") };
    assert_eq!((used.topic, used.index, used.requests, used.store_bytes), (id, 0, 3, 0));
    assert_eq!((used.written_bytes, used.read_bytes), (total.written_bytes, total.read_bytes));

    node.delete(id, 0).await;
    for name in ["u", "v"] {
        let partition = node.create(name, 1, &[]).await;
        produce(&partition, batch(&["d"])).await.unwrap();
    }
    let (topics, total) = node.partitions.traffic();
    assert_eq!((topics.len(), topics.contains_key(&id)), (2, false), "deleted topics are forgotten");
    assert_eq!(total.written_records, 5, "and still counted in all");
}

#[tokio::test(start_paused = true)]
async fn reads_that_miss_the_log_cache_count_as_store_bytes() {
    let machine = Machine::new(42).await;
    let node = machine.start().await;
    produce(&*node.create("t", 1, &[]).await, batch(&["old"])).await.unwrap();
    node.streams.flush().await.unwrap();
    machine.kill(node).await;
    let node = machine.start().await;
    let partition = node.get("t");
    produce(&partition, batch(&["new"])).await.unwrap();
    for (offset, read_committed) in [(0, false), (0, true), (1, false), (1, true)] {
        let read =
            partition.read(&ReadRequest { read_committed, ..ReadRequest::new(offset, 1) }).await.unwrap();
        partition.sent(&read);
        let [used] = node.partitions.take_usage()[..] else { panic!("one partition was used") };
        assert_eq!(used.store_bytes, if offset == 0 { read.bytes as u64 } else { 0 }, "offset {offset}");
    }
}
