use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use crate::entities::{Endpoint, SecurityProtocol};
use crate::features::{FEATURES, unset};

/// The feature levels that a node reports as supported. The default describes a release without feature
/// levels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Supported(BTreeMap<String, RangeInclusive<i16>>);

impl Supported {
    /// The listener name prefix of a feature's pseudo-endpoint. The feature's name follows it; the host is
    /// the lowest level, and the port is the highest.
    const ENDPOINT: &str = "feature:";

    /// What this release supports.
    pub fn here() -> Self {
        Self(FEATURES.iter().map(|feature| (feature.name.to_owned(), feature.supported.clone())).collect())
    }

    /// The supported levels of one feature. An unlisted feature has only its default level.
    pub fn levels(&self, feature: &str) -> RangeInclusive<i16> {
        self.0.get(feature).cloned().unwrap_or_else(|| unset(feature)..=unset(feature))
    }

    /// Whether a feature may have a level.
    ///
    /// # Errors
    /// A description of the missing support, worded to follow the node's name.
    pub fn check(&self, feature: &str, level: i16) -> Result<(), String> {
        let levels = self.levels(feature);
        match (levels.contains(&level), *levels.end()) {
            (true, _) => Ok(()),
            (false, 0) => Err("does not support this feature".to_owned()),
            (false, highest) => Err(format!("only supports versions {} to {highest}", levels.start())),
        }
    }

    /// The features that it names.
    pub(crate) fn features(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Encodes the levels for a broker's registration.
    ///
    /// They are pseudo-endpoints, because older releases keep unknown endpoints but drop unknown fields. The
    /// image is therefore identical on all releases.
    pub(crate) fn endpoints(&self) -> impl Iterator<Item = Endpoint> {
        self.0.iter().map(|(feature, levels)| Endpoint {
            listener: format!("{}{feature}", Self::ENDPOINT),
            host: levels.start().to_string(),
            port: levels.end().unsigned_abs(),
            security: SecurityProtocol::Plaintext,
        })
    }

    /// Decodes the levels from a broker's registration.
    pub(crate) fn registered(endpoints: &[Endpoint]) -> Self {
        let named = endpoints.iter().filter_map(|endpoint| {
            let feature = endpoint.listener.strip_prefix(Self::ENDPOINT)?;
            let (lowest, highest) = (endpoint.host.parse().ok()?, i16::try_from(endpoint.port).ok()?);
            Some((feature.to_owned(), lowest..=highest))
        });
        Self(named.collect())
    }

    /// Whether an endpoint encodes a feature instead of an address.
    pub(crate) fn is_named_by(endpoint: &Endpoint) -> bool {
        endpoint.listener.starts_with(Self::ENDPOINT)
    }
}

impl<const N: usize> From<[(&str, RangeInclusive<i16>); N]> for Supported {
    fn from(levels: [(&str, RangeInclusive<i16>); N]) -> Self {
        Self(levels.into_iter().map(|(feature, levels)| (feature.to_owned(), levels)).collect())
    }
}
