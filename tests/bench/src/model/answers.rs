use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, CreatePartitionsRequest, CreatePartitionsResponse,
    CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
    InitProducerIdResponse, ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse,
    ProduceResponse, ProducerId, ResponseHeader, TopicName,
};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use parking_lot::{Mutex, MutexGuard};

use super::log::Log;

/// The supported APIs and versions. Flexible versions are excluded, because requests are parsed manually
/// below. Fetch and FindCoordinator are never requested; librdkafka derives the supported record format and
/// codecs from them.
const SERVED: [(ApiKey, i16, i16); 10] = [
    (ApiKey::Produce, 3, 8),
    (ApiKey::Fetch, 4, 11),
    (ApiKey::ListOffsets, 1, 5),
    (ApiKey::Metadata, 0, 8),
    (ApiKey::FindCoordinator, 0, 2),
    (ApiKey::ApiVersions, 0, 3),
    (ApiKey::CreateTopics, 2, 4),
    (ApiKey::DeleteTopics, 1, 3),
    (ApiKey::InitProducerId, 0, 1),
    (ApiKey::CreatePartitions, 0, 1),
];
const ME: BrokerId = BrokerId(1);
/// The timestamp that asks for the first offset.
const EARLIEST: i64 = -2;
const UNKNOWN_TOPIC: i16 = 3;
const UNSUPPORTED_VERSION: i16 = 35;
// Offsets in a record batch: the length, the checksum, the start of the checksummed bytes, and the record
// count.
const LENGTH: usize = 8;
const CHECKSUM: usize = 17;
const COVERED: usize = 21;
const COUNT: usize = 57;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// One response, to be sent once the log is durable up to `after`.
#[derive(Debug)]
pub(super) struct Answer {
    pub(super) frame: Bytes,
    pub(super) after: u64,
}

/// The existing topics, and the end offset of each partition.
#[derive(Debug)]
pub(super) struct Topics {
    port: u16,
    ends: Mutex<HashMap<String, Arc<[AtomicI64]>>>,
    producers: AtomicI64,
}

impl Topics {
    pub(super) fn new(port: u16) -> Self {
        Self { port, ends: Mutex::default(), producers: AtomicI64::new(1) }
    }

    /// Answers one request; an error ends its connection.
    pub(super) fn answer(&self, mut request: &[u8], log: &Log) -> Result<Answer, Failure> {
        let (key, version, correlation) =
            (request.try_get_i16()?, request.try_get_i16()?, request.try_get_i32()?);
        text(&mut request)?;
        let served = SERVED
            .iter()
            .find(|(api, oldest, newest)| *api as i16 == key && (*oldest..=*newest).contains(&version));
        let form = Form { api: ApiKey::ApiVersions, version, correlation, after: 0 };
        let Some(&(api, ..)) = served else {
            if key != ApiKey::ApiVersions as i16 {
                return Err(format!("API {key} is not served in version {version}").into());
            }
            // A newer client retries with a supported version.
            return Form { version: 0, ..form }.answer(&versions().with_error_code(UNSUPPORTED_VERSION));
        };
        let form = Form { api, ..form };
        if api == ApiKey::Produce {
            let (response, after) = self.produce(request, log)?;
            return Form { after, ..form }.answer(&response);
        }
        let body = &mut Bytes::copy_from_slice(request);
        match api {
            ApiKey::ListOffsets => form.answer(&self.offsets(ListOffsetsRequest::decode(body, version)?)),
            ApiKey::Metadata => form.answer(&self.metadata(MetadataRequest::decode(body, version)?)),
            ApiKey::ApiVersions => form.answer(&versions()),
            ApiKey::CreateTopics => form.answer(&self.create(CreateTopicsRequest::decode(body, version)?)),
            ApiKey::DeleteTopics => form.answer(&self.delete(DeleteTopicsRequest::decode(body, version)?)),
            ApiKey::CreatePartitions => {
                form.answer(&self.grow(CreatePartitionsRequest::decode(body, version)?))
            }
            ApiKey::InitProducerId => {
                let id = self.producers.fetch_add(1, Ordering::Relaxed);
                form.answer(&InitProducerIdResponse::default().with_producer_id(ProducerId(id)))
            }
            _ => Err("the model has neither readers nor groups".into()),
        }
    }

    /// Appends each partition's batches. Returns the response and the new end of the log.
    fn produce(&self, mut body: &[u8], log: &Log) -> Result<(ProduceResponse, u64), Failure> {
        let (mut response, mut after) = (ProduceResponse::default(), 0);
        text(&mut body)?;
        let (_acks, _timeout_ms) = (body.try_get_i16()?, body.try_get_i32()?);
        for _ in 0..body.try_get_i32()? {
            let name = text(&mut body)?;
            let ends = self.ends().get(name).cloned().unwrap_or_default();
            let mut partitions = Vec::new();
            for _ in 0..body.try_get_i32()? {
                let index = body.try_get_i32()?;
                let size = usize::try_from(body.try_get_i32()?)?;
                let (batches, rest) = body.split_at_checked(size).ok_or("records are cut off")?;
                body = rest;
                let answer = PartitionProduceResponse::default().with_index(index);
                let Some(end) = ends.get(index as usize) else {
                    partitions.push(answer.with_error_code(UNKNOWN_TOPIC));
                    continue;
                };
                let records = checked(batches)?;
                after = log.append(batches);
                partitions.push(answer.with_base_offset(end.fetch_add(records, Ordering::Relaxed)));
            }
            let topic = TopicProduceResponse::default().with_name(topic_name(name));
            response.responses.push(topic.with_partition_responses(partitions));
        }
        Ok((response, after))
    }

