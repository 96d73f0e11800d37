//! The per-partition error codes of OffsetCommit and OffsetDelete. Unknown partitions get their code immediately, and the others
//! get the coordinator's result.

use aquifer_access::Operation;
use aquifer_groups::{GroupError, TopicPartition};
use aquifer_image::{Image, Topic};
use aquifer_server::handler::{ApiError, Call, NONE};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::TopicName;
use uuid::Uuid;

use crate::errors;

/// Index and code of a partition.
pub(super) type PartitionCode = (i32, i16);

/// How a request names a topic: by id, or by name where the id is nil.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RequestedTopic {
    pub(super) name: TopicName,
    pub(super) id: Uuid,
}

impl RequestedTopic {
    /// The topic, if there is one and the caller may read it.
    pub(super) fn find<'a>(&self, call: &Call, image: &'a Image) -> Result<&'a Topic, ApiError> {
        if self.id.is_nil() {
            call.topic(image, &self.name, Operation::Read)
        } else {
            call.topic_by_id(image, TopicId(self.id), Operation::Read)
        }
    }
}

/// The codes of a request's partitions, in its order.
pub(super) struct PartitionCodes(Vec<(RequestedTopic, Vec<PartitionCode>)>);

impl PartitionCodes {
    /// Returns the initial codes of a request, and its existing partitions with their topic ids and request data. The client needs
    /// Read permission on the topics.
    pub(super) fn new<T, P>(
        call: &Call,
        topics: impl IntoIterator<Item = (RequestedTopic, P)>,
    ) -> (Self, Vec<(TopicPartition, TopicId, T)>)
    where
        P: IntoIterator<Item = (i32, T)>,
    {
        let image = call.image();
        let mut existing = Vec::new();
        let topics = topics.into_iter().map(|(asked, partitions)| {
            let topic = asked.find(call, &image);
            let codes = partitions.into_iter().map(|(index, said)| {
                let topic = match &topic {
                    Ok(topic) if (0..topic.partition_count).contains(&index) => topic,
                    Ok(_) => return (index, Code::UnknownTopicOrPartition.code()),
                    Err(failure) => return (index, failure.code),
                };
                let partition = TopicPartition { topic: topic.name.to_string(), partition: index };
                existing.push((partition, topic.id, said));
                (index, NONE)
            });
            let codes = codes.collect();
            (asked, codes)
        });
        let codes = Self(topics.collect());
        (codes, existing)
    }

    /// Takes the coordinator's results for the partitions that exist, in their order.
    pub(super) fn fill(&mut self, results: impl IntoIterator<Item = Result<(), GroupError>>) {
        for (code, result) in self.open().zip(results) {
            *code = errors::group_result(result);
        }
    }

    /// Sets the error code of all existing partitions.
    pub(super) fn refuse(&mut self, code: i16) {
        self.open().for_each(|open| *open = code);
    }

    /// For versions that name topics by id: the nil id is an unknown id, and not a topic with an empty name.
    pub(super) fn refuse_nil_ids(&mut self) {
        let unknown = self.0.iter_mut().filter(|(topic, _)| topic.id.is_nil());
        unknown
            .flat_map(|(_, partitions)| partitions)
            .for_each(|(_, code)| *code = Code::UnknownTopicId.code());
    }

    /// Sets the error code of every partition.
    pub(super) fn refuse_all(&mut self, code: i16) {
        self.0.iter_mut().flat_map(|(_, partitions)| partitions).for_each(|(_, any)| *any = code);
    }

    fn open(&mut self) -> impl Iterator<Item = &mut i16> {
        let codes = self.0.iter_mut().flat_map(|(_, partitions)| partitions);
        codes.map(|(_, code)| code).filter(|code| **code == NONE)
    }

    /// The topics of the response.
    pub(super) fn into_topics<R>(self, topic: impl Fn(RequestedTopic, Vec<PartitionCode>) -> R) -> Vec<R> {
        self.0.into_iter().map(|(asked, partitions)| topic(asked, partitions)).collect()
    }
}
