//! Additional time for requests whose libraries look up names themselves, as Kerberos and parts of the HDFS client do.

use std::time::Duration;

use aquifer_runtime::Resolver;

/// A lookup that takes this long shows that a name server is failing.
const SLOW_LOOKUP: Duration = Duration::from_secs(1);
/// The C library turns to the next name server after 5 s.
const PER_LOOKUP: Duration = Duration::from_secs(6);
/// A Kerberos login looks up the KDC several times, and the name of the service in both directions.
const LOOKUPS_PER_REQUEST: u32 = 6;

/// The default is no additional time.
#[derive(Clone, Debug, Default)]
pub(crate) struct LookupAllowance(Option<Resolver>);

impl LookupAllowance {
    /// Grants the time while the lookups of `resolver` are slow.
    pub(crate) fn following(resolver: Resolver) -> Self {
        Self(Some(resolver))
    }

    pub(crate) fn per_lookup(&self) -> Duration {
        let trouble = self.0.as_ref().and_then(Resolver::trouble);
        if trouble.is_some_and(|trouble| trouble.duration >= SLOW_LOOKUP) {
            PER_LOOKUP
        } else {
            Duration::ZERO
        }
    }

    pub(crate) fn per_request(&self) -> Duration {
        self.per_lookup() * LOOKUPS_PER_REQUEST
    }
}
