//! The descriptions that brokers give of their options.

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::protocol::StrBytes;

use crate::client::Client;
use crate::configs::Resource;
use crate::error::{ClientError, accepted};

impl Client {
    /// The description of each option of a resource, by option name.
    ///
    /// # Errors
    /// The user may not describe the configuration, or the broker is older than Kafka 2.6.
    #[boxed]
    pub async fn config_documentation(
        &self,
        resource: &Resource,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let wanted = DescribeConfigsResource::default()
            .with_resource_type(resource.kind.code())
            .with_resource_name(StrBytes::from_string(resource.name.clone()))
            .with_configuration_keys(None);
        let request =
            DescribeConfigsRequest::default().with_resources(vec![wanted]).with_include_documentation(true);
        let mut texts = BTreeMap::new();
        for result in self.of(resource, &request).await?.results {
            let what = format_args!("{} '{}'", resource.kind, resource.name);
            accepted(what, result.error_code, result.error_message.as_deref())?;
            for entry in result.configs {
                texts.extend(entry.documentation.map(|text| (entry.name.to_string(), text.to_string())));
            }
        }
        Ok(texts)
    }
}
