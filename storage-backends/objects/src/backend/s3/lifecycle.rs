//! Finds the lifecycle rules of a bucket that would remove a cluster's objects.

use roxmltree::{Document, Node};

/// Every key of a cluster begins with one of these. Other programs may use other keys, even under the same prefix.
const OWN_KEYS: [&str; 2] = ["cluster", "data/"];
/// Objects of these storage classes cannot be read until they are restored.
const ARCHIVES: [&str; 2] = ["GLACIER", "DEEP_ARCHIVE"];

/// Describes the first rule that expires or archives current objects under `prefix`.
pub(super) fn harmful_rule(configuration: &str, prefix: &str) -> Result<Option<String>, String> {
    let document = Document::parse(configuration).map_err(|error| error.to_string())?;
    let root = document.root_element();
    // A store that does not know the request may list the bucket instead.
    if !root.tag_name().name().contains("Lifecycle") {
        return Err(format!("the store responded with a {}", root.tag_name().name()));
    }
    let mut rules = root.children().filter(|rule| applies(*rule, prefix));
    Ok(rules.find_map(|rule| {
        let harm = rule.children().find_map(harm)?;
        Some(format!("the lifecycle rule '{}' {harm}", text(rule, "ID").unwrap_or_default()))
    }))
}

fn applies(rule: Node<'_, '_>, prefix: &str) -> bool {
    let selected = text(rule, "Prefix").unwrap_or_default();
    let overlaps = |own: String| own.starts_with(selected) || selected.starts_with(&own);
    // Aquifer sets no tags.
    let needs_tag = text(rule, "Key").is_some();
    text(rule, "Status") == Some("Enabled")
        && !needs_tag
        && OWN_KEYS.iter().any(|own| overlaps(format!("{prefix}{own}")))
}

fn harm(action: Node<'_, '_>) -> Option<String> {
    let days = text(action, "Days");
    let (verb, days) = match action.tag_name().name() {
        // Some stores show 0 days in a rule that only removes delete markers.
        "Expiration" => ("expires", days.filter(|days| *days != "0")),
        "Transition" if ARCHIVES.contains(&text(action, "StorageClass")?) => ("archives", days),
        _ => return None,
    };
    Some(match days {
        Some(days) => format!("{verb} objects after {days} days"),
        None => format!("{verb} objects from {} on", text(action, "Date")?),
    })
}

fn text<'a>(parent: Node<'a, '_>, name: &str) -> Option<&'a str> {
    parent.descendants().filter(|node| node.has_tag_name(name)).find_map(|node| node.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRE: &str = "<Expiration><Days>30</Days></Expiration>";

    fn find(status: &str, filter: &str, action: &str) -> Option<String> {
        let rule =
            format!("<Rule><ID>logs</ID><Status>{status}</Status><Filter>{filter}</Filter>{action}</Rule>");
        harmful_rule(
            &format!("<LifecycleConfiguration xmlns='urn:s3'>{rule}</LifecycleConfiguration>"),
            "one/",
        )
        .expect("valid")
    }

    #[test]
    fn only_enabled_rules_for_the_keys_of_the_cluster_count() {
        for (prefix, counts) in
            [("", true), ("on", true), ("one/data/7", true), ("one/logs/", false), ("two/", false)]
        {
            assert_eq!(
                find("Enabled", &format!("<Prefix>{prefix}</Prefix>"), EXPIRE).is_some(),
                counts,
                "{prefix}"
            );
        }
        assert_eq!(find("Disabled", "", EXPIRE), None);
        assert_eq!(find("Enabled", "<Tag><Key>temporary</Key><Value>yes</Value></Tag>", EXPIRE), None);
        assert!(harmful_rule("<ListBucketResult/>", "").is_err());
    }

    #[test]
    fn only_actions_that_make_current_objects_unreadable_count() {
        let transition =
            |class| format!("<Transition><Days>0</Days><StorageClass>{class}</StorageClass></Transition>");
        for (action, expected) in [
            (EXPIRE, Some("expires objects after 30 days")),
            ("<Expiration><Date>2030-01-01</Date></Expiration>", Some("expires objects from 2030-01-01 on")),
            (&transition("GLACIER"), Some("archives objects after 0 days")),
            (&transition("STANDARD_IA"), None),
            ("<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>", None),
            (
                "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration>",
                None,
            ),
        ] {
            assert_eq!(
                find("Enabled", "", action),
                expected.map(|harm| format!("the lifecycle rule 'logs' {harm}"))
            );
        }
    }
}
