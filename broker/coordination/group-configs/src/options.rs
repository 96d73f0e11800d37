//! All broker options of the group protocols, and the checks between them.

use aquifer_image::Image;
use aquifer_image::features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION};
use aquifer_options::{Invalid, Kind, Options, Texts, kafka, options};
use aquifer_types::NodeId;

use crate::keys::SESSIONS;
use crate::overrides::has_duplicates;
use crate::{ConsumerOptions, KEYS, ShareOptions, ShareStateOptions, StreamsOptions};

const PROTOCOLS: &str = "group.coordinator.rebalance.protocols";

/// The built-in assignors of one kind of group: each name, with the class that implements it in Kafka.
type BuiltIns = &'static [(&'static str, &'static str)];

const CONSUMER_ASSIGNORS: BuiltIns = &[
    ("uniform", "org.apache.kafka.coordinator.group.assignor.UniformAssignor"),
    ("range", "org.apache.kafka.coordinator.group.assignor.RangeAssignor"),
];
const SHARE_ASSIGNORS: BuiltIns = &[("simple", "org.apache.kafka.coordinator.group.assignor.SimpleAssignor")];
const STREAMS_ASSIGNORS: BuiltIns =
    &[("sticky", "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor")];

options! {
    /// The group protocols that this broker serves.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ProtocolOptions {
        /// Group protocols that this broker serves. `classic` is required. `consumer` and `streams` also need the features
        /// `group.version` and `streams.version`. As in Kafka, `share` has no effect: only `share.version` controls share groups.
        pub enabled: Vec<String> =
            kafka(PROTOCOLS, Kind::ListOf(&["consumer", "classic", "share", "streams"])).default("classic,consumer,streams"),
    }
}

/// The broker's options for consumer, share and streams groups.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupOptions {
    /// The broker whose dynamic options apply. With `None`, only the dynamic defaults of all brokers apply.
    pub node: Option<NodeId>,
    /// `group.coordinator.rebalance.protocols`
    pub protocols: ProtocolOptions,
    /// `group.consumer.*`
    pub consumer: ConsumerOptions,
    /// `group.share.*` and `errors.deadletterqueue.*`
    pub share: ShareOptions,
    /// `share.coordinator.*`
    pub share_state: ShareStateOptions,
    /// `group.streams.*`
    pub streams: StreamsOptions,
}

impl GroupOptions {
    /// Reads the options and checks them against each other. The lists of assignors contain only built-in names afterwards, and none is
    /// empty. Each skipped assignor adds a warning.
    ///
    /// # Errors
    /// All options that conflict with others, or the first malformed option.
    pub fn read(texts: &dyn Texts, warnings: &mut Vec<String>) -> Result<Self, Vec<Invalid>> {
        let mut options = Self::parse(texts).map_err(|invalid| vec![invalid])?;
        let mut conflicts = options.conflicts();
        for (name, assignors, built_ins) in [
            ("group.consumer.assignors", &mut options.consumer.assignors, CONSUMER_ASSIGNORS),
            ("group.share.assignors", &mut options.share.assignors, SHARE_ASSIGNORS),
            ("group.streams.assignors", &mut options.streams.assignors, STREAMS_ASSIGNORS),
        ] {
            match select_assignors(name, assignors, built_ins, warnings) {
                Ok(selected) => *assignors = selected,
                Err(invalid) => conflicts.push(invalid),
            }
        }
        if conflicts.is_empty() { Ok(options) } else { Err(conflicts) }
    }

    /// Checks that this broker serves consumer groups.
    ///
    /// # Errors
    /// The message for `UNSUPPORTED_VERSION`, which names the option or feature to change.
    pub fn check_consumer_enabled(&self, image: &Image) -> Result<(), String> {
        self.check_protocol("consumer")?;
        check_feature(image, "Consumer", GROUP_VERSION)
    }

