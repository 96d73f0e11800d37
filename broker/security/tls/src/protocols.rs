//! Which versions of TLS and which cipher suites a port uses.

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::{TlsError, TlsOptions};

/// Java knows these names and has the protocols disabled, so older configuration files still list them.
const OBSOLETE: [&str; 4] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2Hello"];

/// The supported part of `ssl.enabled.protocols` and `ssl.cipher.suites`. Leaving a name out only narrows what is negotiated.
pub(crate) struct Protocols {
    pub(crate) provider: CryptoProvider,
    pub(crate) versions: Vec<&'static SupportedProtocolVersion>,
    /// Notices about the ignored names, for the operator.
    pub(crate) notices: Vec<String>,
}

impl Protocols {
    pub(crate) fn of(options: &TlsOptions) -> Result<Self, TlsError> {
        let mut this = Self { provider: aquifer_pki::provider(), versions: Vec::new(), notices: Vec::new() };
        this.select_versions(&options.protocols)?;
        if !options.cipher_suites.is_empty() {
            this.select_suites(&options.cipher_suites)?;
        }
        Ok(this)
    }

    fn select_versions(&mut self, names: &[String]) -> Result<(), TlsError> {
        let option = "ssl.enabled.protocols";
        let unknown = |name| TlsError::Unknown {
            option,
            name,
            known: "the supported protocols are TLSv1.2 and TLSv1.3".to_owned(),
        };
        let mut obsolete = Vec::new();
        for name in names {
            match name.as_str() {
                "TLSv1.2" => self.versions.push(&TLS12),
                "TLSv1.3" => self.versions.push(&TLS13),
                name if OBSOLETE.contains(&name) => obsolete.push(name),
                name => return Err(unknown(name.to_owned())),
            }
        }
        if self.versions.is_empty() {
            return Err(unknown(names.join(",")));
        }
        self.note_skipped(option, &obsolete);
        Ok(())
    }

    fn select_suites(&mut self, names: &[String]) -> Result<(), TlsError> {
        let option = "ssl.cipher.suites";
        let supported: Vec<String> = self.provider.cipher_suites.iter().map(iana_name).collect();
        self.provider.cipher_suites.retain(|suite| names.contains(&iana_name(suite)));
        let suites = &self.provider.cipher_suites;
        if suites.is_empty() {
            let known = format!("the supported cipher suites are {}", supported.join(", "));
            return Err(TlsError::Unknown { option, name: names.join(","), known });
        }
        // A version without a cipher suite must not be negotiated: the handshake would fail instead of using the other version.
        self.versions.retain(|version| suites.iter().any(|suite| suite.version() == *version));
        let skipped: Vec<_> =
            names.iter().filter(|name| !supported.contains(name)).map(String::as_str).collect();
        self.note_skipped(option, &skipped);
        Ok(())
    }

    fn note_skipped(&mut self, option: &str, skipped: &[&str]) {
        if !skipped.is_empty() {
            let skipped = skipped.join(", ");
            self.notices
                .push(format!("{option}: ignoring unsupported entries: {skipped}; the other entries apply"));
        }
    }
}

/// rustls calls the suites of TLS 1.3 `TLS13_…`, the standard calls them `TLS_…`.
fn iana_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
