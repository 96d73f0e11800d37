//! The second object store, which a cluster has while it changes its store.
//!
//! Every option `store.X` of the object store client has a counterpart `store.secondary.X`. The second store inherits no value from the
//! first, so that the credentials of one service are never sent to another.

use std::path::Path;

use aquifer_objects::StoreOptions;
use aquifer_options::Texts;

use super::storage::client_options;
use crate::known::secondary_name;
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

const URL: &str = "store.secondary.url";

/// The store of `store.secondary.url`.
#[derive(Clone, Debug)]
pub struct SecondaryStore {
    /// `store.secondary.url`
    pub url: String,
    /// How this store is accessed.
    pub store: StoreOptions,
}

/// The options of another store, under the names of the first store's options.
struct RenamedTexts<'a> {
    raw: &'a RawConfig,
    named: fn(&str) -> String,
}

impl Texts for RenamedTexts<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        self.raw.text(&(self.named)(name)).or_else(|| self.raw.fitted(name))
    }
}

/// The client options of another store. `named` maps the name of an option of the first store to its counterpart.
pub(super) fn own_options(
    raw: &RawConfig,
    named: fn(&str) -> String,
    problems: &mut Problems,
) -> Option<StoreOptions> {
    client_options(raw, &RenamedTexts { raw, named }, named, problems)
}

/// Reports each option that begins with `prefix`, because the option `url` is not set.
pub(super) fn refuse_without_url(raw: &RawConfig, prefix: &str, url: &str, problems: &mut Problems) {
    for (name, _, origin) in raw.all().filter(|(name, ..)| name.starts_with(prefix) && *name != url) {
        let reason = format!("'{url}' is not set; set it, or remove this option");
        problems.add(OptionError::NoEffect { name: name.to_owned(), origin: origin.clone(), reason });
    }
}

/// The second store, if it is configured correctly. `first` is the URL and the options of the first store, if those are valid.
pub(super) fn check(
    raw: &RawConfig,
    url: Option<&str>,
    first: Option<(&String, &StoreOptions)>,
    problems: &mut Problems,
) -> Option<SecondaryStore> {
    let Some(url) = url.filter(|url| !url.is_empty()) else {
        refuse_without_url(raw, &secondary_name(""), URL, problems);
        return None;
    };
    let store = own_options(raw, secondary_name, problems);
    let checked = aquifer_objects::check_url(url);
    problems.keep(checked.map_err(|error| raw.invalid(URL, format!("an object store URL: {error}"))))?;
    let secondary = SecondaryStore { url: url.to_owned(), store: store? };
    let (first_url, first) = first?;
    let expected = if has_scheme(url, "memory") {
        "a durable store: memory:// loses all objects when the process exits"
    } else if has_scheme(first_url, "memory") {
        "no second store while 'store.url' is memory://, which loses all objects when the process exits"
    } else if is_same_service(url, &secondary.store, first) && Path::new(url) == Path::new(first_url) {
        "another location than 'store.url': another bucket, prefix, directory or service"
    } else {
        return Some(secondary);
    };
    problems.add(raw.invalid(URL, expected.to_owned()));
    None
}

/// Equal URLs name different stores if the options select different services. A comparison of paths ignores repeated and trailing slashes.
pub(super) fn is_same_service(url: &str, one: &StoreOptions, other: &StoreOptions) -> bool {
    if has_scheme(url, "s3") {
        match (&one.s3.endpoint, &other.s3.endpoint) {
            (Some(own), Some(other)) => aquifer_options::entries(own)
                .any(|own| aquifer_options::entries(other).any(|url| Path::new(url) == Path::new(own))),
            (own, other) => own == other,
        }
    } else if has_scheme(url, "hdfs") {
        one.hdfs.namenodes == other.hdfs.namenodes && one.hdfs.config_dir == other.hdfs.config_dir
    } else {
        true
    }
}

pub(super) fn has_scheme(url: &str, scheme: &str) -> bool {
    url.split_once(':').is_some_and(|(actual, _)| actual.eq_ignore_ascii_case(scheme))
}

#[cfg(test)]
mod tests {
    use super::super::tests::{error, settings};
    use super::*;

    const S3: &str = "store.secondary.url=s3://new/prefix";

    fn secondary(options: &[&str]) -> Option<SecondaryStore> {
        settings(options).expect("valid").storage.expect("a broker").secondary
    }

    #[test]
    fn the_second_store_inherits_no_option_but_has_the_same_tuning() {
        assert!(secondary(&[]).is_none());
        let first =
            ["store.s3.endpoint=http://old:9000", "store.s3.secret.key=hush", "store.time.limit.ms=7"];
        let own = [S3, "store.secondary.s3.region=north"];
        let store = secondary(&[&first[..], &own].concat()).expect("configured").store;
        assert!(store.s3.endpoint.is_none() && store.s3.secret_key.is_none());
        assert_eq!(store.s3.region.as_deref(), Some("north"));
        assert_eq!(store.time_limit, StoreOptions::default().time_limit);
        assert_eq!(store.hdfs.least_replication, None);
    }

    #[test]
    fn errors_name_the_option_of_the_second_store() {
        for (wrong, expected) in [
            ("store.secondary.s3.endpoint=minio", "option 'store.secondary.s3.endpoint' has the value"),
            ("store.secondary.s3.endpoint=http://a:b@minio", "set 'store.secondary.s3.access.key'"),
            ("store.secondary.hdfs.replication=0", "option 'store.secondary.hdfs.replication' has"),
            ("store.secondary.s3.regon=a", "did you mean 'store.secondary.s3.region'?"),
            ("store.secondary.offload.bytes=1MiB", "unknown option 'store.secondary.offload.bytes'"),
            ("store.secondary.url=ftp://a", "option 'store.secondary.url' has the value"),
        ] {
            assert!(error(&[S3, wrong]).contains(expected), "{}", error(&[S3, wrong]));
        }
        assert!(error(&["store.secondary.s3.region=a"]).contains("'store.secondary.url' is not set"));
    }

    #[test]
    fn the_second_store_must_be_durable_and_in_another_location() {
        assert!(error(&["store.secondary.url=file:///s/"]).contains("another location"));
        assert!(error(&["store.secondary.url=memory://"]).contains("a durable store"));
        assert!(error(&[S3, "store.url=memory://"]).contains("no second store"));
        let same = "store.url=s3://new/prefix";
        assert!(error(&[S3, same]).contains("another location"));
        assert!(secondary(&[S3, same, "store.secondary.s3.endpoint=http://new:9000"]).is_some());
        let lists = ["store.s3.endpoint=http://a,http://b", "store.secondary.s3.endpoint=http://b/"];
        assert!(error(&[S3, same, lists[0], lists[1]]).contains("another location"));
    }

    #[test]
    fn secrets_are_not_shown() {
        let secrets = ["store.secondary.s3.secret.key=hush-one", "store.journal.secret=hush-two"];
        let settings = settings(&[&[S3][..], &secrets].concat()).expect("valid");
        assert!(!format!("{settings:?}").contains("hush-"));
        for (name, value) in secrets.iter().filter_map(|secret| secret.split_once('=')) {
            assert!(settings.server.broker_options.iter().any(|it| it.name == name && it.spec.is_secret()));
            assert!(crate::is_secret(name));
            assert_eq!(crate::redacted(name, value), "(hidden)");
        }
    }
}
