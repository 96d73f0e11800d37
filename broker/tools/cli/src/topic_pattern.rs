//! Topic patterns, in which `*` matches any text. A topic name cannot contain that character.

use std::collections::BTreeSet;
use std::error::Error;

use aquifer_kafka_client::Client;
pub(crate) use aquifer_types::matches_pattern as matches;

pub(crate) fn is_pattern(text: &str) -> bool {
    text.contains('*')
}

/// Replaces each pattern with the topics that it matches, except internal topics. A pattern without a match is an error, unless
/// `allow_unmatched` is set.
pub(crate) async fn expand(
    client: &Client,
    patterns: &[String],
    allow_unmatched: bool,
) -> Result<Vec<String>, Box<dyn Error>> {
    if !patterns.iter().any(|pattern| is_pattern(pattern)) {
        return Ok(patterns.to_vec());
    }
    let topics = client.metadata(None).await?.topics;
    let mut names = BTreeSet::new();
    for pattern in patterns {
        if !is_pattern(pattern) {
            names.insert(pattern.clone());
            continue;
        }
        let mut found =
            topics.iter().filter(|topic| !topic.is_internal && matches(pattern, &topic.name)).peekable();
        if found.peek().is_none() && !allow_unmatched {
            return Err(format!(
                "no topic matches '{pattern}'; `*` matches any text, and other characters match themselves"
            )
            .into());
        }
        names.extend(found.map(|topic| topic.name.clone()));
    }
    Ok(Vec::from_iter(names))
}
