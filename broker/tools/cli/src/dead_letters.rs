//! Checks whether brokers can write to the dead-letter topic of a share group. They accept the group's config without this check.

use std::time::Duration;

use aquifer_kafka_client::{Client, ClientError, ConfigEntry, Resource, ResourceKind};
use futures::future::join;
use kafka_protocol::error::ResponseError;
use tokio::time::timeout;

/// The group config that names the topic.
pub(crate) const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The check is only advice, so it must not delay the command for long.
const CHECK_LIMIT: Duration = Duration::from_secs(5);

/// A warning if the dead letters for this topic would be dropped. Conditions that the user may not inspect are skipped.
pub(crate) async fn warning(client: &Client, name: &str) -> Option<String> {
    let topic = Resource { kind: ResourceKind::Topic, name: name.to_owned() };
    let configs = Box::pin(join(broker_configs(client), client.configs(&topic)));
    let (broker, topic) = timeout(CHECK_LIMIT, configs).await.ok()?;
    let topic = topic.as_deref().map_err(ClientError::code);
    let problem = problem(name, &broker.unwrap_or_default(), topic)?;
    Some(format!("dead letters will be dropped, because topic '{name}' {problem}"))
}

async fn broker_configs(client: &Client) -> Option<Vec<ConfigEntry>> {
    let node = client.metadata(Some(&[])).await.ok()?.nodes.first()?.id;
    client.configs(&Resource { kind: ResourceKind::Broker, name: node.to_string() }).await.ok()
}

fn problem(
    name: &str,
    broker: &[ConfigEntry],
    topic: Result<&[ConfigEntry], Option<ResponseError>>,
) -> Option<String> {
    if let Some(prefix) = value(broker, PREFIX).filter(|prefix| !name.starts_with(prefix)) {
        return Some(format!("does not begin with '{prefix}' ({PREFIX})"));
    }
    let is_true = |configs, key| value(configs, key).is_some_and(|text| text.eq_ignore_ascii_case("true"));
    match topic {
        Ok(configs) if !is_true(configs, ENABLE) => {
            Some(format!("does not allow them; run `aquifer config alter topic {name} --set {ENABLE}=true`"))
        }
        Err(Some(ResponseError::InvalidTopicException)) => Some("does not have a valid name".to_owned()),
        Err(Some(ResponseError::UnknownTopicOrPartition))
            if value(broker, AUTO_CREATE).is_some() && !is_true(broker, AUTO_CREATE) =>
        {
            Some(format!("does not exist; run `aquifer topic create {name} --config {ENABLE}=true`"))
        }
        Ok(_) | Err(_) => None,
    }
}

fn value<'a>(configs: &'a [ConfigEntry], key: &str) -> Option<&'a str> {
    configs.iter().find(|entry| entry.name == key)?.value.as_deref().map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(name: &str, value: &str) -> ConfigEntry {
        ConfigEntry { name: name.to_owned(), value: Some(value.to_owned()), source: None, read_only: false }
    }

    #[test]
    fn each_reason_for_dropped_dead_letters_is_reported() {
        let broker = [entry(PREFIX, "dlq."), entry(AUTO_CREATE, "false")];
        let (enabled, disabled) = ([entry(ENABLE, "true")], [entry(ENABLE, "false")]);
        let missing = Err(Some(ResponseError::UnknownTopicOrPartition));
        for (name, topic, reason) in [
            ("orders-dlq", Ok(&enabled[..]), "does not begin with 'dlq.'"),
            ("dlq.a", Ok(&disabled[..]), "does not allow them"),
            ("dlq.a b", Err(Some(ResponseError::InvalidTopicException)), "does not have a valid name"),
            ("dlq.a", missing, "does not exist"),
        ] {
            let problem = problem(name, &broker, topic).expect(reason);
            assert!(problem.starts_with(reason), "{problem}");
        }
        assert_eq!(problem("dlq.a", &broker, Ok(&enabled)), None);
        assert_eq!(problem("dlq.a", &[entry(AUTO_CREATE, "true")], missing), None);
        assert_eq!(problem("a", &[], Err(Some(ResponseError::TopicAuthorizationFailed))), None);
    }
}
