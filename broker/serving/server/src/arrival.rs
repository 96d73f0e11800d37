//! Requests that reach the next leader early: another broker has told the client of a move that this broker has not completed.

use aquifer_access::{Operation, Resource};
use aquifer_image::Image;
use aquifer_partition::LookupError;
use tokio::time::timeout;

use crate::call::Call;
use crate::context::Context;
use crate::moves::Key;
use crate::moves::hold::HOLD_LIMIT;

/// The leader epoch of a request that states none.
pub(crate) const NO_EPOCH: i32 = -1;

/// Whether this broker's image probably lacks a move to this broker that the client knows of. `epoch` is the client's leader epoch.
pub(crate) fn image_is_behind(context: &Context, image: &Image, (topic, index): Key, epoch: i32) -> bool {
    image.partition(topic, index).is_some_and(|partition| match epoch {
        0.. => epoch > partition.leader_epoch.0,
        _ => partition.moving.is_some_and(|moving| moving.to == context.config.node),
    })
}

/// Whether a request for the partition would fail now, but is expected to succeed shortly.
fn is_early(context: &Context, key: Key, epoch: i32) -> bool {
    image_is_behind(context, &context.image(), key, epoch)
        || match context.services.partitions.get(key.0, key.1) {
            Ok(partition) => epoch > partition.leader_epoch(),
            Err(error) => matches!(error, LookupError::Opening),
        }
}

/// Waits until a request for the partition is not early any more. The caller must limit the wait.
pub(crate) async fn wait(context: &Context, key: Key, epoch: i32) {
    let (mut images, mut partitions) =
        (context.services.metadata.changes(), context.services.partitions.changes());
    images.mark_unchanged();
    while is_early(context, key, epoch) {
        let changed = tokio::select! {
            biased;
            changed = partitions.changed() => changed,
            changed = images.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// The partition and the client's leader epoch, if a request for the partition is early and the client may know of the topic.
pub(crate) fn if_early(call: &Call, topic: &str, index: i32, epoch: i32) -> Option<(Key, i32)> {
    let key = (call.image().topic_by_name(topic)?.id, index);
    let is_held =
        is_early(&call.context, key, epoch) && call.may(Operation::Describe, Resource::Topic(topic));
    is_held.then_some((key, epoch))
}

/// Holds a request briefly, until its `early` partitions are open.
pub(crate) async fn hold(context: &Context, early: Vec<(Key, i32)>) {
    if early.is_empty() {
        return;
    }
    context.metrics.held_requests.add(1);
    let arrived = async {
        for (key, epoch) in early {
            wait(context, key, epoch).await;
        }
    };
    // After a timeout, the lookup of the partition reports the cause.
    let _ = timeout(HOLD_LIMIT, arrived).await;
}
