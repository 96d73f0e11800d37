use std::fmt;
use std::path::PathBuf;

use aquifer_pki::KeyError;
use aquifer_sasl::RuleError;

use crate::store::StoreError;

const DAY: i64 = 24 * 3600;
/// From when on a certificate's end is told, in seconds.
const END_IS_NEAR: i64 = 30 * DAY;

/// Where keys or certificates come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Place {
    /// The option that names or has them.
    pub option: &'static str,
    /// The file, if it is one.
    pub path: Option<PathBuf>,
}

impl fmt::Display for Place {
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
        place: Place,
        /// What is wrong with it.
        error: StoreError,
    },
    /// Nothing says which certificate to show.
    #[error("ssl.keystore.location is missing: a TLS listener needs a key and its certificate")]
    NoKeystore,
    /// Clients must have certificates, and nothing says whose.
    #[error("ssl.truststore.location is missing: ssl.client.auth={0} needs the CAs of clients")]
    NoTruststore(String),
    /// A client trusts nobody.
    #[error(
        "ssl.truststore.location is missing, and the operating system has no CAs: name the CA of the brokers"
    )]
    NoAuthorities,
    /// A protocol, cipher suite or type of store that is not supported.
    #[error("{option} names '{name}', which is not supported; {known}")]
    Unknown {
        /// The option.
        option: &'static str,
        /// What it names.
        name: String,
        /// What there is.
        known: String,
    },
    /// Protocols and cipher suites leave nothing to speak.
    #[error("ssl.enabled.protocols and ssl.cipher.suites do not go together: {0}")]
    Protocols(rustls::Error),
    /// Rules for names.
    #[error("ssl.principal.mapping.rules: {0}")]
    Rules(#[from] RuleError),
    /// The key cannot be used with its certificate.
    #[error("{place}: {error}")]
    Key {
        /// Where it is named.
        place: Place,
        /// What is wrong, and what to do.
        error: KeyError,
    },
    /// A replacement certificate is outside its validity period.
    #[error(transparent)]
    Validity(#[from] Concern),
}

/// What is wrong with the time of a certificate. Clients look at it, so the listener goes on with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Concern {
    /// It ends soon.
    #[error(
        "{place}: the certificate ends in {days} days: put a new one in its place, it is taken without a restart"
    )]
    EndsSoon {
        /// Where it comes from.
        place: Place,
        /// Whole days that are left.
        days: i64,
    },
    /// It has ended.
    #[error(
        "{place}: the certificate ended {days} days ago, and clients refuse it: put a new one in its place, it is taken \
         without a restart"
    )]
    Ended {
        /// Where it comes from.
        place: Place,
        /// Whole days since.
        days: i64,
    },
    /// It is not good yet.
    #[error(
        "{place}: the certificate is good only in {days} days, and clients refuse it: put another one in its place, or set \
         this host's clock"
    )]
    NotYet {
        /// Where it comes from.
        place: Place,
        /// Whole days until then.
        days: i64,
    },
}

impl Concern {
    /// Of a certificate that is good between two times, at another one; all in seconds since 1970.
    pub fn of(place: &Place, (from, until): (i64, i64), now: i64) -> Option<Self> {
        let place = place.clone();
        if now > until {
            Some(Self::Ended { place, days: (now - until) / DAY })
        } else if now < from {
            Some(Self::NotYet { place, days: (from - now) / DAY })
        } else if until - now < END_IS_NEAR {
            Some(Self::EndsSoon { place, days: (until - now) / DAY })
        } else {
            None
        }
    }

    /// Whether clients refuse the certificate now.
    pub fn is_refused(&self) -> bool {
        !matches!(self, Self::EndsSoon { .. })
    }
}
