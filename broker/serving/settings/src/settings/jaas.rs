//! Rejects the parts of a `sasl.jaas.config` that would control access in Kafka, but have no effect in Aquifer.

use aquifer_sasl::LoginModule;

/// The login modules whose behaviour is built in.
const BUILT_IN: [&str; 5] = [
    "org.apache.kafka.common.security.plain.PlainLoginModule",
    "org.apache.kafka.common.security.scram.ScramLoginModule",
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
    "com.sun.security.auth.module.Krb5LoginModule",
    "com.ibm.security.auth.module.Krb5LoginModule",
];

/// Prefixes of the options of Strimzi's and of Kafka's unsecured token validators, and of TLS to the identity provider.
const TOKEN_CHECKS: [&str; 3] = ["oauth.", "unsecuredValidator", "ssl."];

/// Those among them that are honoured, or that restrict nothing.
const HARMLESS: [&str; 3] = ["ssl.truststore.", "ssl.protocol", "ssl.endpoint.identification.algorithm"];

/// Checks one module.
///
/// # Errors
/// A description of a valid module, to follow the word "expected" in a message.
pub(super) fn check(module: &LoginModule) -> Result<(), String> {
    let class = &module.class;
    if !BUILT_IN.iter().any(|known| known == class || known.rsplit('.').next() == Some(class)) {
        // In a malformed value, a password may be where the class belongs.
        let shown = if class.ends_with("Module") { class } else { "the class" };
        return Err(format!(
            "one of Kafka's own login modules: {shown} cannot be loaded, so its checks would not run"
        ));
    }
    let begins = |name: &str, prefixes: &[&str]| prefixes.iter().any(|prefix| name.starts_with(prefix));
    match module.options.keys().find(|name| begins(name, &TOKEN_CHECKS) && !begins(name, &HARMLESS)) {
        Some(name) => Err(format!(
            "a login module without '{name}', which would have no effect; configure token validation with the \
             'sasl.oauthbearer.*' options"
        )),
        None => Ok(()),
    }
}
