//! `aquifer topic alter --replication-factor`

use aquifer_kafka_client::{Client, ClientError, REPLICATION_FACTOR, Resource, ResourceKind};
use aquifer_types::Counted;
use kafka_protocol::error::ResponseError;

use crate::connect::Change;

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
        message.push_str(&format!("\nthe factor does not change the copies of its records: {copies}"));
    }
    Ok(Change::new(name, true, message))
}
