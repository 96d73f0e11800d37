//! The feature levels of a cluster (KIP-584).

use aquifer_runtime::boxed;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, UpdateFeaturesRequest};

use crate::client::Client;
use crate::error::{ClientError, accepted};

/// The upgrade types of UpdateFeatures.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;
/// How long the controller may take for a change, in milliseconds.
const CHANGE_LIMIT_MS: i32 = 20_000;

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
    #[boxed]
    pub async fn features(&self) -> Result<Vec<Feature>, ClientError> {
        features_in(&self.any(&versions_request()).await?)
    }

    /// The features of each live broker, by broker id. During a rolling upgrade, the brokers support different levels.
    ///
    /// # Errors
    /// No broker responds. The failure of a single broker is part of the result.
    #[boxed]
    pub async fn features_by_broker(
        &self,
    ) -> Result<Vec<(i32, Result<Vec<Feature>, ClientError>)>, ClientError> {
        let responses = self.each(&versions_request()).await?.into_iter();
        Ok(responses.map(|(node, response)| (node, response.and_then(|it| features_in(&it)))).collect())
    }

    /// Raises each of these features to a level.
    ///
    /// # Errors
    /// A node does not support a level, or the user lacks the Alter permission on the cluster.
    #[boxed]
    pub async fn upgrade_features(
        &self,
        levels: &[(String, i16)],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        self.update_features(levels, UPGRADE, validate_only).await
    }

    /// Lowers each of these features to a level. `lossy` permits a downgrade that discards metadata.
    ///
    /// # Errors
    /// A feature cannot be lowered, or the user lacks the Alter permission on the cluster.
    #[boxed]
    pub async fn downgrade_features(
        &self,
        levels: &[(String, i16)],
        lossy: bool,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        self.update_features(levels, if lossy { UNSAFE_DOWNGRADE } else { SAFE_DOWNGRADE }, validate_only)
            .await
    }

    async fn update_features(
        &self,
        levels: &[(String, i16)],
        upgrade_type: i8,
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let updates = levels.iter().map(|(name, level)| {
            FeatureUpdateKey::default()
                .with_feature(name.clone().into())
                .with_max_version_level(*level)
                .with_upgrade_type(upgrade_type)
        });
        let request = UpdateFeaturesRequest::default()
            .with_feature_updates(updates.collect())
            .with_timeout_ms(CHANGE_LIMIT_MS)
            .with_validate_only(validate_only);
        self.with_retries(|| async {
            let response = self.any(&request).await?;
            accepted("feature levels", response.error_code, response.error_message.as_deref())?;
            response.results.iter().try_for_each(|result| {
                accepted(result.feature.as_str(), result.error_code, result.error_message.as_deref())
            })
        })
        .await
    }
}

fn versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest::default()
        .with_client_software_name("aquifer".into())
        .with_client_software_version(env!("CARGO_PKG_VERSION").into())
}

fn features_in(response: &ApiVersionsResponse) -> Result<Vec<Feature>, ClientError> {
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
