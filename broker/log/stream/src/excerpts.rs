//! Keeps on brokers' disks what it takes to open partitions, so that they open while the store is away.
//!
//! That is the *state* in objects: the newest checkpoint of each partition with its attachments and the records after it, and the
//! records of internal topics, which coordinators load.
//! An object's excerpt has those blocks, its index and its footer. The writer of the object hands it out before the commit. This task
//! fetches the excerpts that a broker has missed, from other brokers or from the store, and removes those that nobody needs.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{CommittedRange, INTERNAL_TOPICS, Image, Leaving, Stream, StreamKind};
use aquifer_spool::Spool;
use futures::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::cold::{RangeLocation, read_excerpt};
use crate::shared::Shared;
use crate::state_index::StateIndex;

/// Number of excerpts that are fetched at a time.
const FETCHES_IN_FLIGHT: usize = 4;
/// How long one may take. Others must not wait for one that only a store has that is away.
const FETCH_LIMIT: Duration = Duration::from_secs(10);
/// Interval between two rounds while a broker is being decommissioned, which waits for the others to fetch its excerpts.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(500);

/// Whether a partition's leader needs this range to open it.
pub(crate) fn is_state(image: &Image, range: &CommittedRange) -> bool {
    image
        .stream(range.stream)
        .and_then(|stream| state_from(image, stream))
        .is_some_and(|from| from < range.end)
}

/// The offset from which the ranges of a stream are state.
fn state_from(image: &Image, stream: &Stream) -> Option<u64> {
    let is_internal =
        || image.topic(stream.topic).is_some_and(|topic| INTERNAL_TOPICS.contains(&&*topic.name));
    let from = if stream.kind == StreamKind::Meta || is_internal() { Some(0) } else { stream.replay_from };
    from.filter(|_| !stream.deleted)
}

/// The data streams of internal topics.
pub(crate) fn internal_streams(image: &Image) -> BTreeSet<u64> {
    let topics = INTERNAL_TOPICS.iter().filter_map(|name| image.topic_by_name(name));
    topics
        .flat_map(|topic| image.partitions_of(topic.id))
        .map(|(_, partition)| partition.data.get())
        .collect()
}

/// Looks after this broker's excerpts until the streams stop.
pub(crate) async fn run(shared: Arc<Shared>, spool: Spool) -> Result<(), Infallible> {
    let keeping = async {
        let mut state = StateIndex::new(state_from);
        loop {
            if spool.is_known() {
                round(&shared, &spool, &mut state).await;
            }
            let mut images = shared.metadata.changes();
            let decommission = async {
                sleep(HANDOVER_INTERVAL).await;
                if images.wait_for(|image| is_decommissioning(image)).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let _ = timeout(shared.config.sweep_interval, decommission).await;
        }
    };
    shared.stop.run_until_cancelled(keeping).await;
    Ok(())
}

fn is_decommissioning(image: &Image) -> bool {
    image.brokers().any(|broker| broker.is_live() && broker.leaving == Some(Leaving::Decommission))
}

async fn round(shared: &Arc<Shared>, spool: &Spool, state: &mut StateIndex) {
    let image = shared.metadata.image();
    state.follow(&image);
    spool.retain_excerpts(&image, |object| state.contains(object)).await;
    let missing: Vec<_> = state.objects().filter(|range| spool.lacks_excerpt(&image, range.object)).collect();
    let fetch = |range: CommittedRange| async move {
        // Earlier fetches may have taken long.
        let image = shared.metadata.image();
        let is_live = image.range_at(range.stream, range.first).is_some_and(|now| now.object == range.object);
        let Some(place) = RangeLocation::of(&image, range).filter(|_| is_live) else { return };
        let kept = match timeout(FETCH_LIMIT, read_excerpt(shared, &image, &place)).await {
            Ok(Ok(excerpt)) => spool.keep_here(range.object, excerpt).await,
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {FETCH_LIMIT:?}")),
        };
        if let Err(reason) = kept {
            debug!(object = %range.object, reason, "could not copy an object excerpt to this broker's spool; retrying in the next round");
        }
    };
    stream::iter(missing).map(fetch).buffer_unordered(FETCHES_IN_FLIGHT).count().await;
}
