//! Levels of features, as clients read them and `kafka-features.sh` changes them.

use aquifer_image::Level;
use aquifer_image::features::{
    AQUIFER_VERSION, GROUP_VERSION, METADATA_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
    newest_levels,
};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use crate::client::{Client, text};
use crate::node::{Node, Setup};
use crate::versions::{api_versions, api_versions_in};

const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;
const UNSAFE_DOWNGRADE: i8 = 3;

async fn update(client: &mut Client, feature: &str, level: i16, upgrade_type: i8) -> UpdateFeaturesResponse {
    let update = FeatureUpdateKey::default()
        .with_feature(text(feature))
        .with_max_version_level(level)
        .with_upgrade_type(upgrade_type);
    client.call(2, &UpdateFeaturesRequest::default().with_feature_updates(vec![update])).await
}

#[tokio::test(start_paused = true)]
async fn only_features_that_are_built_are_finalized() {
    let node = Node::start().await;
    let versions = api_versions(&mut node.client()).await;
    let finalized: Vec<_> = versions
        .finalized_features
        .iter()
        .map(|one| (one.name.as_str(), one.min_version_level, one.max_version_level))
        .collect();
    let newest = Level::NEWEST.0;
    let levels = [
        (AQUIFER_VERSION, newest, newest),
        (GROUP_VERSION, 1, 1),
        (METADATA_VERSION, 33, 33),
        (SHARE_VERSION, 2, 2),
        (STREAMS_VERSION, 1, 1),
        (TRANSACTION_VERSION, 2, 2),
    ];
    assert_eq!(finalized, levels);
    let supported: Vec<_> = versions
        .supported_features
        .iter()
        .map(|one| (one.name.as_str(), one.min_version, one.max_version))
        .collect();
    let levels = [
        (AQUIFER_VERSION, 1, newest),
        (GROUP_VERSION, 0, 1),
        (METADATA_VERSION, 30, 33),
        (SHARE_VERSION, 0, 2),
        (STREAMS_VERSION, 0, 1),
        (TRANSACTION_VERSION, 0, 2),
    ];
    assert_eq!(supported, levels);
    let changed = node.metadata.image().changed().features;
    assert_eq!(versions.finalized_features_epoch, i64::try_from(changed.0).expect("small"));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn version_3_omits_supported_features_that_start_at_level_0() {
    let node = Node::start().await;
    let mut client = node.client();
    let (old, new) = (api_versions_in(&mut client, 3).await, api_versions_in(&mut client, 4).await);
    let supported: Vec<_> = old.supported_features.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(supported, [AQUIFER_VERSION, "metadata.version"]);
    assert_eq!(old.finalized_features, new.finalized_features);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn levels_are_changed_only_as_kafka_changes_them() {
    let node = Node::start().await;
    let mut client = node.client();
    let newest = Level::NEWEST.0;
    let refused = [
        (AQUIFER_VERSION, newest + 1, UPGRADE, "only supports versions 1 to"),
        (AQUIFER_VERSION, -1, UPGRADE, "cannot be less than 0"),
        (AQUIFER_VERSION, 1, UPGRADE, "requires a safe or an unsafe downgrade"),
        (AQUIFER_VERSION, 1, SAFE_DOWNGRADE, "cannot represent, so a downgrade"),
        (AQUIFER_VERSION, 1, UNSAFE_DOWNGRADE, "cannot represent, so a downgrade"),
        (AQUIFER_VERSION, newest, 0, "does not support the given upgrade type"),
        (TRANSACTION_VERSION, 3, UPGRADE, "only supports versions 0 to 2"),
        (SHARE_VERSION, 3, UPGRADE, "only supports versions 0 to 2"),
        ("kraft.version", 1, UPGRADE, "does not support this feature"),
    ];
    for (feature, level, upgrade_type, expected) in refused {
        let response = update(&mut client, feature, level, upgrade_type).await;
        let message = response.error_message.expect("a reason");
        assert_eq!(response.error_code, Code::InvalidUpdateVersion.code(), "{message}");
        assert!(message.contains(expected), "{feature}={level}: {message}");
    }
    for (feature, level) in [(AQUIFER_VERSION, newest), (METADATA_VERSION, 33)] {
        let response = update(&mut client, feature, level, UPGRADE).await;
        assert_eq!((response.error_code, response.error_message), (0, None), "{feature} is there already");
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_cluster_stays_at_its_level_until_it_is_raised() {
    let node = Node::start_as(Setup { features: Vec::new(), ..Setup::default() }).await;
    let mut client = node.client();
    let level = async |client: &mut Client| {
        let versions = api_versions(client).await;
        let found = versions.finalized_features.iter().find(|one| *one.name == *AQUIFER_VERSION);
        (found.expect("it always has a level").max_version_level, versions.finalized_features_epoch)
    };
    assert_eq!(level(&mut client).await, (1, 0));
    let newest = Level::NEWEST.0;
    let key = FeatureUpdateKey::default().with_feature(text(AQUIFER_VERSION)).with_max_version_level(newest);
    let only_asked =
        UpdateFeaturesRequest::default().with_feature_updates(vec![key]).with_validate_only(true);
    assert_eq!(client.call(1, &only_asked).await.results[0].error_code, 0);
    assert_eq!(level(&mut client).await, (1, 0));

    let response = update(&mut client, AQUIFER_VERSION, newest, UPGRADE).await;
    assert_eq!((response.error_code, response.error_message), (0, None));
    let (raised, epoch) = level(&mut client).await;
    assert_eq!(raised, newest);
    assert!(epoch > 0, "clients keep the levels with the highest epoch");
    node.stop().await;
}

/// The request of `kafka-features.sh upgrade --release-version`.
fn release_upgrade(metadata_version: i16, share_version: i16) -> UpdateFeaturesRequest {
    let levels = [
        (METADATA_VERSION, metadata_version),
        ("kraft.version", 1),
        ("eligible.leader.replicas.version", 1),
        (TRANSACTION_VERSION, 2),
        (GROUP_VERSION, 1),
        (SHARE_VERSION, share_version),
        (STREAMS_VERSION, 1),
    ];
    let key = |(feature, level)| {
        FeatureUpdateKey::default().with_feature(text(feature)).with_max_version_level(level)
    };
    UpdateFeaturesRequest::default().with_feature_updates(levels.map(key).to_vec())
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_to_release_4_4_raises_every_feature() {
    let node = Node::start_as(Setup { features: Vec::new(), ..Setup::default() }).await;
    let mut client = node.client();
    assert_eq!(client.call(2, &release_upgrade(33, 2).with_validate_only(true)).await.error_code, 0);
    assert_eq!(node.metadata.image().level(), Level::FIRST);
    let response = client.call(1, &release_upgrade(33, 2)).await;
    assert_eq!((response.error_code, response.results.len()), (0, 7), "{:?}", response.error_message);
    for (feature, level) in newest_levels() {
        // A Kafka release stands for fixed levels, so the request does not enable later formats.
        let level = if feature == AQUIFER_VERSION { Level::RECOVERY.0 } else { level };
        assert_eq!(node.metadata.image().feature(&feature), level, "{feature}");
    }
    assert_eq!(client.call(2, &release_upgrade(33, 2)).await.error_code, 0, "it can be repeated");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn group_features_depend_on_the_level_of_groups() {
    let features = vec![(AQUIFER_VERSION.to_owned(), Level::BALANCING.0)];
    let node = Node::start_as(Setup { features, ..Setup::default() }).await;
    let mut client = node.client();
    for response in
        [update(&mut client, SHARE_VERSION, 1, UPGRADE).await, client.call(2, &release_upgrade(30, 1)).await]
    {
        assert_eq!(response.error_code, Code::InvalidUpdateVersion.code());
        assert!(response.error_message.expect("a reason").contains("depends on aquifer.version 9"));
    }
    assert_eq!(update(&mut client, AQUIFER_VERSION, Level::GROUPS.0, UPGRADE).await.error_code, 0);
    assert_eq!(update(&mut client, SHARE_VERSION, 1, UPGRADE).await.error_code, 0);
    assert_eq!(node.metadata.image().group_feature(SHARE_VERSION), 1);
    assert_eq!(update(&mut client, SHARE_VERSION, 0, SAFE_DOWNGRADE).await.error_code, 0);
    assert_eq!(node.metadata.image().group_feature(SHARE_VERSION), 0);
    node.stop().await;
}
