//! Keeps the data needed to open partitions on the brokers' disks, so that partitions can open during a store
//! outage.
//!
//! This data is called *state*: each partition's newest checkpoint with its attachments and the headers of later
//! batches, and the records of internal topics, which coordinators load. An object's excerpt contains those blocks,
//! the index and the footer. The object's writer distributes the excerpt before the commit. This task fetches
//! missed excerpts from other brokers or from the store, and removes excerpts that are no longer needed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{Image, Leaving, ObjectState};
use aquifer_spool::Spool;
use aquifer_tier::RangeLocation;
use aquifer_tier::cold::{ColdReader, read_excerpt};
use aquifer_tier::state::state_from;
use aquifer_types::ObjectId;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::state_index::{ROUTINE_PACE, StateIndex, URGENT_PACE};

/// Number of excerpts that are fetched at a time.
const FETCHES_IN_FLIGHT: usize = 4;
/// The timeout for fetching an excerpt. An excerpt that only an unavailable store has must not block the
/// others.
const FETCH_LIMIT: Duration = Duration::from_secs(10);
/// The interval between two rounds after the brokers have changed, and during a decommission. An excerpt may then have a single copy.
const URGENT_INTERVAL: Duration = Duration::from_millis(200);
/// How long that interval applies after a change. Uploads that have not sent this broker their excerpts may still be committed, and
/// the brokers that have the excerpts may still be starting.
const URGENT_PERIOD: Duration = Duration::from_secs(10);

/// Maintains this broker's excerpts until the streams stop.
pub(crate) async fn run(cold: Arc<ColdReader>, spool: Spool) -> Result<(), Infallible> {
    let keeping = async {
        let mut state = StateIndex::new(state_from);
        let mut images = cold.context.metadata.changes();
        let (mut brokers, mut changed_at) = (images.borrow().changed().brokers, Instant::now());
        loop {
            let current = images.borrow().changed().brokers;
            if current != brokers {
                (brokers, changed_at) = (current, Instant::now());
            }
            let is_recent = changed_at.elapsed() < URGENT_PERIOD;
            if spool.is_known() {
                let is_urgent = is_recent || is_decommissioning(&images.borrow());
                round(&cold, &spool, &mut state, if is_urgent { URGENT_PACE } else { ROUTINE_PACE }).await;
            }
            let urgent = async {
                sleep(URGENT_INTERVAL).await;
                let is_urgent = |image: &Arc<Image>| {
                    is_recent || image.changed().brokers != brokers || is_decommissioning(image)
                };
                if images.wait_for(is_urgent).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            let _ = timeout(cold.context.config.sweep_interval, urgent).await;
        }
    };
    cold.context.stop.run_until_cancelled(keeping).await;
    Ok(())
}

fn is_decommissioning(image: &Image) -> bool {
    image.brokers().any(|broker| broker.is_live() && broker.leaving == Some(Leaving::Decommission))
}

fn is_committed(image: &Image, object: ObjectId) -> bool {
    matches!(image.object(object), Some(ObjectState::Committed { .. }))
}

async fn round(cold: &ColdReader, spool: &Spool, state: &mut StateIndex, pace: Duration) {
    let image = cold.context.metadata.image();
    state.follow(&image, pace).await;
    let is_needed = |object| is_committed(&image, object) && state.may_contain(object);
    spool.retain_excerpts(&image, is_needed).await;
    let is_missing =
        |object: &ObjectId| is_committed(&image, *object) && spool.lacks_excerpt(&image, *object);
    let missing: Vec<_> = state.objects().filter(is_missing).collect();
    drop(image);
    let fetch = |object: ObjectId| async move {
        // Earlier fetches may have taken long.
        let image = cold.context.metadata.image();
        if !is_committed(&image, object) {
            return;
        }
        let Some(place) = RangeLocation::of_object(&image, object) else { return };
        let place = RangeLocation { is_state: true, ..place };
        let kept = match timeout(FETCH_LIMIT, read_excerpt(cold, &image, &place)).await {
            Ok(Ok(excerpt)) => spool.keep_here(object, excerpt).await,
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no response within {FETCH_LIMIT:?}")),
        };
        if let Err(reason) = kept {
            debug!(%object, reason, "could not copy an object excerpt to this broker's spool; retrying in the next round");
        }
    };
    stream::iter(missing).map(fetch).buffer_unordered(FETCHES_IN_FLIGHT).count().await;
}