    /// Checks that this broker serves share groups.
    ///
    /// # Errors
    /// The message for `UNSUPPORTED_VERSION`, which names the feature to raise.
    pub fn check_share_enabled(&self, image: &Image) -> Result<(), String> {
        check_feature(image, "Share", SHARE_VERSION)
    }

    /// Checks that this broker serves streams groups.
    ///
    /// # Errors
    /// The message for `UNSUPPORTED_VERSION`, which names the option or feature to change.
    pub fn check_streams_enabled(&self, image: &Image) -> Result<(), String> {
        self.check_protocol("streams")?;
        check_feature(image, "Streams", STREAMS_VERSION)
    }

    fn check_protocol(&self, protocol: &str) -> Result<(), String> {
        match self.serves(protocol) {
            true => Ok(()),
            false => Err(format!(
                "The {protocol} group protocol is disabled on this broker. Add it to '{PROTOCOLS}'."
            )),
        }
    }

    fn serves(&self, protocol: &str) -> bool {
        self.protocols.enabled.iter().any(|enabled| enabled == protocol)
    }

    fn parse(texts: &dyn Texts) -> Result<Self, Invalid> {
        Ok(Self {
            node: None,
            protocols: Options::read(texts)?,
            consumer: Options::read(texts)?,
            share: Options::read(texts)?,
            share_state: Options::read(texts)?,
            streams: Options::read(texts)?,
        })
    }

    fn conflicts(&self) -> Vec<Invalid> {
        let mut conflicts = Vec::new();
        let mut add = |name, expected: String| conflicts.push(Invalid { name, expected });
        if !self.serves("classic") {
            add(
                PROTOCOLS,
                "a list that contains 'classic', because that protocol cannot be disabled".to_owned(),
            );
        }
        for key in KEYS {
            if let Some(option) = key.value
                && let Err(expected) = key.check_bounds(self, (option.get)(self))
            {
                add(option.name, expected);
            }
        }
        for (session, heartbeat) in SESSIONS {
            if let Some((session, heartbeat)) = session.value.zip(heartbeat.value)
                && (heartbeat.get)(self) >= (session.get)(self)
            {
                add(heartbeat.name, format!("less than {} ('{}')", (session.get)(self), session.name));
            }
        }
        if self.share.max_share_sessions < self.share.max_size {
            add(
                "group.share.max.share.sessions",
                format!("at least {} ('group.share.max.size')", self.share.max_size),
            );
        }
        if has_duplicates(&self.streams.rack_aware_assignment_tags) {
            add("group.streams.rack.aware.assignment.tags", "a list without duplicates".to_owned());
        }
        conflicts
    }
}

fn check_feature(image: &Image, kind: &str, feature: &str) -> Result<(), String> {
    match image.group_feature(feature) {
        0 => Err(format!(
            "{kind} groups are not enabled in this cluster. Raise the features 'aquifer.version' and '{feature}' to their newest levels."
        )),
        _ => Ok(()),
    }
}

/// The built-in assignors among `configured`, in their order, or all built-in assignors if it names none.
fn select_assignors(
    option: &'static str,
    configured: &[String],
    built_ins: BuiltIns,
    warnings: &mut Vec<String>,
) -> Result<Vec<String>, Invalid> {
    let all: Vec<String> = built_ins.iter().map(|(name, _)| (*name).to_owned()).collect();
    let mut selected: Vec<String> = Vec::new();
    for entry in configured {
        match built_ins.iter().find(|(name, class)| entry == name || entry == class) {
            Some((name, _)) if selected.iter().any(|known| known == name) => {}
            Some((name, _)) => selected.push((*name).to_owned()),
            None if entry.contains('.') => warnings.push(format!(
                "option '{option}' names the class {entry}, but Java classes cannot be loaded; groups use the built-in assignors instead"
            )),
            None => return Err(Invalid { name: option, expected: format!("a list of values from {}", all.join(", ")) }),
        }
    }
    Ok(if selected.is_empty() { all } else { selected })
}
