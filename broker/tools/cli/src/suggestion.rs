//! Suggestions for misspelt names.

use std::error::Error;
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientError, TransactionFilter};
use kafka_protocol::error::ResponseError;
use tokio::time::timeout;

/// How long a command that has already failed may look for a similar name.
const LOOKUP_LIMIT: Duration = Duration::from_secs(3);
/// A name may have one typing error for each of this many characters, ...
const CHARACTERS_PER_TYPO: usize = 4;
/// ... and at most this many.
const MAX_TYPOS: usize = 3;

/// `; did you mean 'orders'?` if one of the `known` names is similar to `name`, and nothing if none is or if `name` itself is known.
pub(crate) fn hint<S: AsRef<str>>(name: &str, known: impl IntoIterator<Item = S>) -> String {
    let allowed = (name.len() / CHARACTERS_PER_TYPO).clamp(1, MAX_TYPOS);
    let normal = |text: &str| text.to_lowercase().replace(['_', '-'], ".");
    let wanted = normal(name);
    let similar =
        known.into_iter().filter(|it| it.as_ref().len().abs_diff(name.len()) <= allowed).map(|it| {
            let it = it.as_ref();
            (strsim::damerau_levenshtein(&wanted, &normal(it)), it != name, it.to_owned())
        });
    match similar.min() {
        Some((typos, true, nearest)) if typos <= allowed => format!("; did you mean '{nearest}'?"),
        _ => String::new(),
    }
}

/// Runs a command. If it fails because a topic, group, user or transactional id does not exist, adds a similar name to the error.
pub(crate) async fn with_hints<T>(
    client: &Client,
    command: impl Future<Output = Result<T, Box<dyn Error>>>,
) -> Result<T, Box<dyn Error>> {
    let error = match command.await {
        Ok(result) => return Ok(result),
        Err(error) => error,
    };
    match error.downcast_ref::<ClientError>() {
        Some(cause) => Err(format!("{cause}{}", hint_for(client, cause).await).into()),
        None => Err(error),
    }
}

/// The [`hint`] for the name that a broker did not find. Only names that the user may list are suggested.
pub(crate) async fn hint_for(client: &Client, error: &ClientError) -> String {
    let ClientError::Refused { what, code, .. } = error else { return String::new() };
    let Some((kind, name)) = what.strip_suffix('\'').and_then(|what| what.split_once(" '")) else {
        return String::new();
    };
    match timeout(LOOKUP_LIMIT, Box::pin(names(client, kind, *code))).await {
        Ok(Ok(known)) => hint(name, known),
        _ => String::new(),
    }
}

/// The [`hint`] for a group that may not exist.
pub(crate) async fn group_hint(client: &Client, name: &str) -> String {
    let what = format!("group '{name}'");
    hint_for(client, &ClientError::Refused { what, code: ResponseError::GroupIdNotFound, message: None })
        .await
}

async fn names(client: &Client, kind: &str, code: ResponseError) -> Result<Vec<String>, ClientError> {
    Ok(match (kind, code) {
        ("topic", ResponseError::UnknownTopicOrPartition) => {
            client.metadata(None).await?.topics.into_iter().map(|topic| topic.name).collect()
        }
        ("group", ResponseError::GroupIdNotFound) => {
            client.groups().await?.into_iter().map(|it| it.id).collect()
        }
        ("user", ResponseError::ResourceNotFound) => {
            client.users().await?.into_iter().map(|it| it.name).collect()
        }
        ("transactional id", ResponseError::TransactionalIdNotFound) => {
            client.transactions(&TransactionFilter::default()).await?.into_iter().map(|it| it.id).collect()
        }
        _ => Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_suggested_only_if_it_is_similar() {
        let known = ["orders", "order-events", "retention.ms", "a.b", "a-b"];
        assert_eq!(hint("ordres", known), "; did you mean 'orders'?");
        assert_eq!(hint("RETENTION_MS", known), "; did you mean 'retention.ms'?");
        assert_eq!([hint("payments", known), hint("orders", known), hint("a.b", known)], ["", "", ""]);
    }
}
