//! The options of a schema registry, with the names that Confluent's serializers and kcat use.

use std::path::PathBuf;

use aquifer_options::Secret;
use aquifer_options::properties::Providers;

use super::Texts;

/// The names of each option. The first name that a file has counts.
const URL: [&str; 1] = ["schema.registry.url"];
const USER_INFO: [&str; 2] = ["schema.registry.basic.auth.user.info", "basic.auth.user.info"];
const TRUSTSTORE: [&str; 2] = ["schema.registry.ssl.truststore.location", "schema.registry.ssl.ca.location"];
/// Options that only confirm what this client does anyway.
const IMPLIED: [(&str, &str); 3] = [
    ("basic.auth.credentials.source", "USER_INFO"),
    ("schema.registry.basic.auth.credentials.source", "USER_INFO"),
    ("schema.registry.ssl.truststore.type", "PEM"),
];

/// Where a schema registry is, and how to authenticate with it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SchemaRegistryOptions {
    /// The base URL.
    pub url: Option<String>,
    /// `user:password` for HTTP basic authentication.
    pub user_info: Option<Secret>,
    /// A PEM file with the trusted CAs.
    pub truststore: Option<PathBuf>,
}

/// Removes the options of the registry from `written`, and resolves their placeholders. Returns `None` if there are none.
pub(super) fn take(
    written: &mut Texts,
    environment: &Texts,
) -> Option<Result<SchemaRegistryOptions, String>> {
    written.retain(|name, value| !IMPLIED.contains(&(name, value.trim())));
    let mut first_of = |names: &[&str]| {
        let name = names.iter().find(|name| written.contains_key(**name))?;
        written.remove_entry(*name)
    };
    let found = [first_of(&URL), first_of(&USER_INFO), first_of(&TRUSTSTORE)];
    if found.iter().all(Option::is_none) {
        return None;
    }
    let providers = Providers::new(written.iter().map(|(name, value)| (&**name, &**value)), environment);
    let resolve = |(name, value): (String, String)| {
        providers.resolve(value.trim()).map_err(|error| format!("{name}: {error}"))
    };
    let [url, user_info, truststore] = found.map(|option| option.map(resolve).transpose());
    let options = || {
        Ok(SchemaRegistryOptions {
            url: url?,
            user_info: user_info?.map(Secret::new),
            truststore: truststore?.map(PathBuf::from),
        })
    };
    Some(options())
}

/// Whether this is an option of the registry whose value is not confidential. A URL can contain a password.
pub(super) fn is_public(name: &str, value: &str) -> bool {
    TRUSTSTORE.contains(&name) || URL.contains(&name) && !value.contains('@')
}
