//! Configs that DescribeConfigs lists only while they are set.

use aquifer_options::{Update, kafka, long};
use aquifer_server::{BrokerOption, ServerConfig};
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;

use crate::admin::alter;
use crate::client::{Client, text};
use crate::node::{NODE, Node};

const SET: i8 = 0;
const DELETE: i8 = 1;

/// The value of a config if it is listed, or the error code.
pub(crate) async fn listed(
    client: &mut Client,
    resource: (i8, &str),
    name: &str,
) -> Result<Option<String>, i16> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource.0)
        .with_resource_name(text(resource.1))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let result = client.call(4, &request).await.results.remove(0);
    if result.error_code != 0 {
        return Err(result.error_code);
    }
    let found = result.configs.into_iter().find(|config| config.name.as_str() == name);
    Ok(found.map(|config| config.value.map(|value| value.to_string()).unwrap_or_default()))
}

async fn is_listed_only_while_set(client: &mut Client, resource: (i8, &str), name: &str) {
    assert_eq!(listed(client, resource, name).await, Ok(None));
    assert_eq!(alter(client, resource, name, SET, Some("2000")).await, 0);
    assert_eq!(listed(client, resource, name).await, Ok(Some("2000".to_owned())));
    assert_eq!(alter(client, resource, name, DELETE, None).await, 0);
    assert_eq!(listed(client, resource, name).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_reassignment_throttle_is_listed_only_while_it_is_set() {
    const NAME: &str = "leader.replication.throttled.rate";
    let mut config = ServerConfig::new(NODE);
    let spec = kafka(NAME, long(0)).default("9223372036854775807").update(Update::ClusterWide);
    config.broker_options.push(BrokerOption::unset(spec));
    let node = Node::start_with(config).await;
    is_listed_only_while_set(&mut node.client(), (4, "1"), NAME).await;
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_internal_segment_size_is_listed_only_while_it_is_set() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    is_listed_only_while_set(&mut client, (2, "t"), "internal.segment.bytes").await;
    node.stop().await;
}
