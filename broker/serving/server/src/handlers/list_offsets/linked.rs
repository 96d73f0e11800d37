//! The offsets that only the source of a link knows, because the copy may lack the newest records.

use aquifer_coordinator::{OffsetQuery, SourceOffset};
use aquifer_image::{Image, LinkState};
use aquifer_partition::{FoundOffset, OffsetSpec, Partition};
use kafka_protocol::ResponseError as Code;

use crate::call::Call;
use crate::errors::ApiError;

/// The query for the source, if the partition follows one. The image must be older than the lookup in the copy.
pub(super) fn query(
    image: &Image,
    partition: &Partition,
    spec: OffsetSpec,
    read_committed: bool,
) -> Option<OffsetQuery> {
    let timestamp = match spec {
        OffsetSpec::Latest => -1,
        OffsetSpec::MaxTimestamp => -3,
        OffsetSpec::Timestamp(timestamp_ms) => timestamp_ms,
        _ => return None,
    };
    let (topic, index) = (partition.id().topic_id, partition.id().index);
    let follows =
        image.links().next().is_some() && image.topic(topic)?.link_state().is_some_and(LinkState::follows);
    follows.then_some(OffsetQuery { topic, index, timestamp, read_committed })
}

/// Corrects the results of lookups in the copy that later records can change.
pub(super) async fn complete(
    call: &Call,
    mut lookups: Vec<(OffsetQuery, &mut Result<FoundOffset, ApiError>)>,
) {
    lookups
        .retain(|(query, found)| found.as_ref().is_ok_and(|found| query.timestamp < 0 || found.offset < 0));
    let Some(links) = call.services().links.as_ref().filter(|_| !lookups.is_empty()) else { return };
    let results = links.source_offsets(lookups.iter().map(|(query, _)| *query).collect()).await;
    for ((_, found), result) in lookups.into_iter().zip(results) {
        match result {
            SourceOffset::Found { offset, timestamp_ms }
                if found.as_ref().is_ok_and(|it| it.offset < offset) =>
            {
                // The epoch that the offset will have in the copy is not known yet.
                *found = Ok(FoundOffset { offset, timestamp_ms, leader_epoch: None });
            }
            SourceOffset::Found { .. } | SourceOffset::OnlyCopy => {}
            SourceOffset::Unknown => *found = Err(unavailable()),
        }
    }
}

/// Looks up one offset for a `read_uncommitted` client, also on the source if the partition follows one.
pub(super) async fn find(
    call: &Call,
    partition: &Partition,
    spec: OffsetSpec,
) -> Result<FoundOffset, ApiError> {
    let query = query(&call.image(), partition, spec, false);
    let mut found = partition.list_offset(spec, false, None).await.map_err(|error| ApiError::from(&error));
    if let Some(query) = query {
        complete(call, vec![(query, &mut found)]).await;
    }
    found
}

/// Every client retries this error.
fn unavailable() -> ApiError {
    ApiError::new(Code::LeaderNotAvailable, "The source of the link has not reported the offset.")
}
