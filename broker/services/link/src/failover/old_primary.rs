//! Keeps producers from writing to the source of a link that has failed over, as soon as that source responds again.

use std::sync::Arc;

use aquifer_image::{Image, Link, LinkChange, is_internal};
use aquifer_kafka_client::{Resource, ResourceKind};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tracing::warn;

use crate::access::stored;
use crate::source::View;
use crate::status::{Problem, listed};
use crate::worker::Worker;
use crate::{ErrorKind, Result, fence, topic_configs};

pub(crate) const TASK: &str = "fence";
/// The topic config that fences a source without an authorizer. No batch is that small.
pub(crate) const SIZE_LIMIT: (&str, &str) = ("max.message.bytes", "1");
const CONCURRENT_TOPICS: usize = 16;

/// The fences that this cluster still has from its own time as an old primary. The link removes only those that it has copied.
pub(crate) fn leftover(image: &Image, link: &Link) -> Option<Problem> {
    let following = image.linked_topics(&link.name).filter(|(_, it)| it.state.follows());
    let fences = following.map(|(topic, _)| stored(&fence::acl(&topic.name)));
    let own = fences.filter(|acl| image.security().acls.contains(acl) && !link.acls.contains(acl));
    Some(Problem {
        subject: Some(listed(own.map(|acl| acl.resource_name))).filter(|names| !names.is_empty())?,
        cause: "an ACL of this cluster denies all writes, also after a failover or a promotion".to_owned(),
        remedy: "run `aquifer acl delete --deny --principal 'User:*' --operation write --topic TOPIC`"
            .to_owned(),
    })
}

/// Checks the fence after each contact, because the source may return from a backup that lacks it.
pub(crate) async fn run(worker: Arc<Worker>) {
    worker.following.cancelled().await;

    let mut views = worker.source.views.subscribe();
    views.mark_changed();
    worker.source.refresh();
    while views.changed().await.is_ok() {
        let view = worker.view().ok().filter(|_| worker.broker.supervises(&worker.broker.image()));
        let result = if let Some(view) = view { fence_source(&worker, &view).await } else { Ok(()) };
        if result.as_ref().is_err_and(|error| error.kind != ErrorKind::Permission) {
            worker.source.refresh();
        }
        worker.report(TASK, result);
    }
}

async fn fence_source(worker: &Worker, view: &View) -> Result<()> {
    let image = worker.broker.image();
    let link = worker.link(&image)?;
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
        worker.source.refresh();
    } else if link.failover.is_some_and(|it| !it.is_source_fenced) {
        worker.change(LinkChange::SourceFenced).await?;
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