    fn offsets(&self, request: ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            let ends = self.ends().get(topic.name.as_str()).cloned().unwrap_or_default();
            let partitions = topic.partitions.into_iter().map(|asked| {
                let answer =
                    ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
                match ends.get(asked.partition_index as usize) {
                    // Nothing is ever deleted: the first offset is 0.
                    Some(_) if asked.timestamp == EARLIEST => answer.with_offset(0),
                    Some(end) => answer.with_offset(end.load(Ordering::Relaxed)),
                    None => answer.with_error_code(UNKNOWN_TOPIC),
                }
            });
            ListOffsetsTopicResponse::default().with_partitions(partitions.collect()).with_name(topic.name)
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    fn metadata(&self, request: MetadataRequest) -> MetadataResponse {
        let known = self.ends();
        let asked: Vec<TopicName> = match request.topics {
            Some(topics) => topics.into_iter().filter_map(|topic| topic.name).collect(),
            None => known.keys().map(|name| topic_name(name)).collect(),
        };
        let partition = |index: usize| {
            MetadataResponsePartition::default()
                .with_partition_index(index as i32)
                .with_leader_id(ME)
                .with_replica_nodes(vec![ME])
                .with_isr_nodes(vec![ME])
        };
        let topics = asked.into_iter().map(|name| {
            let found = known.get(name.as_str());
            let partitions = (0..found.map_or(0, |ends| ends.len())).map(partition).collect();
            MetadataResponseTopic::default()
                .with_error_code(if found.is_some() { 0 } else { UNKNOWN_TOPIC })
                .with_partitions(partitions)
                .with_name(Some(name))
        });
        let broker = MetadataResponseBroker::default()
            .with_node_id(ME)
            .with_host(StrBytes::from_static_str("127.0.0.1"))
            .with_port(i32::from(self.port));
        MetadataResponse::default()
            .with_brokers(vec![broker])
            .with_controller_id(ME)
            .with_topics(topics.collect())
    }

    fn create(&self, request: CreateTopicsRequest) -> CreateTopicsResponse {
        let topics = request.topics.into_iter().map(|topic| {
            self.ends().insert(topic.name.to_string(), ends(topic.num_partitions, &[]));
            CreatableTopicResult::default().with_name(topic.name)
        });
        CreateTopicsResponse::default().with_topics(topics.collect())
    }

    fn grow(&self, request: CreatePartitionsRequest) -> CreatePartitionsResponse {
        let results = request.topics.into_iter().map(|topic| {
            if let Some(known) = self.ends().get_mut(topic.name.as_str()) {
                *known = ends(topic.count, known);
            }
            CreatePartitionsTopicResult::default().with_name(topic.name)
        });
        CreatePartitionsResponse::default().with_results(results.collect())
    }

    fn delete(&self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let responses = request.topic_names.into_iter().map(|name| {
            self.ends().remove(name.as_str());
            DeletableTopicResult::default().with_name(Some(name))
        });
        DeleteTopicsResponse::default().with_responses(responses.collect())
    }

    fn ends(&self) -> MutexGuard<'_, HashMap<String, Arc<[AtomicI64]>>> {
        self.ends.lock()
    }
}

/// How a response is written.
struct Form {
    api: ApiKey,
    version: i16,
    correlation: i32,
    after: u64,
}

impl Form {
    fn answer(self, response: &impl Encodable) -> Result<Answer, Failure> {
        let Self { api, version, correlation, after } = self;
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        let header = ResponseHeader::default().with_correlation_id(correlation);
        header.encode(&mut frame, api.response_header_version(version))?;
        response.encode(&mut frame, version)?;
        let size = i32::try_from(frame.len() - size_of::<i32>())?;
        frame[..size_of::<i32>()].copy_from_slice(&size.to_be_bytes());
        Ok(Answer { frame: frame.freeze(), after })
    }
}

fn versions() -> ApiVersionsResponse {
    let served = SERVED.map(|(api, oldest, newest)| {
        ApiVersion::default().with_api_key(api as i16).with_min_version(oldest).with_max_version(newest)
    });
    ApiVersionsResponse::default().with_api_keys(served.into())
}

/// End offsets for `partitions` partitions, of which the first are copied from `known`.
fn ends(partitions: i32, known: &[AtomicI64]) -> Arc<[AtomicI64]> {
    let end = |index: i32| known.get(index as usize).map_or(0, |end| end.load(Ordering::Relaxed));
    (0..partitions).map(|index| AtomicI64::new(end(index))).collect()
}

/// How many records there are, if the checksums are right.
fn checked(mut batches: &[u8]) -> Result<i64, Failure> {
    let mut records = 0;
    while !batches.is_empty() {
        let number = |at: usize| {
            let bytes = batches.get(at..at + size_of::<i32>()).ok_or("a record batch is cut off")?;
            Ok::<_, Failure>(i32::from_be_bytes(bytes.try_into().expect("four bytes")))
        };
        let end = LENGTH + size_of::<i32>() + usize::try_from(number(LENGTH)?)?;
        let covered = batches.get(COVERED..end).ok_or("a record batch is cut off")?;
        if crc32c::crc32c(covered) != number(CHECKSUM)?.cast_unsigned() {
            return Err("a record batch is damaged".into());
        }
        records += i64::from(number(COUNT)?);
        batches = &batches[end..];
    }
    Ok(records)
}

/// A string; an absent one is empty.
fn text<'a>(from: &mut &'a [u8]) -> Result<&'a str, Failure> {
    let length = usize::try_from(from.try_get_i16()?).unwrap_or(0);
    let (text, rest) = from.split_at_checked(length).ok_or("a name is cut off")?;
    *from = rest;
    Ok(str::from_utf8(text)?)
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}
