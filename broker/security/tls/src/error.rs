use std::fmt;
use std::path::PathBuf;

use aquifer_pki::KeyError;
use aquifer_sasl::RuleError;

use crate::store::StoreError;

const DAY: i64 = 24 * 3600;
/// From when on a certificate's end is told, in seconds.
const END_IS_NEAR: i64 = 30 * DAY;

/// The source of keys or certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSource {
    /// The option that names or has them.
    pub option: &'static str,
    /// The file, if it is one.
    pub path: Option<PathBuf>,
}

impl fmt::Display for StoreSource {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.path {
            Some(path) => write!(formatter, "{} '{}'", self.option, path.display()),
            None => formatter.write_str(self.option),
        }
    }
}

/// Why a listener cannot speak TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file or text with keys or certificates.
    #[error("{place}: {error}")]
    Store {
        /// Where it is named.
        place: StoreSource,
        /// What is wrong with it.
        error: StoreError,
    },
    /// Nothing says which certificate to show.
    #[error("ssl.keystore.location is missing: a TLS listener requires a private key and its certificate")]
    NoKeystore,
    /// Clients must have certificates, and nothing says whose.
    #[error(
        "ssl.truststore.location is missing: ssl.client.auth={0} requires the CA certificates that sign client certificates"
    )]
    NoTruststore(String),
    /// A client trusts nobody.
    #[error(
        "ssl.truststore.location is missing, and the operating system has no CA certificates: configure a truststore with the brokers' CA"
    )]
    NoAuthorities,
    /// A protocol, cipher suite or type of store that is not supported.
    #[error("{option} contains '{name}', which is not supported; {known}")]
    Unknown {
        /// The option.
        option: &'static str,
        /// What it names.
        name: String,
        /// What there is.
        known: String,
    },
    /// Protocols and cipher suites leave nothing to speak.
    #[error("ssl.enabled.protocols and ssl.cipher.suites are incompatible: {0}")]
    Protocols(rustls::Error),
    /// Rules for names.
    #[error("ssl.principal.mapping.rules: {0}")]
    Rules(#[from] RuleError),
    /// The key cannot be used with its certificate.
    #[error("{place}: {error}")]
    Key {
        /// Where it is named.
        place: StoreSource,
        /// What is wrong, and what to do.
        error: KeyError,
    },
    /// A replacement certificate is outside its validity period.
    #[error(transparent)]
    Validity(#[from] ValidityProblem),
}

/// A problem with a certificate's validity period. Clients enforce that period, so the listener continues to use the
/// certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidityProblem {
    /// It ends soon.
    #[error("{place}: the certificate expires in {days} days: replace it; no restart is needed")]
    ExpiresSoon {
        /// Where it comes from.
        place: StoreSource,
        /// Whole days that are left.
        days: i64,
    },
    /// It has ended.
    #[error(
        "{place}: the certificate expired {days} days ago, and clients reject it: replace it; no restart is needed"
    )]
    Expired {
        /// Where it comes from.
        place: StoreSource,
        /// Whole days since.
        days: i64,
    },
    /// It is not good yet.
    #[error(
        "{place}: the certificate is not valid for another {days} days, and clients reject it: replace it, or correct this host's clock"
    )]
    NotYetValid {
        /// Where it comes from.
        place: StoreSource,
        /// Whole days until then.
        days: i64,
    },
}

impl ValidityProblem {
    /// Of a certificate that is good between two times, at another one; all in seconds since 1970.
    pub fn of(place: &StoreSource, (from, until): (i64, i64), now: i64) -> Option<Self> {
        let place = place.clone();
        if now > until {
            Some(Self::Expired { place, days: (now - until) / DAY })
        } else if now < from {
            Some(Self::NotYetValid { place, days: (from - now) / DAY })
        } else if until - now < END_IS_NEAR {
            Some(Self::ExpiresSoon { place, days: (until - now) / DAY })
        } else {
            None
        }
    }

    /// Whether clients refuse the certificate now.
    pub fn is_refused(&self) -> bool {
        !matches!(self, Self::ExpiresSoon { .. })
    }
}
