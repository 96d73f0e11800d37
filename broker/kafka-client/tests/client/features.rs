//! Feature levels.

use aquifer_kafka_client::Feature;
use kafka_protocol::messages::api_versions_response::{FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiKey, ApiVersionsResponse};

use crate::broker::{answered, with_broker_serving};

async fn features(epoch: i64) -> Vec<Feature> {
    let supported = [("b", 2), ("a", 9)]
        .map(|(name, level)| SupportedFeatureKey::default().with_name(name.into()).with_max_version(level));
    let finalized = FinalizedFeatureKey::default().with_name("a".into()).with_max_version_level(5);
    let response = ApiVersionsResponse::default()
        .with_supported_features(supported.into())
        .with_finalized_features(vec![finalized])
        .with_finalized_features_epoch(epoch);
    let answer = |_, version, _| answered(&response, version);
    let served = [ApiKey::ApiVersions as i16];
    with_broker_serving(&served, answer, &[], async |client| client.features().await)
        .await
        .expect("it responds")
}

#[tokio::test]
async fn a_feature_without_a_finalized_level_is_at_zero_unless_the_levels_are_unknown() {
    let feature = |name: &str, level, supported| Feature { name: name.to_owned(), level, supported };
    assert_eq!(features(1).await, [feature("a", 5, 9), feature("b", 0, 2)]);
    assert_eq!(features(-1).await, []);
}
