//! Every broker option that is the default of a topic config or a group config must act like that config, from each of its sources.

use aquifer_group_configs::KEYS;
use aquifer_image::{AlterConfigs, Bootstrap, Command, ConfigResource, Configs, Image};
use aquifer_partition::config::{ConfigSources, TOPIC_CONFIGS, TopicConfig};

use super::tests::LEAST;
use super::*;

/// The values of the configs that cannot be tested with a neighbour of their default.
const VALUES: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("compression.gzip.level", "3"),
    ("compression.type", "lz4"),
    ("erase.max.delay.ms", "60000"),
    ("max.decompressed.message.bytes", "1000"),
    ("message.timestamp.type", "LogAppendTime"),
    ("min.cleanable.dirty.ratio", "0.25"),
    ("retention.ms", "7200000"),
    ("segment.ms", "7200000"),
    ("streams.rack.aware.assignment.tags", "zone"),
];

#[derive(Clone, Copy, Debug)]
enum Source {
    Nowhere,
    /// The topic or the group itself.
    Own,
    File,
    Environment,
    Dynamic(Option<NodeId>),
}

/// All that a topic and a group act upon, and the configs that the topic lists, if `name` is set in a source.
fn effect(source: Source, name: &str, value: &str) -> String {
    let (mut raw, mut image, mut own) = (RawConfig::default(), Image::new(), Configs::new());
    let mut apply = |command: Command| drop(image.apply(image.applied().next(), &command).expect("valid"));
    apply(Bootstrap::new("q1Sh-9_ISia_zwGINzRvyQ".parse().expect("a cluster id")).into());
    let changes = vec![(name.to_owned(), Some(value.to_owned()))];
    let alter = |resource| apply(AlterConfigs { resource, changes, expected: Vec::new() }.into());
    // A level matters only to its codec.
    if let Some(codec) = name.strip_prefix("compression.").and_then(|rest| rest.strip_suffix(".level")) {
        own.insert("compression.type".to_owned(), codec.to_owned());
    }
    match source {
        Source::Nowhere => {}
        Source::Own => {
            own.insert(name.to_owned(), value.to_owned());
            alter(ConfigResource::Group("g".to_owned()));
        }
        Source::File => {
            let file = tempfile::NamedTempFile::new().expect("a file");
            std::fs::write(&file, format!("{name}={value}")).expect("written");
            raw.file(file.path()).expect("readable");
        }
        Source::Environment => {
            let variable = format!("AQUIFER_CONFIG_{}", name.to_uppercase().replace('.', "_"));
            raw.environment([(variable, value.to_owned())].into_iter());
        }
        Source::Dynamic(node) => alter(ConfigResource::Broker(node)),
    }
    LEAST.iter().for_each(|assignment| raw.set(assignment));
    let Settings { node, partitions, server, groups, .. } = Settings::from_raw(&raw).expect(name);
    let topic = TopicConfig::new(&ConfigSources::new(&image, node, &partitions.options, Some(&own)));
    let shown = ConfigSources::new(&image, node, &server.options, Some(&own));
    let listed: Vec<_> = shown.listed("t").map(|it| (it.option.name, shown.value(it))).collect();
    let (of, image) = (groups.options, &image);
    format!(
        "{topic:?} {:?} {:?} {:?}\n{listed:?}",
        of.consumer_group(image, "g"),
        of.share_group(image, "g"),
        of.streams_group(image, "g")
    )
}

#[test]
fn every_broker_default_reaches_topics_and_groups_from_each_source() {
    let of_topics =
        TOPIC_CONFIGS.iter().flat_map(|it| it.brokers.iter().map(|by| (it.option, by.name, by.factor)));
    let of_groups = KEYS.iter().filter_map(|key| Some((key.spec, key.synonym?, 1)));
    // There is only one assignor for streams groups.
    let acts = |config: &Spec| config.effect == Effect::Full && config.name != "streams.assignor.name";
    for (config, option, factor) in of_topics.chain(of_groups).filter(|(config, ..)| acts(config)) {
        let listed =
            VALUES.iter().find(|(name, _)| *name == config.name).map(|(_, value)| (*value).to_owned());
        let value = listed.unwrap_or_else(|| {
            let default: i64 = config.default.and_then(|text| text.parse().ok()).expect(config.name);
            default.checked_add(1).unwrap_or(default - 1).to_string()
        });
        let expected = effect(Source::Own, config.name, &value);
        assert_ne!(
            effect(Source::Nowhere, config.name, "").lines().next(),
            expected.lines().next(),
            "{}",
            config.name
        );

        let value = value.parse().map_or(value, |number: i64| (number / factor).to_string());
        let is_dynamic = known::all().any(|spec| spec.name == option && spec.update != Update::ReadOnly);
        let dynamic = [None, Some(NodeId(1))].map(Source::Dynamic).into_iter().filter(|_| is_dynamic);
        for source in dynamic.chain([Source::File, Source::Environment]) {
            assert_eq!(effect(source, option, &value), expected, "{option} from {source:?}");
        }
    }
}
