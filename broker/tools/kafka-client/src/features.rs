//! The feature levels of a cluster (KIP-584).

use kafka_protocol::messages::ApiVersionsRequest;

use crate::client::Client;
use crate::error::{ClientError, accepted};

/// A feature that a broker supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The name, such as `share.version`.
    pub name: String,
    /// The level that is in force in the cluster.
    pub level: i16,
    /// The highest level that the broker supports. Other nodes may run an older release.
    pub supported: i16,
}

impl Client {
    /// The features of one broker, sorted by name. The list is empty if the broker does not report the levels in force.
    ///
    /// # Errors
    /// No broker responds. The request is not retried.
    pub async fn features(&self) -> Result<Vec<Feature>, ClientError> {
        let request = ApiVersionsRequest::default()
            .with_client_software_name("aquifer".into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").into());
        let response = self.any(&request).await?;
        accepted("feature levels", response.error_code, None)?;
        if response.finalized_features_epoch < 0 {
            return Ok(Vec::new());
        }
        let features = response.supported_features.iter().map(|feature| {
            let finalized = response.finalized_features.iter().find(|it| it.name == feature.name);
            Feature {
                name: feature.name.to_string(),
                level: finalized.map_or(0, |it| it.max_version_level),
                supported: feature.max_version,
            }
        });
        let mut features: Vec<_> = features.collect();
        features.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(features)
    }
}
