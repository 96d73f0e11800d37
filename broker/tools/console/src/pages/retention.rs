//! How long topics keep their records, in a few words.

use std::collections::BTreeMap;

use aquifer_kafka_client::{ConfigValues, Resource, ResourceKind};

use super::PageContext;
use crate::quantity::readable;

const POLICY: &str = "cleanup.policy";
const LIMITS: [&str; 2] = ["retention.ms", "retention.bytes"];

/// The retention of each topic whose configs the user may describe.
pub(super) async fn of(context: &PageContext<'_>, topics: &[&str]) -> BTreeMap<String, String> {
    let resource = |name: &&str| Resource { kind: ResourceKind::Topic, name: (*name).to_owned() };
    let resources: Vec<_> = topics.iter().map(resource).collect();
    let configs = context.client.known_configs(&resources, &[POLICY, LIMITS[0], LIMITS[1]]).await;
    let described = configs.unwrap_or_default().into_iter().filter_map(|(topic, configs)| {
        let value = |name: &str| {
            let config: &ConfigValues = configs.iter().find(|config| config.entry.name == name)?;
            config.entry.value.as_deref()
        };
        Some((topic, text(value(POLICY)?, [value(LIMITS[0])?, value(LIMITS[1])?])))
    });
    described.collect()
}

fn text(policy: &str, [time, bytes]: [&str; 2]) -> String {
    let limit = |name, value| readable(name, value).filter(|text| text != "unlimited");
    let limits =
        [limit(LIMITS[0], time), limit(LIMITS[1], bytes).map(|bytes| format!("{bytes} per partition"))];
    let mut parts = Vec::new();
    if policy.contains("compact") {
        parts.push("compacted".to_owned());
    }
    if policy.contains("delete") {
        parts.extend(limits.into_iter().flatten());
    }
    if parts.is_empty() { "unlimited".to_owned() } else { parts.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_limits_that_the_policy_applies_are_shown() {
        let [week, size] = [("retention.ms", "604800000"), ("retention.bytes", "1024")]
            .map(|(name, value)| readable(name, value).expect("a quantity"));
        assert_eq!(text("delete", ["604800000", "-1"]), week);
        assert_eq!(text("compact", ["604800000", "1024"]), "compacted");
        assert_eq!(
            text("compact,delete", ["604800000", "1024"]),
            format!("compacted, {week}, {size} per partition")
        );
        assert_eq!(text("delete", ["-1", "-1"]), "unlimited");
        assert_eq!(text("", ["604800000", "-1"]), "unlimited");
    }
}
