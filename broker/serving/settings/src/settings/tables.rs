//! The warehouse of tables.

use std::path::Path;

use aquifer_objects::StoreOptions;
use aquifer_options::Texts as _;
use aquifer_tables::TableOptions;

use super::read;
use super::secondary::{SecondaryStore, has_scheme, is_same_service, own_options, refuse_without_url};
use crate::known::warehouse_name;
use crate::problems::Problems;
use crate::raw::RawConfig;

const URL: &str = "table.store.url";
const PREFIX: &str = "table.store.";

/// Where tables are stored, and what they may use.
#[derive(Clone, Debug)]
pub struct TableSettings {
    /// `table.store.url` and `table.memory.bytes`
    pub options: TableOptions,
    /// How the warehouse is accessed.
    pub store: StoreOptions,
}

/// `first` is the URL and the options of `store.url`, if those are valid.
pub(super) fn check(
    raw: &RawConfig,
    first: Option<(&String, &StoreOptions)>,
    secondary: Option<&SecondaryStore>,
    problems: &mut Problems,
) -> Option<TableSettings> {
    let options: TableOptions = read(raw, problems)?;
    let Some(url) = options.url() else {
        refuse_without_url(raw, PREFIX, URL, problems);
        return Some(TableSettings { options, store: StoreOptions::default() });
    };
    let own = store_options(raw, problems);
    let checked = aquifer_objects::check_url(url);
    problems.keep(checked.map_err(|error| raw.invalid(URL, format!("an object store URL: {error}"))))?;
    let (first_url, first) = first?;

    let store = if inherits(raw, url) { first.clone() } else { own? };
    let overlaps = |other_url: &str, other: &StoreOptions| {
        let (own_path, other_path) = (Path::new(url), Path::new(other_url));
        is_same_service(url, &store, other)
            && (own_path.starts_with(other_path) || other_path.starts_with(own_path))
    };
    let lacks_endpoint = has_scheme(url, "s3") && store.s3.endpoint.is_none() && first.s3.endpoint.is_some();
    let expected = if lacks_endpoint {
        "a URL with table.store.s3.endpoint, because a warehouse with options of its own inherits none from store.s3.*"
    } else if has_scheme(url, "memory") {
        "a store that query engines can read: hdfs://, s3:// or file://"
    } else if overlaps(first_url, first)
        || secondary.is_some_and(|secondary| overlaps(&secondary.url, &secondary.store))
    {
        "a location that neither contains the cluster's object store nor is inside it, because the readers of tables must have no access \
         to that store"
    } else if url
        .split_once("://")
        .is_some_and(|(_, rest)| rest.split('/').next().is_some_and(|host| host.contains('@')))
    {
        "a URL without a user name, because the files of every table repeat it"
    } else {
        return Some(TableSettings { options, store });
    };
    problems.add(raw.invalid(URL, expected.to_owned()));
    None
}

/// Whether the warehouse has the options of `store.url`. A single option of its own ends the inheritance, so that the credentials of
/// one service are never sent to another.
fn inherits(raw: &RawConfig, url: &str) -> bool {
    let has_own_options = raw.all().any(|(name, ..)| name.starts_with(PREFIX) && name != URL);
    let first_url = raw.text("store.url").unwrap_or_default();
    !has_own_options && url.split_once(':').is_some_and(|(scheme, _)| has_scheme(first_url, scheme))
}

/// Whether `url` is the warehouse, and is accessed with options of its own.
pub(super) fn has_own_options(raw: &RawConfig, url: &str) -> bool {
    raw.text(URL).is_some_and(|own| own.trim_end_matches('/') == url.trim_end_matches('/'))
        && !inherits(raw, url)
}

pub(super) fn store_options(raw: &RawConfig, problems: &mut Problems) -> Option<StoreOptions> {
    own_options(raw, warehouse_name, problems)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{error, settings};

    const FIRST: [&str; 3] =
        ["store.url=s3://bucket/aquifer", "store.s3.endpoint=http://minio:9000", "store.s3.secret.key=hush"];

    #[test]
    fn the_warehouse_inherits_all_options_of_a_similar_store_or_none() {
        let store = |own: &[&str]| {
            settings(&[&FIRST[..], own].concat()).expect("valid").storage.expect("a broker").tables.store.s3
        };
        assert!(store(&["table.store.url=s3://bucket/aquifer-tables"]).secret_key.is_some());
        assert!(store(&["table.store.url=hdfs://lake/topics"]).secret_key.is_none());
        let other =
            store(&["table.store.url=s3://bucket/aquifer", "table.store.s3.endpoint=http://lake:9000"]);
        assert!(
            other.secret_key.is_none() && other.endpoint.is_some_and(|endpoint| endpoint.contains("lake"))
        );
        assert!(crate::is_secret("table.store.s3.secret.key"));
    }

    #[test]
    fn an_unusable_warehouse_is_refused() {
        for (wrong, expected) in [
            ("table.store.url=s3://bucket", "neither contains"),
            ("table.store.url=s3://bucket/aquifer/tables/", "neither contains"),
            ("table.store.url=memory://x", "query engines can read"),
            ("table.store.url=hdfs://ann@lake/topics", "without a user name"),
            ("table.store.url=/warehouse", "option 'table.store.url' has the value"),
            ("table.store.s3.region=north", "'table.store.url' is not set"),
            ("table.store.s3.regon=north", "did you mean 'table.store.s3.region'?"),
        ] {
            let error = error(&[&FIRST[..], &[wrong]].concat());
            assert!(error.contains(expected), "{error}");
        }
        let own_key = ["table.store.url=s3://lake/topics", "table.store.s3.access.key=lake"];
        assert!(error(&[&FIRST[..], &own_key].concat()).contains("table.store.s3.endpoint"));
    }
}
