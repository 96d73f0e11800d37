use std::collections::BTreeSet;

use aquifer_image::features::{
    AQUIFER_VERSION, FEATURES, GROUP_VERSION, METADATA_VERSION, TRANSACTION_VERSION,
};
use aquifer_image::*;
use aquifer_types::NodeId;

use crate::fixture::{Cluster, NODE, OTHER, register, register_first_release};

fn update(feature: &str, level: i16, change: FeatureChange) -> UpdateFeatures {
    UpdateFeatures { updates: vec![FeatureUpdate { feature: feature.to_owned(), level, change }] }
}

pub(crate) fn raise(level: Level) -> UpdateFeatures {
    update(AQUIFER_VERSION, level.0, FeatureChange::Upgrade)
}

/// Why an update is refused.
fn reason(cluster: &mut Cluster, command: UpdateFeatures) -> String {
    match cluster.refused(command) {
        Rejection::InvalidFeatureUpdate { reason, .. } => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_new_cluster_has_every_feature_at_its_newest_level() {
    let cluster = Cluster::new();
    assert_eq!(cluster.image.level(), Level::NEWEST);
    for feature in FEATURES {
        assert_eq!(cluster.image.feature(feature.name), feature.newest(), "{}", feature.name);
    }
    assert_eq!(cluster.image.feature("no.such.feature"), 0);
}

#[test]
fn a_cluster_of_the_first_release_stays_at_its_level_until_it_is_raised() {
    let mut cluster = Cluster::of_first_release();
    assert_eq!(cluster.image.level(), Level::FIRST);
    cluster.ok(register(NODE, 2));
    assert_eq!(reason(&mut cluster, raise(Level::FEATURES)), "Broker 2 only supports versions 1 to 1.");
    // The node can go back to its former release as long as nobody raised the level.
    cluster.ok(register_first_release(NODE, 3));
    cluster.ok(register(NODE, 4));
    cluster.ok(register(OTHER, 2));
    assert_eq!(cluster.image.level(), Level::FIRST);

    cluster.ok(raise(Level::FEATURES));
    assert_eq!(cluster.image.level(), Level::FEATURES);
    assert_eq!(cluster.image.changed().features, cluster.image.applied());
}

#[test]
fn a_command_of_a_later_level_is_refused_until_the_level_is_raised() {
    let mut cluster = Cluster::of_first_release();
    let command = update("metadata.version", 30, FeatureChange::Upgrade);
    assert_eq!(cluster.image.check_features(&command), Ok(false));
    let rejection = cluster.refused(command.clone());
    let (needed, present) = (Level::FEATURES, Level::FIRST);
    assert_eq!(rejection, Rejection::LevelTooLow { command: "UpdateFeatures".to_owned(), needed, present });
    assert!(rejection.to_string().contains("upgrade --feature aquifer.version=2"), "{rejection}");

    cluster.ok(register(NODE, 2));
    cluster.ok(register(OTHER, 2));
    assert_eq!(cluster.image.check_features(&raise(Level::FEATURES)), Ok(true));
    cluster.ok(raise(Level::FEATURES));
    cluster.ok(command);
}

#[test]
fn a_broker_whose_release_is_too_old_gets_a_rejection_that_it_can_decode() {
    let mut cluster = Cluster::new();
    let rejection = cluster.refused(register_first_release(OTHER, 2));
    assert!(matches!(rejection, Rejection::InvalidRegistration { node: OTHER, .. }), "{rejection:?}");
    let newest = Level::NEWEST.0;
    let expected = format!("supports aquifer.version 1 to 1, but the cluster is at level {newest}");
    assert!(rejection.to_string().contains(&expected), "{rejection}");
}

#[test]
fn an_update_is_checked_as_kafka_checks_it() {
    use FeatureChange::{SafeDowngrade, UnsafeDowngrade, Upgrade};
    let mut cluster = Cluster::new();
    let newest = Level::NEWEST.0;
    let cases = [
        ((AQUIFER_VERSION, -1, Upgrade), "cannot be less than 0"),
        ((AQUIFER_VERSION, newest + 1, Upgrade), "Broker 1 only supports versions 1 to"),
        ((AQUIFER_VERSION, 1, Upgrade), "requires a safe or an unsafe downgrade"),
        ((AQUIFER_VERSION, 1, SafeDowngrade), "cannot represent, so a downgrade"),
        ((AQUIFER_VERSION, 1, UnsafeDowngrade), "cannot represent, so a downgrade"),
        (("no.such.feature", 1, Upgrade), "Broker 1 does not support this feature."),
        (("metadata.version", 34, Upgrade), "Broker 1 only supports versions 30 to 33."),
    ];
    for ((feature, level, change), expected) in cases {
        let reason = reason(&mut cluster, update(feature, level, change));
        assert!(reason.contains(expected), "{feature}={level}: {reason}");
    }
    // The current level can be requested in any direction.
    for change in [Upgrade, SafeDowngrade, UnsafeDowngrade] {
        let before = cluster.image.changed().features;
        cluster.ok(update(AQUIFER_VERSION, newest, change));
        assert_eq!(cluster.image.changed().features, before);
    }
}

#[test]
fn an_update_is_carried_out_whole_or_not_at_all() {
    let mut cluster = Cluster::of_first_release();
    cluster.ok(register(NODE, 2));
    cluster.ok(register(OTHER, 2));
    let mut command = raise(Level::FEATURES);
    command.updates.extend(update("no.such.feature", 1, FeatureChange::Upgrade).updates);
    cluster.refused(command);
    assert_eq!(cluster.image.level(), Level::FIRST);

    let mut command = raise(Level::FEATURES);
    command.updates.extend(raise(Level::FEATURES).updates);
    assert!(matches!(cluster.refused(command), Rejection::OutOfLimits { .. }));
}

#[test]
fn supported_features_survive_a_snapshot() {
    let cluster = Cluster::new();
    let image = decode_snapshot(&encode_snapshot(&cluster.image)).expect("just encoded");
    assert_eq!(image, cluster.image);
    let broker = image.broker(NodeId(1)).expect("registered");
    assert_eq!(broker.supported(), Supported::here());
    assert_eq!(broker.supported().levels(AQUIFER_VERSION), 1..=Level::NEWEST.0);
    assert_eq!(broker.supported().levels("no.such.feature"), 0..=0);
}

#[test]
fn features_have_names_of_their_own() {
    let names: BTreeSet<_> = FEATURES.iter().map(|feature| feature.name).collect();
    assert_eq!(names.len(), FEATURES.len());
}

/// Why a level is rejected when the controllers are the broker [`NODE`] and the dedicated controller 9.
fn refusal(level: i16, said: [Option<Supported>; 2]) -> Option<String> {
    let [first, second] = said;
    let controllers = [(NODE, first), (NodeId(9), second)];
    let checked = Cluster::new().image.check_controllers(&controllers, &raise(Level(level)));
    checked.err().map(|rejection| rejection.to_string())
}

#[test]
fn a_level_is_raised_only_if_each_controller_supports_it() {
    let here = || Some(Supported::here());
    assert_eq!(refusal(2, [here(), here()]), None);
    for older in [Supported::default(), Supported::from([(AQUIFER_VERSION, 1..=1)])] {
        let reason = refusal(2, [here(), Some(older)]).expect("refused");
        assert!(reason.ends_with("Controller 9 only supports versions 1 to 1."), "{reason}");
    }
}

#[test]
fn an_unresponsive_controller_is_checked_by_its_broker_registration() {
    let here = || Some(Supported::here());
    assert_eq!(refusal(2, [None, here()]), None);
    let reason = refusal(2, [here(), None]).expect("refused");
    assert!(reason.contains("Controller 9 did not report its supported features"), "{reason}");
}

#[test]
fn this_release_and_release_0_2_accept_each_other_until_a_level_is_raised() {
    let older = Supported::from([
        (AQUIFER_VERSION, 1..=5),
        (METADATA_VERSION, 30..=30),
        (TRANSACTION_VERSION, 0..=2),
    ]);
    let mut cluster = Cluster::of_first_release();
    cluster.ok(register(NODE, 2));
    cluster.ok(register(OTHER, 2));
    cluster.ok(raise(Level::SPOOL));
    assert_eq!(cluster.image.lacking(&older), None);
    assert_eq!(cluster.image.lacking(&Supported::here()), None);

    cluster.ok(update(GROUP_VERSION, 1, FeatureChange::Upgrade));
    assert!(cluster.image.lacking(&older).is_some());
    assert_eq!(cluster.image.group_feature(GROUP_VERSION), 0, "the level of groups is not in force");
    cluster.ok(raise(Level::GROUPS));
    assert_eq!(cluster.image.group_feature(GROUP_VERSION), 1);
}
