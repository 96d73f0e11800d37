use std::collections::BTreeMap;

use aquifer_image::{AlterConfigs, Bootstrap, Command, ConfigResource, Image};
use aquifer_options::{Effect, Nothing, Options};
use aquifer_types::{ClusterId, NodeId};

use super::*;

fn map(entries: &[(&str, &str)]) -> BTreeMap<String, String> {
    entries.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn read(entries: &[(&str, &str)]) -> Result<GroupOptions, Vec<&'static str>> {
    let options = GroupOptions::read(&map(entries), &mut Vec::new());
    options.map_err(|conflicts| conflicts.iter().map(|invalid| invalid.name).collect())
}

fn apply(image: &mut Image, command: impl Into<Command>) {
    image.apply(image.applied().next(), &command.into()).expect("the command is valid");
}

fn image_with(resources: &[(ConfigResource, &[(&str, &str)])]) -> Image {
    let mut image = Image::new();
    apply(&mut image, Bootstrap::new(ClusterId(uuid::Uuid::from_u128(7))));
    for (resource, configs) in resources {
        let changes = map(configs).into_iter().map(|(name, value)| (name, Some(value))).collect();
        apply(&mut image, AlterConfigs { resource: resource.clone(), changes, expected: Vec::new() });
    }
    image
}

fn group() -> ConfigResource {
    ConfigResource::Group("g".to_owned())
}

#[test]
fn every_config_has_the_default_of_its_broker_option() {
    assert_eq!(GroupOptions::read(&Nothing, &mut Vec::new()), Ok(GroupOptions::default()));
    assert_eq!((KEYS.len(), KEYS.iter().filter(|key| !key.is_internal).count()), (27, 21));
    let options = [ConsumerOptions::OPTIONS, ShareOptions::OPTIONS, StreamsOptions::OPTIONS].concat();
    let default = |name: &str| options.iter().find(|spec| spec.name == name).expect(name).default;
    for key in KEYS {
        if let Some(synonym) =
            key.synonym.filter(|_| key.spec.default.is_some() && key.spec.effect == Effect::Full)
        {
            assert_eq!(key.spec.default, default(synonym), "{synonym}");
        }
        for number in [key.value, key.min, key.max].into_iter().flatten() {
            let value = (number.get)(&GroupOptions::default()).to_string();
            assert_eq!(Some(value.as_str()), default(number.name), "{}", number.name);
        }
    }
}

#[test]
fn conflicting_broker_options_are_rejected() {
    for (name, value) in [
        ("group.consumer.session.timeout.ms", "10000"),
        ("group.share.heartbeat.interval.ms", "15001"),
        ("group.share.record.lock.duration.ms", "60001"),
        ("group.share.max.share.sessions", "199"),
        ("group.streams.num.standby.replicas", "3"),
        ("group.streams.rack.aware.assignment.tags", "zone,zone"),
        ("group.consumer.assignors", "roundrobin"),
        ("group.consumer.migration.policy", "sideways"),
        ("group.coordinator.rebalance.protocols", "consumer"),
    ] {
        assert_eq!(read(&[(name, value)]), Err(vec![name]));
    }
    let short = [("group.share.min.session.timeout.ms", "1"), ("group.share.session.timeout.ms", "5000")];
    assert_eq!(read(&short), Err(vec!["group.share.heartbeat.interval.ms"]));
    let policy =
        read(&[("group.consumer.migration.policy", "UPGRADE")]).expect("valid").consumer.migration_policy;
    assert!(policy.allows_upgrade() && !policy.allows_downgrade());
}

#[test]
fn assignor_classes_become_built_in_names_or_warnings() {
    let texts = map(&[
        (
            "group.consumer.assignors",
            "com.example.Mine,org.apache.kafka.coordinator.group.assignor.RangeAssignor",
        ),
        ("group.share.assignors", "com.example.Mine"),
    ]);
    let mut warnings = Vec::new();
    let options = GroupOptions::read(&texts, &mut warnings).expect("valid");
    assert_eq!(options.consumer.assignors, ["range"]);
    assert_eq!(options.share.assignors, ["simple"]);
    assert_eq!(warnings.len(), 2);
}

#[test]
fn a_protocol_needs_its_option_and_its_feature() {
    let (options, image) = (GroupOptions::default(), image_with(&[]));
    assert_eq!(options.check_consumer_enabled(&image), Ok(()));
    assert!(options.check_share_enabled(&Image::new()).expect_err("level 0").contains("share.version"));
    let classic = read(&[("group.coordinator.rebalance.protocols", "classic")]).expect("valid");
    assert!(classic.check_consumer_enabled(&image).expect_err("disabled").contains("rebalance.protocols"));
    assert!(classic.check_streams_enabled(&image).is_err());
    assert_eq!(classic.check_share_enabled(&image), Ok(()));
}

