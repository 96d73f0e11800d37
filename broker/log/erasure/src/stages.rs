//! Advances the erasures that have finished a stage, and reports the complete ones.

use std::sync::Arc;

use aquifer_image::{EraseStep, Image};
use tracing::{info, warn};

use crate::{Eraser, Result};

pub(crate) async fn advance(eraser: &Eraser, before: Arc<Image>) -> Result {
    let context = eraser.context();
    if !eraser.coordinates(&before) || before.erasures_to_advance(context.clock.wall_ms()).is_empty() {
        return Ok(());
    }
    eraser.propose(EraseStep::Advance).await?;
    for (id, topic) in context.metadata.image().erasure_topics() {
        let known = before.topic_erasure(id).and_then(|topic| topic.erased);
        let Some(erased) = topic.erased.filter(|erased| Some(*erased) != known) else { continue };
        match erased.at_ms - erased.deadline_ms {
            ..=0 => info!(topic = %topic.name, "erased the removed records of a topic"),
            late_ms => {
                warn!(topic = %topic.name, late_ms, "erased the removed records of a topic after their deadline");
            }
        }
        if let Some(listener) = eraser.listener.get() {
            listener(&topic.name, erased);
        }
    }
    Ok(())
}
