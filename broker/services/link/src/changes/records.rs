//! Deletes the records of repartition topics on the source, because they have no other retention. Other topics are refused, so that a
//! purge of a copy, for example in a rehearsal, never destroys the original.

use std::time::Duration;

use aquifer_coordinator::SourceRefusal;
use aquifer_image::LinkState;
use aquifer_kafka_client::TopicPartition;
use aquifer_partition::{DeleteError, Partition};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use tokio::time::sleep;

use super::{Change, Changes, Outcome};
use crate::broker::Broker;
use crate::topics::is_repartition;
use crate::view::{Bound, QUERY_LIMIT, topic_name, within};
use crate::{Result, other};

const DELETION: Change = Change { task: "deletion of records", permission: "Delete" };
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the offset before which the source has deleted the records.
pub(crate) async fn delete(
    broker: &Broker,
    links: &[&Changes],
    partition: &Partition,
    offset: i64,
) -> Outcome<i64> {
    let (id, image) = (partition.id(), broker.image());
    let link = image.topic(id.topic_id).and_then(|it| it.link.as_ref()).filter(|it| it.state.follows());
    let changes = link.and_then(|link| links.iter().find(|changes| changes.context.name == link.link));
    let (Some(link), Some(changes)) = (link, changes) else {
        return refuse(Code::NotLeaderOrFollower, "The topic no longer follows the source of a link.");
    };
    if !is_repartition(&id.topic) || changes.context.is_standby() || link.state == LinkState::FailingOver {
        return refuse(Code::PolicyViolation, &DeleteError::Linked.to_string());
    }
    let is_replaced = changes
        .context
        .view()
        .is_ok_and(|view| view.topics.get(&*id.topic).is_some_and(|it| it.replaces(link.source_id)));
    // The source may have other records at these offsets.
    if is_replaced || link.stopped.contains_key(&id.index) {
        return refuse(Code::PolicyViolation, "The link has stopped copying the partition.");
    }
    let deleted = within(QUERY_LIMIT, delete_copied(changes, partition, offset)).await;
    deleted.map_err(|error| changes.unavailable(&error))?
}

fn refuse(code: Code, message: &str) -> Outcome<i64> {
    Err(SourceRefusal { code: code.code(), message: message.to_owned() })
}

async fn delete_copied(changes: &Changes, partition: &Partition, mut offset: i64) -> Result<Outcome<i64>> {
    let _turn = changes.deletions.acquire().await;
    let (id, view) = (partition.id(), changes.reachable_view().await?);
    if offset == -1 || offset > partition.high_watermark() {
        let places = [TopicPartition::new(&*id.topic, id.index)];
        let mut ends = view.offsets(&places, Bound::HighWatermark).await;
        let end = ends.remove(&places[0]).expect("each partition has a result")?;
        if offset > end {
            return Ok(refuse(Code::OffsetOutOfRange, "The offset is beyond the high watermark."));
        }
        offset = if offset == -1 { end } else { offset };
    }
    // A deletion of records that are not copied yet would stop the partition.
    while partition.high_watermark() < offset {
        sleep(COPY_POLL_INTERVAL).await;
    }
    let wanted = DeleteRecordsPartition::default().with_partition_index(id.index).with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(topic_name(&id.topic)).with_partitions(vec![wanted]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(QUERY_LIMIT.as_millis() as i32);
    let response = view.client.to(view.leader(&id.topic, id.index)?.0, &request).await?;
    let result = response.topics.first().and_then(|topic| topic.partitions.first());
    let code = result.ok_or_else(|| other("the source's response lacks the partition"))?.error_code;
    Ok(changes.outcome(DELETION, &id.topic, code, None).map(|()| offset))
}
