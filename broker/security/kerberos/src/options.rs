use std::path::PathBuf;

use aquifer_options::{Kind, kafka, options};
use aquifer_sasl::LoginModule;

options! {
    /// How Kerberos names are read.
    #[derive(Clone, Debug)]
    pub struct KerberosOptions {
        /// Kerberos service name: the first component of the broker's principal (`kafka` in `kafka/host@REALM`). Clients must be
        /// configured with the same name.
        pub service: Option<String> = kafka("sasl.kerberos.service.name", Kind::Text).per_listener(),
        /// Rules, in Kafka's syntax, that map a Kerberos principal to a user name. The first matching rule applies. `DEFAULT`
        /// maps a principal of the `default_realm` in krb5.conf to its first component.
        pub names: Vec<String> =
            kafka("sasl.kerberos.principal.to.local.rules", Kind::List).default("DEFAULT").per_listener(),
    }
}

/// The key that authenticates the broker to clients, as configured for Java's `Krb5LoginModule`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceKey {
    /// The file with the key.
    pub keytab: PathBuf,
    /// The broker's principal, such as `kafka/host@REALM`.
    pub principal: String,
}

/// A `sasl.jaas.config` that names no key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab=\"/path\" \
     principal=\"kafka/host@REALM\"; {0} is missing"
)]
pub struct ServiceKeyError(&'static str);

impl ServiceKey {
    /// From the modules of a `sasl.jaas.config`.
    ///
    /// # Errors
    /// The login module, the keytab or the principal is missing.
    pub fn of(modules: &[LoginModule]) -> Result<Self, ServiceKeyError> {
        let module = modules.iter().find(|module| module.class.ends_with("Krb5LoginModule"));
        let module = module.ok_or(ServiceKeyError("the login module"))?;
        let option = |name: &'static str| {
            // Option names such as `keyTab` are matched case-insensitively.
            let value = module.options.iter().find(|(option, _)| option.eq_ignore_ascii_case(name));
            value
                .map(|(_, value)| value.clone())
                .filter(|value| !value.is_empty())
                .ok_or(ServiceKeyError(name))
        };
        let keytab = option("keyTab")?;
        let keytab = keytab.strip_prefix("file:").or_else(|| keytab.strip_prefix("FILE:")).unwrap_or(&keytab);
        Ok(Self { keytab: keytab.into(), principal: option("principal")? })
    }
}

#[cfg(test)]
mod tests {
    use aquifer_sasl::parse_jaas;

    use super::*;

    #[test]
    fn the_key_is_read_as_java_writes_it() {
        let of = |text: &str| ServiceKey::of(&parse_jaas(text).expect("it is well formed"));
        let module = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true";
        let key = of(&format!("{module} keyTab=\"/etc/kafka.keytab\" principal=\"kafka/a.b@C\";"));
        assert_eq!(
            key,
            Ok(ServiceKey { keytab: "/etc/kafka.keytab".into(), principal: "kafka/a.b@C".to_owned() })
        );
        assert_eq!(of(&format!("{module} principal=\"a\";")), Err(ServiceKeyError("keyTab")));
        assert_eq!(of("a.PlainLoginModule required;"), Err(ServiceKeyError("the login module")));
    }
}
