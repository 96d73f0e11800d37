//! The protection that the options and Hadoop's files demand. `hdfs-native` accepts whatever a server offers, so the modules
//! `namenode` and `datanodes` check the servers before it is used.

use std::fmt;

use hadoop_native::security::KerberosServerPrincipal;

use super::site::Properties;
use crate::options::HdfsOptions;

pub(super) const AUTHENTICATION: &str = "hadoop.security.authentication";
pub(super) const FALLBACK: &str = "ipc.client.fallback-to-simple-auth-allowed";
pub(super) const RPC_PROTECTION: &str = "hadoop.rpc.protection";
pub(super) const TRANSFER_PROTECTION: &str = "dfs.data.transfer.protection";
pub(super) const PRINCIPAL: &str = "dfs.namenode.kerberos.principal";
pub(super) const PRINCIPAL_PATTERN: &str = "dfs.namenode.kerberos.principal.pattern";
const ENCRYPT_TRANSFERS: &str = "dfs.encrypt.data.transfer";
/// Only with this setting does a DataNode with Kerberos start without either SASL or a privileged port.
const INSECURE_PORTS: &str = "ignore.secure.ports.for.testing";

/// The protection of a connection, from the weakest to the strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protection {
    Authentication,
    Integrity,
    Privacy,
}

impl Protection {
    const STRONGEST_FIRST: [Self; 3] = [Self::Privacy, Self::Integrity, Self::Authentication];

    /// The weakest level that the property `name` lists.
    fn minimum(config: &Properties, name: &str) -> Result<Self, String> {
        let parse = |word: &str| {
            let level =
                Self::STRONGEST_FIRST.into_iter().find(|it| word.eq_ignore_ascii_case(&it.to_string()));
            level.ok_or_else(|| format!("{name} lists '{word}'; use authentication, integrity or privacy"))
        };
        let words = aquifer_options::entries(config.get(name).map_or("", String::as_str));
        let levels = words.map(parse).collect::<Result<Vec<_>, _>>()?;
        Ok(levels.into_iter().min().unwrap_or(Self::Authentication))
    }
}

impl fmt::Display for Protection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Authentication => "authentication",
            Self::Integrity => "integrity",
            Self::Privacy => "privacy",
        })
    }
}

/// What the servers must provide.
#[derive(Clone, Debug)]
pub(super) struct Security {
    /// The setting that demands Kerberos, if one does.
    pub(super) kerberos: Option<&'static str>,
    /// Whether a NameNode without Kerberos is acceptable nevertheless.
    pub(super) allows_fallback: bool,
    pub(super) namenode: KerberosServerPrincipal,
    /// The minimum for calls of the NameNode.
    pub(super) calls: Protection,
    /// The minimum for transfers from and to DataNodes.
    pub(super) transfers: Protection,
    /// Whether the client begins a transfer with a SASL handshake, unless the DataNode has a privileged port.
    pub(super) uses_transfer_sasl: bool,
    expects_encrypted_transfers: bool,
    /// The user to act as. With Kerberos, the principal impersonates this user.
    pub(super) user: Option<String>,
}

/// What a NameNode has turned out to provide.
#[derive(Clone, Copy, Debug)]
pub(super) struct Provided {
    pub(super) is_authenticated: bool,
    /// The DataNodes encrypt all transfers, with a key from the NameNode.
    pub(super) encrypts_transfers: bool,
    /// The size of the packets in which files are written.
    pub(super) packet_bytes: u32,
}

impl Security {
    /// # Errors
    /// A level of protection is unknown.
    pub(super) fn of(config: &Properties, options: &HdfsOptions) -> Result<Self, String> {
        let is_true = |name: &str| config.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let kerberos = if options.principal.is_some() {
            Some("store.hdfs.principal")
        } else if config.get(AUTHENTICATION).is_some_and(|method| !method.eq_ignore_ascii_case("simple")) {
            Some(AUTHENTICATION)
        } else {
            None
        };
        let calls = Protection::minimum(config, RPC_PROTECTION)?;
        let transfers = Protection::minimum(config, TRANSFER_PROTECTION)?;
        let allows_fallback = is_true(FALLBACK) && calls.max(transfers) == Protection::Authentication;
        let may_lack_sasl = allows_fallback || is_true(INSECURE_PORTS);
        let namenode = match (config.get(PRINCIPAL_PATTERN), config.get(PRINCIPAL)) {
            (Some(pattern), _) => KerberosServerPrincipal::Pattern(pattern.clone()),
            (None, Some(principal)) => KerberosServerPrincipal::Configured(principal.clone()),
            (None, None) => KerberosServerPrincipal::Pattern("*".to_owned()),
        };
        // A NameNode does not let a principal impersonate itself.
        let own_name = options.principal.as_deref().and_then(|principal| principal.split(['/', '@']).next());
        let is_own_name = options.user.as_deref() == own_name || options.user == options.principal;
        Ok(Self {
            kerberos,
            allows_fallback,
            namenode,
            calls,
            transfers,
            uses_transfer_sasl: config.contains_key(TRANSFER_PROTECTION) || !may_lack_sasl,
            expects_encrypted_transfers: is_true(ENCRYPT_TRANSFERS),
            user: if is_own_name { None } else { options.user.clone() },
        })
    }

