//! The dynamic configs of one group: their validation when they are set, and their effective values.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{ConfigResource, Configs, Image};
use aquifer_options::Value;

use crate::keys::{self, SESSIONS};
use crate::{AutoOffsetReset, GroupKey, GroupOptions, KEYS};

/// The dynamic configs that apply to one group on this broker.
pub(crate) struct Overrides<'a> {
    options: &'a GroupOptions,
    group: Option<&'a Configs>,
    /// The configs of this broker, then the defaults of all brokers.
    brokers: [Option<&'a Configs>; 2],
}

impl<'a> Overrides<'a> {
    pub(crate) fn new(options: &'a GroupOptions, image: &'a Image, group_id: &str) -> Self {
        let group = image.configs(&ConfigResource::Group(group_id.to_owned()));
        let brokers = [options.node, None].map(|node| image.configs(&ConfigResource::Broker(node)));
        Self { options, group, brokers }
    }

    /// The value that the group sets for a config.
    pub(crate) fn text(&self, key: &GroupKey) -> Option<&'a str> {
        self.group?.get(key.spec.name).map(|text| text.trim())
    }

    /// The dynamic value of a broker option.
    pub(crate) fn of_broker(&self, name: &str) -> Option<&'a str> {
        self.brokers.into_iter().flatten().find_map(|configs| configs.get(name)).map(|text| text.trim())
    }

    /// The effective value of a numeric config. A stored value is clamped, because the broker's bounds may have changed since it was set.
    pub(crate) fn number<T: TryFrom<i64>>(&self, key: &GroupKey) -> T {
        let broker = key.value.expect("a numeric config has a broker option");
        let dynamic = self.text(key).or_else(|| self.of_broker(broker.name));
        let number = match dynamic.map(|text| key.spec.kind.check(text)) {
            Some(Ok(Value::Int(number))) => {
                let number = key.max.map_or(number, |max| number.min((max.get)(self.options)));
                key.min.map_or(number, |min| number.max((min.get)(self.options)))
            }
            _ => (broker.get)(self.options),
        };
        T::try_from(number).ok().expect("the config's type and bounds are within the type of its setting")
    }
}

impl GroupOptions {
    /// Validates the complete set of dynamic configs that a group would have after a change.
    ///
    /// # Errors
    /// A message for the client about the first invalid config.
    pub fn check_group(&self, configs: &BTreeMap<String, String>) -> Result<(), String> {
        for (name, text) in configs {
            let key = GroupKey::require(name)?;
            self.check_value(key, text.trim())
                .map_err(|reason| format!("Invalid value {text} for configuration {name}: {reason}"))?;
        }
        for (session, heartbeat) in SESSIONS {
            let [timeout, interval] = [session, heartbeat].map(|key| {
                let of_group = configs.get(key.spec.name).and_then(|text| text.trim().parse::<i64>().ok());
                of_group.or(key.value.map(|broker| (broker.get)(self)))
            });
            if timeout <= interval {
                return Err(format!("{} must be greater than {}", session.spec.name, heartbeat.spec.name));
            }
        }
        Ok(())
    }

    /// Validates a dynamic value of a broker option against the bounds in these options. Options that no group config falls back to pass.
    ///
    /// # Errors
    /// A message for the client.
    pub fn check_broker_option(&self, name: &str, text: &str) -> Result<(), String> {
        let Some(key) = KEYS.iter().find(|key| key.synonym == Some(name)) else { return Ok(()) };
        self.check_value(key, text.trim())
            .map_err(|reason| format!("Invalid value {text} for configuration {name}: {reason}"))
    }

    fn check_value(&self, key: &GroupKey, text: &str) -> Result<(), String> {
        let name = key.spec.name;
        match key.spec.kind.check(text)? {
            Value::Int(number) => {
                key.check_bounds(self, number).map_err(|bound| format!("Value must be {bound}"))
            }
            Value::List(items)
                if has_duplicates(&items) || (!text.is_empty() && items.len() != text.split(',').count()) =>
            {
                Err("The list must not contain duplicate or empty entries".to_owned())
            }
            _ if name == keys::SHARE_AUTO_OFFSET_RESET.spec.name
                && AutoOffsetReset::parse(text).is_none() =>
            {
                Err("Value must be earliest, latest or by_duration:PnDTnHnMn.nS, such as by_duration:PT1H"
                    .to_owned())
            }
            _ if name == keys::DEAD_LETTER_TOPIC.spec.name && text.starts_with("__") => {
                Err("The name of a dead-letter topic must not start with '__'".to_owned())
            }
            _ => Ok(()),
        }
    }
}

pub(crate) fn has_duplicates(items: &[String]) -> bool {
    items.iter().collect::<BTreeSet<_>>().len() != items.len()
}
