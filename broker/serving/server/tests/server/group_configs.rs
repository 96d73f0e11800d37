//! The configs of groups, which need not exist.

use aquifer_group_configs::ConsumerOptions;
use aquifer_options::Options;
use aquifer_server::{BrokerOption, ServerConfig};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, DescribeConfigsRequest, ListConfigResourcesRequest, alter_configs_request,
};

use crate::admin::alter;
use crate::client::{Client, text};
use crate::listed_configs::listed;
use crate::node::{NODE, Node};

const GROUP: (i8, &str) = (32, "g");
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;

async fn describe(client: &mut Client) -> Vec<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(GROUP.0)
        .with_resource_name(text(GROUP.1))
        .with_configuration_keys(None);
    let request =
        DescribeConfigsRequest::default().with_include_synonyms(true).with_resources(vec![resource]);
    client.call(4, &request).await.results.remove(0).configs
}

async fn configured_groups(client: &mut Client) -> Vec<String> {
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP.0]);
    let resources = client.call(1, &request).await.config_resources;
    resources.iter().map(|resource| resource.resource_name.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_group_without_configs_is_described_with_the_defaults() {
    let node = Node::start().await;
    let mut client = node.client();
    let configs = describe(&mut client).await;
    assert_eq!(configs.len(), 21);
    assert!(
        configs.iter().all(|config| config.config_source == 5 && config.value.is_some() && !config.read_only)
    );
    assert_eq!(listed(&mut client, GROUP, "streams.assignor.name").await, Ok(Some("sticky".to_owned())));
    assert_eq!(listed(&mut client, (32, ""), "any").await, Err(Code::InvalidRequest.code()));
    assert_eq!(listed(&mut client, GROUP, "streams.num.warmup.replicas").await, Ok(None));
    assert_eq!(alter(&mut client, GROUP, "streams.num.warmup.replicas", SET, Some(" 3")).await, 0);
    assert_eq!(listed(&mut client, GROUP, "streams.num.warmup.replicas").await, Ok(Some("3".to_owned())));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_config_is_described_with_all_its_sources() {
    const NAME: &str = "consumer.assignment.interval.ms";
    const OPTION: &str = "group.consumer.assignment.interval.ms";
    let mut config = ServerConfig::new(NODE);
    config.broker_options.extend(ConsumerOptions::OPTIONS.iter().copied().map(BrokerOption::unset));
    config.options.insert(OPTION.to_owned(), "3".to_owned());
    let node = Node::start_with(config).await;
    let mut client = node.client();
    assert_eq!(alter(&mut client, (4, ""), OPTION, SET, Some("15001")).await, Code::InvalidRequest.code());
    assert_eq!(alter(&mut client, (4, ""), OPTION, SET, Some("2")).await, 0);
    assert_eq!(alter(&mut client, GROUP, NAME, SET, Some("1")).await, 0);
    let configs = describe(&mut client).await;
    let config = configs.iter().find(|config| *config.name == *NAME).expect("it is listed");
    assert_eq!((config.value.as_deref(), config.config_source), (Some("1"), 8));
    let synonyms: Vec<_> = config
        .synonyms
        .iter()
        .map(|one| (&*one.name, one.value.as_deref().expect("a value"), one.source))
        .collect();
    assert_eq!(synonyms, [(NAME, "1", 8), (OPTION, "2", 3), (OPTION, "3", 4), (OPTION, "1000", 5)]);

    assert_eq!(configured_groups(&mut client).await, ["g"]);
    assert_eq!(alter(&mut client, GROUP, NAME, DELETE, None).await, 0);
    assert_eq!(listed(&mut client, GROUP, NAME).await, Ok(Some("2".to_owned())));
    assert!(configured_groups(&mut client).await.is_empty());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_changes_are_rejected() {
    let node = Node::start().await;
    let mut client = node.client();
    for (group, name, operation, value, code) in [
        ("g", "retention.ms", SET, "1", Code::InvalidConfig),
        ("g", "consumer.session.timeout.ms", SET, "60001", Code::InvalidConfig),
        ("g", "consumer.session.timeout.ms", SET, "soon", Code::InvalidConfig),
        ("g", "share.isolation.level", APPEND, "read_committed", Code::InvalidConfig),
        ("", "consumer.session.timeout.ms", SET, "50000", Code::InvalidRequest),
    ] {
        assert_eq!(
            alter(&mut client, (32, group), name, operation, Some(value)).await,
            code.code(),
            "{name}={value}"
        );
    }
    assert!(configured_groups(&mut client).await.is_empty());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn alter_configs_replaces_all_configs_of_a_group() {
    const TAGS: &str = "streams.rack.aware.assignment.tags";
    let node = Node::start().await;
    let mut client = node.client();
    assert_eq!(alter(&mut client, GROUP, TAGS, SET, Some("zone, rack")).await, 0);
    assert_eq!(listed(&mut client, GROUP, TAGS).await, Ok(Some("zone,rack".to_owned())));
    let config = alter_configs_request::AlterableConfig::default()
        .with_name(text("share.auto.offset.reset"))
        .with_value(Some(text("by_duration:PT1H")));
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(GROUP.0)
        .with_resource_name(text(GROUP.1))
        .with_configs(vec![config]);
    let response = client.call(2, &AlterConfigsRequest::default().with_resources(vec![resource])).await;
    assert_eq!(response.responses[0].error_code, 0);
    let configs = describe(&mut client).await;
    let own: Vec<_> =
        configs.iter().filter(|config| config.config_source == 8).map(|config| &*config.name).collect();
    assert_eq!(own, ["share.auto.offset.reset"]);
    node.stop().await;
}
