//! `aquifer topic alter --replication-factor`

use aquifer_kafka_client::{Client, ClientError, REPLICATION_FACTOR, Resource, ResourceKind};
use aquifer_types::Counted;
use kafka_protocol::error::ResponseError;

use crate::connect::Change;
use crate::output::warn;

pub(super) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// Warns if a change of the factor changes the number of copies that writes require, because the factor limits that number.
pub(crate) async fn warn_about_minimum(client: &Client, topic: &Resource, before: &str, after: &str) {
    let configs = client.configs(topic).await.unwrap_or_default();
    let configured = configs.iter().find(|entry| entry.name == MIN_INSYNC_REPLICAS);
    let Some(minimum) = configured.and_then(|entry| entry.value.as_deref()?.parse::<u32>().ok()) else {
        return;
    };
    let required = |factor: &str| factor.parse().ok().map(|factor| minimum.min(factor));
    if let (Some(before), Some(after)) = (required(before), required(after))
        && before != after
    {
        warn(&format!(
            "topic '{}' has min.insync.replicas={minimum}, which the replication factor limits: with the new factor, the number of \
             copies that writes with acks=all require changes from {before} to {after}",
            topic.name
        ));
    }
}

/// Sets the replication factor of a topic, without assigning replicas.
pub(super) async fn set_factor(
    client: &Client,
    name: &str,
    factor: i16,
    dry_run: bool,
) -> Result<Change, ClientError> {
    let metadata = client.metadata(Some(&[name])).await?;
    let topic = Resource { kind: ResourceKind::Topic, name: name.to_owned() };
    let Some(present) = client.replication_factor(&topic).await?.and_then(|entry| entry.value) else {
        let message = "on Apache Kafka, and on Aquifer before 0.6.0, only a reassignment changes the replication factor; use \
                       `aquifer partition move`";
        let what = format!("topic '{name}'");
        return Err(ClientError::Refused {
            what,
            code: ResponseError::InvalidConfig,
            message: Some(message.to_owned()),
        });
    };
    // The request also fails if pinned partitions have another number of replicas, so it is sent even if the factor is the same.
    let wanted = factor.to_string();
    client.alter_configs(&topic, &[(REPLICATION_FACTOR.to_owned(), Some(wanted.clone()))], dry_run).await?;
    if present == wanted {
        return Ok(Change::new(
            name,
            false,
            format!("topic '{name}' already has replication factor {factor}"),
        ));
    }
    warn_about_minimum(client, &topic, &present, &wanted).await;
    let transition = format!("the replication factor of topic '{name}' from {present} to {factor}");
    if dry_run {
        return Ok(Change::planned(name, &format!("change {transition}")));
    }
    let mut message = format!("changed {transition}");
    let brokers = client.brokers().await?.len();
    if usize::from(factor.unsigned_abs()) > brokers {
        message.push_str(&format!("; clients see only {}, one on each broker", Counted(brokers, "replica")));
    }
    let copies = client.copies(&metadata.nodes, &metadata.topics).await;
    if let Some(copies) = metadata.topics.first().and_then(|topic| copies.of(topic)) {
        message.push_str(&format!("\ncopies of each record, as before: {copies}"));
    }
    Ok(Change::new(name, true, message))
}
