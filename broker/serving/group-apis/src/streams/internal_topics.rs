//! Creates the repartition and changelog topics of a streams group on behalf of one of its members.

use std::time::Duration;

use aquifer_groups::{
    Groups,
    streams::{StatusCode, StreamsHeartbeat, TopicInfo},
};
use aquifer_server::handler::{ApiError, Call, RequestedTopic};
use kafka_protocol::ResponseError as Code;
use tokio::time::timeout;

/// How long a heartbeat waits for the metadata quorum. The member sends no other heartbeat meanwhile, and its session must not expire.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// How many topics a status names.
const TOPICS_IN_STATUS: usize = 3;

/// Creates the topics that the coordinator has handed to this heartbeat, and adds a failure to the response's status.
pub(super) async fn create(call: &Call, groups: &Groups, group_id: &str, response: &mut StreamsHeartbeat) {
    let topics: Vec<_> = response.create_topics.drain(..).map(requested).collect();
    if topics.is_empty() {
        return;
    }
    let interval = Duration::from_millis(u64::try_from(response.heartbeat_interval_ms).unwrap_or(0));
    // After a timeout, the coordinator hands the topics out again once its back-off has elapsed.
    let Ok(failures) = timeout(interval.min(MAX_WAIT), call.create_topics(topics)).await else { return };
    let Some((_, first)) = failures.first() else {
        return groups.report_topic_creation(group_id, None).await;
    };
    // Another member may have the missing permission, so a denial does not delay the next attempt.
    let (message, shared_failure) = if first.code == Code::TopicAuthorizationFailed.code() {
        let topics = summary(&failures, |topic, _| topic.to_owned());
        (format!("The client lacks the Create permission for {topics}."), None)
    } else {
        let topics = summary(&failures, |topic, error| format!("{topic} ({})", error.message));
        let message = format!("The broker could not create {topics}.");
        (message.clone(), Some(message))
    };
    let status = response.statuses.iter_mut().find(|it| it.code == StatusCode::MissingInternalTopics);
    if let Some(status) = status {
        status.detail = format!("{} {message}", status.detail);
    }
    groups.report_topic_creation(group_id, shared_failure).await;
}

fn requested(topic: TopicInfo) -> RequestedTopic {
    RequestedTopic {
        name: topic.name,
        partitions: topic.partitions,
        // Kafka Streams sends -1 for the broker's default, and the schema's default is 0.
        replication_factor: Some(topic.replication_factor).filter(|factor| !matches!(factor, -1 | 0)),
        configs: topic.topic_configs.into_iter().map(|config| (config.key, config.value)).collect(),
    }
}

fn summary(failures: &[(String, ApiError)], describe: impl Fn(&str, &ApiError) -> String) -> String {
    let named = failures.iter().take(TOPICS_IN_STATUS).map(|(topic, error)| describe(topic, error));
    let named = named.collect::<Vec<_>>().join(", ");
    match failures.len().saturating_sub(TOPICS_IN_STATUS) {
        0 => named,
        others => format!("{named} and {others} more topics"),
    }
}
