//! Partitions that open without a read from the store.

use aquifer_image::{Image, Partition as PartitionMetadata};

/// Whether a partition has nothing in the store, and so can be opened without a read. The absence of a
/// checkpoint does not prove this, because a takeover commits records without a checkpoint.
pub(crate) fn is_fresh(image: &Image, partition: &PartitionMetadata) -> bool {
    let offloaded = |id| image.stream(id).is_some_and(|stream| stream.end > 0);
    // The records from before a deletion may be committed at any moment, so `image` may not have them yet.
    let is_undeleted =
        image.stream(partition.data).is_some_and(|it| image.undeleted_epoch(it.topic).is_some());
    !offloaded(partition.meta) && !offloaded(partition.data) && !is_undeleted
}

#[cfg(test)]
mod tests {
    use aquifer_fixture::{NODE, registration};
    use aquifer_image::{Bootstrap, Command, CommitObject, CreateTopic, PrepareObjects, StreamRange};
    use aquifer_runtime::Random;
    use aquifer_types::{BrokerEpoch, ClusterId, ObjectId, TopicId};

    use super::*;

    fn apply(image: &mut Image, command: impl Into<Command>) {
        image.apply(image.applied().next(), &command.into()).expect("the test's commands are valid");
    }

    /// One partition without records.
    fn image() -> (Image, TopicId, BrokerEpoch) {
        let (mut image, random) = (Image::new(), Random::seeded(1));
        let topic = TopicId(random.uuid());
        apply(&mut image, Bootstrap::new(ClusterId(random.uuid())));
        apply(&mut image, registration(NODE, random.uuid(), "localhost", 9092));
        let (name, configs, leaders) = ("t".to_owned(), Vec::new(), vec![NODE]);
        apply(&mut image, CreateTopic { name, id: topic, replication_factor: 1, configs, leaders });
        let epoch = image.broker_epoch(NODE).expect("just registered");
        (image, topic, epoch)
    }

    #[test]
    fn a_partition_whose_records_were_committed_without_a_checkpoint_is_not_fresh() {
        let (mut image, topic, broker_epoch) = image();
        let partition = *image.partition(topic, 0).expect("just created");
        assert!(is_fresh(&image, &partition));
        let (node, now_ms) = (NODE, 1_000);
        apply(&mut image, PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: 1_000 });
        let range = StreamRange {
            stream: partition.data,
            first: 0,
            end: 3,
            records: 3,
            bytes: 100,
            max_timestamp_ms: 7,
            replaces_older: false,
        };
        let object = ObjectId(image.next_object().get() - 1);
        let (size_bytes, ranges) = (200, vec![range]);
        apply(
            &mut image,
            CommitObject {
                node,
                broker_epoch,
                object,
                size_bytes,
                now_ms,
                ranges,
                index_bytes: 0,
                is_final: false,
            },
        );
        assert!(!is_fresh(&image, &partition), "its producers are to be read from what is in the store");
    }
}
