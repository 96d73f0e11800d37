//! Prompts the tasks that rewrite and delete objects, and gives up the unfinished objects that erasures wait for.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{EraseStep, Image, ObjectState};
use aquifer_types::ObjectId;

use crate::{Eraser, ITEMS_PER_STEP, Result};

/// An object that a live broker may still be writing is given up after this time. Its writer then starts again.
const LONGEST_WRITE: Duration = Duration::from_secs(600);

pub(crate) async fn delete(eraser: &Eraser, image: Arc<Image>) -> Result {
    let (tier, now_ms) = (eraser.tier(), eraser.context().clock.wall_ms());
    if image.objects_to_rewrite().next().is_some() {
        tier.merging.wake();
    }
    let is_unfinished = |object: &ObjectId| is_unfinished(eraser, &image, *object, now_ms);
    let unfinished: Vec<_> =
        image.uncommitted_before_erasure().filter(is_unfinished).take(ITEMS_PER_STEP).collect();
    if !unfinished.is_empty() {
        eraser.propose(EraseStep::Abandon(unfinished)).await?;
    }
    let is_deletable = image.objects_to_erase(now_ms).any(|object| !image.is_protected(object));
    if is_deletable && eraser.coordinates(&image) && tier.access.fence.allows_deletion() {
        aquifer_maintenance::sweep_once(tier).await;
    }
    Ok(())
}

/// Whether this broker should give up a prepared object.
fn is_unfinished(eraser: &Eraser, image: &Image, object: ObjectId, now_ms: i64) -> bool {
    let context = eraser.context();
    let Some(&ObjectState::Prepared { node, broker_epoch, deadline_ms }) = image.object(object) else {
        return false;
    };
    if (node, broker_epoch) == (context.node, context.broker_epoch) {
        let remaining = context.config.prepared_limit.saturating_sub(LONGEST_WRITE);
        return context.unfinished.contains(object) || deadline_ms - now_ms < remaining.as_millis() as i64;
    }
    eraser.coordinates(image) && !(image.is_live(node) && image.broker_epoch(node) == Some(broker_epoch))
}
