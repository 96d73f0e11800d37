use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use aquifer_sasl::{KerberosNames, Mechanism, Negotiation, RuleError};
use tracing::warn;

use crate::keytab::principals;
use crate::library::{Credential, Gss, GssError};
use crate::negotiation::GssapiLogin;
use crate::{KerberosOptions, ServiceKey};

/// Why a listener cannot offer GSSAPI.
#[derive(Debug, thiserror::Error)]
pub enum GssapiError {
    /// The Kerberos library is not installed.
    #[error(
        "cannot load the MIT Kerberos library ({0}): install libgssapi-krb5-2 (Debian) or krb5-libs (Red Hat)"
    )]
    NoLibrary(#[from] libloading::Error),
    /// The file cannot be read.
    #[error("cannot read the keytab {}: {error}; check that the file exists and is readable by the node's user", path.display())]
    Keytab {
        /// The path of the keytab.
        path: PathBuf,
        /// The cause.
        error: std::io::Error,
    },
    /// The file is not a keytab.
    #[error("{} is not a keytab file: create one with kadmin's 'ktadd -k'", .0.display())]
    NoKeytab(PathBuf),
    /// The keytab has no key for the principal.
    #[error(
        "the keytab {} has no key for {principal}, only for {}: add the key with kadmin's 'ktadd -k', or configure another principal",
        path.display(),
        found.join(", ")
    )]
    NoKey {
        /// The path of the keytab.
        path: PathBuf,
        /// The broker's principal.
        principal: String,
        /// The principals in the keytab.
        found: Vec<String>,
    },
    /// The library rejects the key.
    #[error("cannot use the Kerberos key of {principal}: {reason}; check /etc/krb5.conf")]
    Unusable {
        /// The broker's principal.
        principal: String,
        /// The library's error message.
        reason: String,
    },
    /// A principal mapping rule is invalid.
    #[error("sasl.kerberos.principal.to.local.rules: {0}")]
    Rules(#[from] RuleError),
}

/// The mechanism GSSAPI with the key of this broker.
pub struct Gssapi {
    gss: Gss,
    key: ServiceKey,
    names: KerberosNames,
}

impl fmt::Debug for Gssapi {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "GSSAPI as {}", self.key.principal)
    }
}

impl Gssapi {
    /// Loads the library and looks for the key. It may block.
    ///
    /// # Errors
    /// The library or the key is missing or unusable, or a mapping rule is invalid.
    pub fn open(options: &KerberosOptions, mut key: ServiceKey) -> Result<Arc<Self>, GssapiError> {
        let gss = Gss::load()?;
        let file = std::fs::read(&key.keytab)
            .map_err(|error| GssapiError::Keytab { path: key.keytab.clone(), error })?;
        let found = principals(&file).ok_or_else(|| GssapiError::NoKeytab(key.keytab.clone()))?;
        let is_meant = |principal: &&String| {
            **principal == key.principal
                || principal.rsplit_once('@').is_some_and(|(name, _)| name == key.principal)
        };
        match found.iter().find(is_meant) {
            Some(principal) => key.principal.clone_from(principal),
            None => {
                let ServiceKey { keytab: path, principal } = key;
                return Err(GssapiError::NoKey { path, principal, found: found.into_iter().collect() });
            }
        }
        let (name, realm) = key.principal.rsplit_once('@').unwrap_or((&key.principal, ""));
        // As in Kafka, DEFAULT covers the default realm of krb5.conf. The keytab's realm only stands in for a missing one.
        let default_realm = gss.default_realm().unwrap_or_else(|| realm.to_owned());
        if default_realm != realm && options.names.iter().any(|rule| rule == "DEFAULT") {
            warn!(
                "the rule DEFAULT of sasl.kerberos.principal.to.local.rules accepts users of {default_realm}, the default_realm of \
                 krb5.conf; users of the keytab's realm {realm} need a rule of their own"
            );
        }
        let names = KerberosNames::parse(&default_realm, options.names.iter().map(String::as_str))?;
        if let Some(service) = &options.service
            && name.split('/').next() != Some(service)
        {
            warn!(
                "sasl.kerberos.service.name is '{service}', but the keytab's principal is {name}: configure clients with the \
                 service name of that principal"
            );
        }
        let gssapi = Self { gss, key, names };
        if let Err(error) = gssapi.credential() {
            return Err(GssapiError::Unusable { principal: gssapi.key.principal, reason: error.to_string() });
        }
        Ok(Arc::new(gssapi))
    }

    pub(crate) fn credential(&self) -> Result<Credential, GssError> {
        self.gss.credential(&self.key.keytab, &self.key.principal)
    }

    pub(crate) fn short_name(&self, principal: &str) -> Option<String> {
        self.names.short_name(principal)
    }
}

impl Mechanism for Gssapi {
    fn begin(self: Arc<Self>) -> Box<dyn Negotiation> {
        Box::new(GssapiLogin::new(self))
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Names the keytab for the process that this test starts.
    const KEYTAB: &str = "AQUIFER_TEST_KEYTAB";

    /// The library takes its configuration from the environment, so the test runs itself in a second process.
    #[test]
    #[ignore = "needs the MIT Kerberos library"]
    fn the_default_rule_follows_the_default_realm() {
        if let Some(keytab) = std::env::var_os(KEYTAB) {
            let key = ServiceKey { keytab: keytab.into(), principal: "kafka/host@SERVICES.TEST".to_owned() };
            let gssapi = Gssapi::open(&KerberosOptions::default(), key)
                .expect("libgssapi_krb5 is installed, and the keytab has the key");
            assert_eq!(gssapi.short_name("ann@USERS.TEST").as_deref(), Some("ann"));
            assert_eq!(gssapi.short_name("ann@SERVICES.TEST"), None);
            return;
        }
        let dir = tempfile::tempdir().expect("a directory");
        let (config, keytab) = (dir.path().join("krb5.conf"), dir.path().join("kafka.keytab"));
        std::fs::write(&config, "[libdefaults]\ndefault_realm = USERS.TEST\ndns_lookup_realm = false\n")
            .expect("written");
        let sized = |bytes: &[u8]| [&(bytes.len() as u16).to_be_bytes(), bytes].concat();
        let name = [vec![0, 2], sized(b"SERVICES.TEST"), sized(b"kafka"), sized(b"host")].concat();
        // Name type, time, key version, AES-256, key.
        let entry = [name, vec![0, 0, 0, 1, 0, 0, 0, 0, 1, 0, 18], sized(&[7; 32])].concat();
        std::fs::write(&keytab, [&[5, 2, 0, 0], &sized(&entry)[..]].concat()).expect("written");
        let done = Command::new(std::env::current_exe().expect("the test's binary"))
            .args(["--ignored", "the_default_rule_follows_the_default_realm"])
            .envs([("KRB5_CONFIG", &config), (KEYTAB, &keytab)])
            .output()
            .expect("it runs");
        let output = String::from_utf8_lossy(&done.stdout);
        assert!(done.status.success() && output.contains("1 passed"), "{output}");
    }
}
