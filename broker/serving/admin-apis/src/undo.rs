//! Keeps restore points before a request removes records, so that `aquifer topic restore` can undo the request.
//!
//! The published point lacks the last writes, so the request also waits briefly for a new point. It proceeds in any case: as in Kafka,
//! neither the store nor another broker can make it fail.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::{
    Admission, AlterConfigs, Cleanup, ConfigResource, Configs, Image, KeepPoints, KeepReason, KeepStep,
    LinkState, Topic, is_internal,
};
use aquifer_partition::config::{ConfigSources, TopicConfig};
use aquifer_server::handler::Call;
use aquifer_types::TopicId;
use tokio::time::timeout;
use tracing::{debug, warn};

/// The longest wait for a point.
const WAIT_LIMIT: Duration = Duration::from_secs(4);
/// The additional time for the withdrawal of a claim.
const WITHDRAWAL_LIMIT: Duration = Duration::from_secs(1);
/// Kafka Streams deletes the records of topics with this suffix as soon as it has processed them.
const REPARTITION_SUFFIX: &str = "-repartition";

/// The first id of a topic that may lose records, and the kind of the change. `None` stands for all topics.
type Loss = (Option<TopicId>, KeepReason);

/// Precedes a call of DeleteRecords that removes records of these topics.
pub(crate) async fn before_deletion(call: &Call, topics: impl Iterator<Item = TopicId>) {
    let image = call.image();
    let topics = topics.filter_map(|id| image.topic(id)).filter(|topic| can_be_restored(&image, topic));
    let topics = topics.filter(|topic| !topic.name.ends_with(REPARTITION_SUFFIX));
    let losses =
        topics.map(|topic| (Some(image.first_topic_id(topic.id)), KeepReason::DeleteRecords)).collect();
    drop(image);
    keep_points(call, losses).await;
}

/// Precedes all changes of configs in a request, so that its topics get common points. A change of the brokers' defaults concerns
/// all topics.
pub(crate) async fn before_configs(call: &Call, commands: Vec<AlterConfigs>) {
    let image = call.image();
    let losses = commands.into_iter().filter_map(|command| loss_by(call, &image, command)).collect();
    drop(image);
    keep_points(call, losses).await;
}

fn loss_by(call: &Call, before: &Image, command: AlterConfigs) -> Option<Loss> {
    let resource = command.resource.clone();
    let topic = match &resource {
        ConfigResource::Topic(name) => {
            Some(before.topic_by_name(name).filter(|it| can_be_restored(before, it))?)
        }
        ConfigResource::Broker(_) => None,
        ConfigResource::Group(_) => return None,
    };
    let mut after = before.clone();
    after.apply(before.applied().next(), &command.into()).ok()?;
    let [old, new] = [before, &after].map(|image| cleanup(call, image, topic.and(image.configs(&resource))));
    match topic {
        Some(topic) => Some((Some(before.first_topic_id(topic.id)), old.loss_by(new)?)),
        None => Some((None, old.loss_by_default(new)?)),
    }
}

fn cleanup(call: &Call, image: &Image, topic: Option<&Configs>) -> Cleanup {
    let config = call.config();
    TopicConfig::new(&ConfigSources::new(image, config.node, &config.options, topic)).cleanup()
}

/// An erasure deadline takes precedence over an undo. A link's copy loses records only together with its source.
fn can_be_restored(image: &Image, topic: &Topic) -> bool {
    let has_deadline = image.topic_erasure(topic.id).is_some_and(|erasure| erasure.is_active);
    let follows = topic.link_state().is_some_and(LinkState::follows);
    !has_deadline && !follows && !is_internal(&topic.name)
}

async fn keep_points(call: &Call, mut losses: Vec<Loss>) {
    let (metadata, undo_ms) = (&call.services().metadata, call.config().delete_grace_ms);
    let (image, now_ms) = (call.image(), call.services().clock.wall_ms());
    let writes_points =
        image.keep_settings(call.config().node).is_some_and(|settings| settings.writes_points);
    if undo_ms == 0 || !writes_points {
        return;
    }
    let admission = |(topic, reason): Loss| image.admit_change(topic, reason, now_ms);
    let has_new = losses.iter().any(|loss| admission(*loss) == Admission::New);
    for (topic, reason) in losses.extract_if(.., |loss| admission(*loss) == Admission::LimitReached) {
        report_limit(&image, topic, reason);
    }
    let can_take_point = image.backlog().next().is_none() && image.partitions_without_leader() == 0;
    drop(image);

    let topics: BTreeSet<_> = losses.iter().map(|(topic, _)| *topic).collect();
    let has_point = |image: &Arc<Image>| !image.awaited_claims().any(|claim| topics.contains(&claim.topic));
    let keeping = async {
        if has_new {
            let step =
                KeepStep::BeforeChange { changes: losses, undo_ms, wait_ms: WAIT_LIMIT.as_millis() as i64 };
            if let Err(error) = metadata.propose(KeepPoints { now_ms, step }).await {
                return warn!(%error, "could not keep a restore point before a change that removes records");
            }
        }
        if can_take_point {
            drop(metadata.changes().wait_for(has_point).await);
        }
    };
    if timeout(WAIT_LIMIT, keeping).await.is_ok() && has_point(&call.image()) {
        return;
    }
    warn!(
        "no new restore point was written before a change that removes records; an undo would lack the last writes"
    );
    // If the quorum is unavailable, the change fails too.
    let withdrawal = metadata.propose(KeepPoints { now_ms, step: KeepStep::StopWaiting { topics } });
    drop(timeout(WITHDRAWAL_LIMIT, withdrawal).await);
}

fn report_limit(image: &Image, topic: Option<TopicId>, reason: KeepReason) {
    const MESSAGE: &str =
        "no restore point is kept for this change, because too many are kept for earlier ones";
    let topic = topic.and_then(|id| image.topic_with_any_id(id)).map_or("(all)", |topic| &*topic.name);
    match reason {
        // An application may call it many times a second. `aquifer store points` reports the limit.
        KeepReason::DeleteRecords => debug!(topic, "{MESSAGE}"),
        _ => warn!(topic, "{MESSAGE}"),
    }
}