#[test]
fn group_configs_override_dynamic_and_static_broker_options() {
    const INTERVAL: &str = "group.consumer.assignment.interval.ms";
    let image = image_with(&[
        (group(), &[("consumer.assignment.interval.ms", "1"), ("consumer.session.timeout.ms", "50000")]),
        (ConfigResource::Broker(Some(NodeId(1))), &[(INTERVAL, "2")]),
        (ConfigResource::Broker(None), &[(INTERVAL, "3")]),
    ]);
    let on = |node| GroupOptions { node: Some(NodeId(node)), ..GroupOptions::default() };
    let settings = on(1).consumer_group(&image, "g");
    assert_eq!(
        (settings.assignment_interval_ms, settings.session_timeout_ms, settings.heartbeat_interval_ms),
        (1, 50_000, 5000)
    );
    assert_eq!(on(1).consumer_group(&image, "other").assignment_interval_ms, 2);
    assert_eq!(on(2).consumer_group(&image, "other").assignment_interval_ms, 3);
}

#[test]
fn stored_values_are_clamped_to_the_current_bounds() {
    let image = image_with(&[(
        group(),
        &[
            ("share.delivery.count.limit", "100000"),
            ("share.record.lock.duration.ms", "1000"),
            ("share.session.timeout.ms", "soon"),
            ("streams.num.standby.replicas", "9"),
        ],
    )]);
    let share = GroupOptions::default().share_group(&image, "g");
    assert_eq!(
        (share.delivery_count_limit, share.record_lock_duration_ms, share.session_timeout_ms),
        (10, 15_000, 45_000)
    );
    assert_eq!(GroupOptions::default().streams_group(&image, "g").num_standby_replicas, 2);
}

#[test]
fn share_settings_include_the_dead_letter_topic() {
    let image = image_with(&[
        (
            group(),
            &[
                ("errors.deadletterqueue.topic.name", "dead.g"),
                ("share.isolation.level", "read_committed"),
                ("share.auto.offset.reset", "earliest"),
                ("share.renew.acknowledge.enable", "FALSE"),
            ],
        ),
        (ConfigResource::Broker(None), &[("errors.deadletterqueue.topic.name.prefix", "dead.")]),
    ]);
    let share = GroupOptions::default().share_group(&image, "g");
    assert_eq!(
        (share.isolation_level, share.auto_offset_reset),
        (IsolationLevel::ReadCommitted, AutoOffsetReset::Earliest)
    );
    assert!(!share.renew_acknowledge_enable);
    let dead_letter = share.dead_letter.expect("the group has a topic");
    assert_eq!((&*dead_letter.topic_name, &*dead_letter.topic_name_prefix), ("dead.g", "dead."));
    assert_eq!(GroupOptions::default().share_group(&image, "other").dead_letter, None);
}

#[test]
fn invalid_group_configs_are_rejected() {
    let options = GroupOptions::default();
    for (name, value, reason) in [
        ("retention.ms", "1", "Unknown group config name"),
        ("group.share.delivery.count.limit", "3", "Did you mean share.delivery.count.limit?"),
        ("auto.offset.reset", "earliest", "Did you mean share.auto.offset.reset?"),
        ("session.timeout.ms", "50000", "consumer.session.timeout.ms or share.session.timeout.ms or "),
        ("share.auto.offset.reset", "by_duration:1h", "such as by_duration:PT1H"),
        ("consumer.session.timeout.ms", "44999", "at least 45000 ('group.consumer.min.session.timeout.ms')"),
        ("share.delivery.count.limit", "11", "at most 10"),
        ("share.auto.offset.reset", "none", "by_duration"),
        ("share.isolation.level", "READ_COMMITTED", "one of"),
        ("streams.assignor.name", "range", "sticky"),
        ("streams.rack.aware.assignment.tags", "a,a", "duplicate"),
        ("streams.rack.aware.assignment.tags", "a,,b", "empty"),
        ("errors.deadletterqueue.topic.name", "__consumer_offsets", "'__'"),
    ] {
        let message = options.check_group(&map(&[(name, value)])).expect_err(name);
        assert!(message.contains(reason), "{message}");
    }
    let defaults = KEYS.iter().filter_map(|key| Some((key.spec.name, key.spec.default?)));
    assert_eq!(options.check_group(&map(&defaults.collect::<Vec<_>>())), Ok(()));
    let wide = read(&[("group.streams.min.session.timeout.ms", "1")]).expect("valid");
    assert!(wide.check_group(&map(&[("streams.session.timeout.ms", "5000")])).is_err());
    assert!(options.check_broker_option("group.share.assignment.interval.ms", "15001").is_err());
}

#[test]
fn durations_are_parsed_as_in_java() {
    let parse = |duration: &str| AutoOffsetReset::parse(&format!("by_duration:{duration}"));
    for (duration, ms) in [
        ("P1DT2H3M4.5S", 93_784_500),
        ("pt0s", 0),
        ("PT1H-30M", 1_800_000),
        ("-PT-0,25S", 250),
        ("P2D", 172_800_000),
    ] {
        assert_eq!(parse(duration), Some(AutoOffsetReset::ByDuration(ms)), "{duration}");
    }
    for duration in [
        "",
        "P",
        "PT",
        "P1DT",
        "1H",
        "P1H",
        "PT1D",
        "P1W",
        "-PT1S",
        "PT-0.5S",
        "PT1M1H",
        "PT1.0000000001S",
        "PTS",
    ] {
        assert_eq!(parse(duration), None, "{duration}");
    }
}
