use std::path::PathBuf;

use aquifer_options::{Kind, kafka, options};
use aquifer_sasl::LoginModule;

options! {
    /// How Kerberos names are read.
    #[derive(Clone, Debug)]
    pub struct KerberosOptions {
        /// The first part of the broker's principal, which clients are given under the same name: `kafka` of `kafka/host@REALM`.
        pub service: Option<String> = kafka("sasl.kerberos.service.name", Kind::Text).per_listener(),
        /// Rules in Kafka's form that make a user's name of a Kerberos principal; the first that fits decides. `DEFAULT` takes the first part
        /// of principals of the `default_realm` in krb5.conf.
        pub names: Vec<String> =
            kafka("sasl.kerberos.principal.to.local.rules", Kind::List).default("DEFAULT").per_listener(),
    }
}

/// The key that proves the broker to clients, as Java's `Krb5LoginModule` names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceKey {
    /// The file with the key.
    pub keytab: PathBuf,
    /// Whose it is: `kafka/host@REALM`.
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
    /// What is missing in it.
    pub fn of(modules: &[LoginModule]) -> Result<Self, ServiceKeyError> {
        let module = modules.iter().find(|module| module.class.ends_with("Krb5LoginModule"));
        let module = module.ok_or(ServiceKeyError("the module"))?;
        let option = |name: &'static str| {
            // Java's module takes both spellings of a file's name.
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
        assert_eq!(of("a.PlainLoginModule required;"), Err(ServiceKeyError("the module")));
    }
}