    /// Rewrites the settings in the form that both client libraries understand.
    pub(super) fn apply(&self, config: &mut Properties) {
        let mut set = |name: &str, value: &str| config.insert(name.to_owned(), value.to_owned());
        set(FALLBACK, "false");
        if self.kerberos.is_none() {
            set(AUTHENTICATION, "simple");
            set(RPC_PROTECTION, "authentication");
            return;
        }
        set(AUTHENTICATION, "kerberos");
        let accepted = Protection::STRONGEST_FIRST.into_iter().filter(|level| *level >= self.calls);
        set(RPC_PROTECTION, &accepted.map(|level| level.to_string()).collect::<Vec<_>>().join(","));
        if self.uses_transfer_sasl {
            set(TRANSFER_PROTECTION, &self.transfers.to_string());
        }
    }

    /// The settings that have no effect, and that Hadoop's client ignores too.
    pub(super) fn warnings(&self, provided: Provided) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(setting) = self.kerberos
            && !provided.is_authenticated
        {
            warnings.push(format!(
                "{setting} has no effect, because the NameNode does not use Kerberos; remove {FALLBACK} to reject such a NameNode"
            ));
        }
        for (name, level) in [(RPC_PROTECTION, self.calls), (TRANSFER_PROTECTION, self.transfers)] {
            if self.kerberos.is_none() && level > Protection::Authentication {
                warnings.push(format!(
                    "{name}={level} has no effect without Kerberos; set store.hdfs.principal and store.hdfs.keytab"
                ));
            }
        }
        if self.expects_encrypted_transfers && !provided.encrypts_transfers {
            warnings.push(format!(
                "{ENCRYPT_TRANSFERS} has no effect, because the NameNode does not set it; set it on all servers of HDFS"
            ));
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNPROTECTED: Provided =
        Provided { is_authenticated: false, encrypts_transfers: false, packet_bytes: 0 };

    fn of(settings: &[(&str, &str)], principal: Option<&str>) -> (Security, Properties) {
        let mut config = settings.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        let options = HdfsOptions { principal: principal.map(str::to_owned), ..HdfsOptions::default() };
        let security = Security::of(&config, &options).expect("valid");
        security.apply(&mut config);
        (security, config)
    }

    #[test]
    fn a_principal_or_the_files_turn_kerberos_on() {
        for (method, principal, expected) in
            [("simple", Some("a@B"), "kerberos"), ("KERBEROS", None, "kerberos"), ("SIMPLE", None, "simple")]
        {
            assert_eq!(of(&[(AUTHENTICATION, method)], principal).1[AUTHENTICATION], expected);
        }
    }

    #[test]
    fn the_weakest_listed_protection_is_the_minimum() {
        for (listed, accepted) in [
            ("", "privacy,integrity,authentication"),
            ("Privacy, integrity", "privacy,integrity"),
            ("privacy", "privacy"),
        ] {
            assert_eq!(of(&[(RPC_PROTECTION, listed)], Some("a@B")).1[RPC_PROTECTION], accepted);
        }
        let mistyped = [(TRANSFER_PROTECTION.to_owned(), "private".to_owned())].into();
        let error = Security::of(&mistyped, &HdfsOptions::default()).expect_err("unknown");
        assert!(error.starts_with("dfs.data.transfer.protection lists 'private'"), "{error}");
    }

    #[test]
    fn the_fallback_must_be_explicit_and_never_gives_up_wire_protection() {
        let allows = |settings: &[(&str, &str)]| of(settings, Some("a@B")).0.allows_fallback;
        assert!(allows(&[(FALLBACK, "true")]) && !allows(&[]));
        for name in [RPC_PROTECTION, TRANSFER_PROTECTION] {
            assert!(!allows(&[(FALLBACK, "true"), (name, "integrity")]));
        }
    }

    #[test]
    fn every_setting_without_an_effect_is_reported() {
        for (setting, principal) in [
            ((FALLBACK, "true"), Some("a@B")),
            ((RPC_PROTECTION, "privacy"), None),
            ((TRANSFER_PROTECTION, "integrity"), None),
            ((ENCRYPT_TRANSFERS, "true"), None),
        ] {
            let warnings = of(&[setting], principal).0.warnings(UNPROTECTED);
            assert!(matches!(&warnings[..], [warning] if warning.contains(setting.0)), "{warnings:?}");
        }
        assert!(of(&[], None).0.warnings(UNPROTECTED).is_empty());
    }
}
