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

use super::{Change, Outcome};
use crate::catalog::is_repartition;
use crate::links::Links;
use crate::source::{Bound, QUERY_LIMIT, topic_name};
use crate::worker::{Worker, within};
use crate::{Result, other};

const DELETION: Change = Change { task: "deletion of records", permission: "Delete" };
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns the offset before which the source has deleted the records.
pub(crate) async fn delete(links: &Links, partition: &Partition, offset: i64) -> Outcome<i64> {
    let (id, image) = (partition.id(), links.broker.image());
    let link = image.topic(id.topic_id).and_then(|it| it.link.as_ref()).filter(|it| it.state.follows());
    let Some((link, worker)) = link.and_then(|link| Some((link, links.worker(&link.link).ok()?))) else {
        return refuse(Code::NotLeaderOrFollower, "The topic no longer follows the source of a link.");
    };
    if !is_repartition(&id.topic) || worker.is_standby() || link.state == LinkState::FailingOver {
        return refuse(Code::PolicyViolation, &DeleteError::Linked.to_string());
    }
    let is_replaced = worker
        .view()
        .is_ok_and(|view| view.topics.get(&*id.topic).is_some_and(|it| it.replaces(link.source_id)));
    // The source may have other records at these offsets.
    if is_replaced || link.stopped.contains_key(&id.index) {
        return refuse(Code::PolicyViolation, "The link has stopped copying the partition.");
    }
    let deleted = within(QUERY_LIMIT, delete_copied(&worker, partition, offset)).await;
    deleted.map_err(|error| worker.unavailable(&error))?
}

fn refuse(code: Code, message: &str) -> Outcome<i64> {
    Err(SourceRefusal { code: code.code(), message: message.to_owned() })
}

async fn delete_copied(worker: &Worker, partition: &Partition, mut offset: i64) -> Result<Outcome<i64>> {
    let _turn = worker.changes.deletions.acquire().await;
    let (id, view) = (partition.id(), worker.reachable_view().await?);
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
    Ok(worker.outcome(DELETION, &id.topic, code, None).map(|()| offset))
}
