//! Keeps producers from writing to the source of a link that has failed over, as soon as that source responds again.

use std::sync::Arc;

use aquifer_image::{Image, LinkChange, is_internal};
use aquifer_kafka_client::{Resource, ResourceKind};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tracing::warn;

use crate::context::Context;
use crate::failures::FENCE;
use crate::fence::SIZE_LIMIT;
use crate::view::View;
use crate::{ErrorKind, Result, fence, topic_configs};

const CONCURRENT_TOPICS: usize = 16;

/// Checks the fence after each contact, because the source may return from a backup that lacks it.
pub(crate) async fn run(context: Arc<Context>) {
    let mut images = context.broker.parts.metadata.changes();
    let has_failed_over = |image: &Arc<Image>| context.link(image).is_ok_and(|link| link.failover.is_some());
    if images.wait_for(has_failed_over).await.is_err() {
        return;
    }

    let mut views = context.source.changes();
    views.mark_changed();
    context.source.refresh();
    while views.changed().await.is_ok() {
        let view = context.view().ok().filter(|_| context.broker.supervises(&context.broker.image()));
        let result = if let Some(view) = view { fence_source(&context, &view).await } else { Ok(()) };
        if result.as_ref().is_err_and(|error| error.kind != ErrorKind::Permission) {
            context.source.refresh();
        }
        context.report(FENCE, result);
    }
}

async fn fence_source(context: &Context, view: &View) -> Result<()> {
    let image = context.broker.image();
    let link = context.link(&image)?;
    let selected =
        view.topics.keys().filter(|name| !is_internal(name) && link.settings.topics.contains(name));
    let mut topics: Vec<_> = image.linked_topics(&link.name).map(|(topic, _)| &*topic.name).collect();
    topics.extend(selected.map(String::as_str));
    topics.sort_unstable();
    topics.dedup();
    // Some brokers of the source may still be down, and they must not delay the fence.
    let is_fenced = if fence::create_missing(&view.client, &topics).await? {
        let applied = fence::applied(view).await?.unwrap_or_default();
        topics.iter().all(|topic| applied.contains(*topic))
    } else {
        topics.retain(|topic| view.topics.contains_key(*topic));
        limit_size(view, &topics).await?
    };
    if !is_fenced {
        context.source.refresh();
    } else if link.failover.is_some_and(|it| !it.is_source_fenced) {
        context.change(LinkChange::SourceFenced).await?;
        warn!(link = &*link.name, topics = topics.len(), "the source of the failed-over link is fenced");
    }
    Ok(())
}

/// Sets the [`SIZE_LIMIT`]. Returns whether all topics already had it.
async fn limit_size(view: &View, topics: &[&str]) -> Result<bool> {
    let ((key, value), mut changes) = (SIZE_LIMIT, Vec::new());
    for (name, configs) in topic_configs::describe(&view.client, ResourceKind::Topic, topics).await? {
        if configs?.get(key).is_none_or(|(present, _)| present != value) {
            let (topic, change) =
                (Resource { kind: ResourceKind::Topic, name }, [(key.to_owned(), Some(value.to_owned()))]);
            changes.push(Box::pin(async move { view.client.alter_configs(&topic, &change, false).await }));
        }
    }
    let changed: Vec<()> = stream::iter(changes).buffered(CONCURRENT_TOPICS).try_collect().await?;
    Ok(changed.is_empty())
}
