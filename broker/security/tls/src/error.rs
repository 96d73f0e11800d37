use std::fmt;
use std::path::PathBuf;

use aquifer_pki::{ChainFlaw, KeyError};
use aquifer_sasl::RuleError;

use crate::store::StoreError;

const DAY: i64 = 24 * 3600;
/// How many seconds before its expiry a certificate causes warnings.
const END_IS_NEAR: i64 = 30 * DAY;

/// The source of keys or certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreSource {
    /// The option that names the file or contains the PEM text.
    pub option: &'static str,
    /// The path, if the source is a file.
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

/// Why a TLS configuration is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The revocation lists are unusable.
    #[error("cannot use {path} (ssl.crl.location): {error}")]
    Crl {
        /// The file.
        path: std::path::PathBuf,
        /// The cause.
        error: aquifer_pki::CrlError,
    },
    /// Revocation lists are required, and none is configured.
    #[error("ssl.crl.required is true, but ssl.crl.location is not set")]
    NoCrl,
    /// A keystore or truststore cannot be used.
    #[error("{place}: {error}")]
    Store {
        /// The source of the store.
        place: StoreSource,
        /// The cause.
        error: StoreError,
    },
    /// No keystore is configured.
    #[error("ssl.keystore.location is missing: a TLS listener requires a private key and its certificate")]
    NoKeystore,
    /// Client certificates are enabled, but no truststore is configured.
    #[error(
        "ssl.truststore.location is missing: ssl.client.auth={0} requires the CA certificates that sign client certificates"
    )]
    NoTruststore(String),
    /// A client has no trusted certificates.
    #[error(
        "ssl.truststore.location is missing, and the operating system has no CA certificates: configure a truststore with the brokers' CA"
    )]
    NoAuthorities,
    /// A protocol, cipher suite or type of store that is not supported.
    #[error("{option} contains '{name}', which is not supported; {known}")]
    Unknown {
        /// The option.
        option: &'static str,
        /// The unsupported value.
        name: String,
        /// The supported values.
        known: String,
    },
    /// No combination of the enabled protocols and cipher suites is usable.
    #[error("ssl.enabled.protocols and ssl.cipher.suites are incompatible: {0}")]
    Protocols(rustls::Error),
    /// A principal mapping rule is invalid.
    #[error("ssl.principal.mapping.rules: {0}")]
    Rules(#[from] RuleError),
    /// The key cannot be used with its certificate.
    #[error("{place}: {error}")]
    Key {
        /// The source of the store.
        place: StoreSource,
        /// The cause and the remedy.
        error: KeyError,
    },
    /// Clients that accept the certificate in use may reject its replacement.
    #[error(
        "{place}: {flaw}. A restart would load this keystore, so restart the node only if the change is intended"
    )]
    Worse {
        /// The source of the replacement.
        place: StoreSource,
        /// The cause and the remedy.
        flaw: ChainFlaw,
    },
    /// Clients that accept the certificate in use may reject the keystore of a dynamic config.
    #[error(
        "{place}: {flaw}. If the change is intended, replace the keystore file in use, and restart the node"
    )]
    WorseOverride {
        /// The source of the replacement.
        place: StoreSource,
        /// The cause and the remedy.
        flaw: ChainFlaw,
    },
}

/// A problem with a certificate's validity period. Clients enforce that period, so the listener continues to use the
/// certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValidityProblem {
    /// The certificate expires soon.
    #[error("{place}: the certificate expires in {days} days: replace it; no restart is needed")]
    ExpiresSoon {
        /// The source of the store.
        place: StoreSource,
        /// Whole days that are left.
        days: i64,
    },
    /// The certificate has expired.
    #[error(
        "{place}: the certificate expired {days} days ago, and clients reject it: replace it; no restart is needed"
    )]
    Expired {
        /// The source of the store.
        place: StoreSource,
        /// Whole days since the expiry.
        days: i64,
    },
    /// The certificate is not valid yet.
    #[error(
        "{place}: the certificate is not valid for another {days} days, and clients reject it: replace it, or correct this host's clock"
    )]
    NotYetValid {
        /// The source of the store.
        place: StoreSource,
        /// Whole days until then.
        days: i64,
    },
}

impl ValidityProblem {
    /// Checks a validity period against the current time. All times are seconds since 1970.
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
