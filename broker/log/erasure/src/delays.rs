//! Copies the effective erasure delays of the topics to the image, which knows neither the brokers' options nor the config syntax.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{EraseStep, Image, Level, TopicChange};
use aquifer_types::TopicId;
use tokio::time::sleep;
use tracing::{debug, warn};

use crate::{Eraser, ITEMS_PER_STEP};

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Runs until the metadata ends.
pub(crate) async fn follow(eraser: &Eraser) {
    let mut images = eraser.context().metadata.changes();
    if eraser.context().metadata.image().level() < Level::ERASURE
        && eraser.partitions.default_erase_delay_ms().is_some()
    {
        warn!(
            "log.erase.max.delay.ms sets no erasure deadline at this feature level; raise the level with `aquifer feature upgrade --all`"
        );
    }
    // The image whose delays this broker has copied.
    let mut copied: Option<Image> = None;
    'images: loop {
        let image = Arc::clone(&images.borrow_and_update());
        let (previous, changed) = (copied.take(), image.changed());
        if image.level() >= Level::ERASURE && eraser.coordinates(&image) {
            for delays in differences(eraser, &image, previous.as_ref()).chunks(ITEMS_PER_STEP) {
                if let Err(error) = eraser.propose(EraseStep::SetDelays(delays.to_vec())).await {
                    debug!(%error, "could not record the erasure delays of topics; retrying");
                    sleep(RETRY_PAUSE).await;
                    continue 'images;
                }
            }
            copied = Some(image.only_topics());
        }
        drop(image);
        if images.wait_for(|image| image.changed() != changed).await.is_err() {
            return;
        }
    }
}

/// The topics whose recorded delays differ from the effective ones. Only those that may have changed since `previous` are examined.
fn differences(eraser: &Eraser, image: &Image, previous: Option<&Image>) -> Vec<(TopicId, Option<i64>)> {
    let topics: Vec<TopicId> = match previous.filter(|old| old.changed().configs == image.changed().configs) {
        Some(old) => {
            let id = |change| match change {
                TopicChange::Added(topic)
                | TopicChange::Removed(topic)
                | TopicChange::Updated { new: topic, .. } => topic.id,
            };
            image.topic_changes(old).map(id).collect()
        }
        None => {
            image.topics().chain(image.deleted_topics().map(|it| &*it.topic)).map(|topic| topic.id).collect()
        }
    };
    let effective: BTreeMap<_, _> =
        topics.into_iter().map(|id| (id, eraser.tier().merging.policy(image, id).erase_delay_ms)).collect();
    let differs = |&(id, delay_ms): &(TopicId, Option<i64>)| {
        let recorded = image.topic_erasure(id).filter(|topic| topic.is_active);
        let is_renamed =
            recorded.zip(image.topic(id)).is_some_and(|(recorded, topic)| recorded.name != topic.name);
        is_renamed || recorded.map(|topic| topic.delay_ms) != delay_ms
    };
    effective.into_iter().filter(differs).collect()
}
