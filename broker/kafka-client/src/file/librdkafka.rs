//! Files for kcat and other programs that use librdkafka, whose syntax and security options differ from Java's.

use std::fs;

use aquifer_options::Secret;

use super::Texts;

const USER: &str = "sasl.username";
pub(super) const PASSWORD: &str = "sasl.password";
const CA_FILE: &str = "ssl.ca.location";
const VERIFY: &str = "enable.ssl.certificate.verification";

/// Options that differ only in their name.
const RENAMED: [(&str, &str); 5] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("ssl.ca.pem", "ssl.truststore.certificates"),
    ("ssl.certificate.pem", "ssl.keystore.certificate.chain"),
    ("ssl.key.pem", "ssl.keystore.key"),
];

/// PEM files, and the Java options that take their contents.
const FILES: [(&str, &str); 3] = [
    (CA_FILE, "ssl.truststore.certificates"),
    ("ssl.certificate.location", "ssl.keystore.certificate.chain"),
    ("ssl.key.location", "ssl.keystore.key"),
];

/// Prefixes of options that only librdkafka has, and that need no translation.
const NATIVE: [&str; 6] = [
    "https.ca.",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.method",
];

/// Prefixes of options that only Java has.
const JAVA: [&str; 4] = ["sasl.jaas.config", "ssl.truststore.", "ssl.keystore.type", "config.providers"];

/// Whether `name` is an option of librdkafka that [`translate`] handles.
pub(super) fn is_translated(name: &str) -> bool {
    [USER, PASSWORD, VERIFY].contains(&name) || RENAMED.iter().chain(&FILES).any(|(own, _)| *own == name)
}

/// The options of a file that is written for librdkafka alone: UTF-8, with `name=value` on each line and no escapes.
pub(super) fn read(bytes: &[u8]) -> Option<Texts> {
    let lines = str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}').lines().map(str::trim);
    let pair = |line: &str| {
        line.split_once('=').map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()))
    };
    let texts: Texts =
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(pair).collect::<Option<_>>()?;
    is_format_of(&texts).then_some(texts)
}

/// Whether a file with these options is in librdkafka's format.
pub(super) fn is_format_of(texts: &Texts) -> bool {
    let has =
        |prefixes: &[&str]| texts.keys().any(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    (has(&NATIVE) || texts.keys().any(|name| is_translated(name))) && !has(&JAVA)
}

/// Whether `name` is a translated option whose value is not confidential.
pub(super) fn is_public(name: &str) -> bool {
    is_translated(name) && name != PASSWORD && !name.ends_with(".pem")
}

/// Replaces librdkafka's options with Java's, and returns the user and the password. Where a file sets both, Java's option
/// counts and the other is added to `ignored`.
pub(super) fn translate(
    texts: &mut Texts,
    ignored: &mut Vec<String>,
) -> Result<Option<(String, Secret)>, String> {
    if texts.remove(VERIFY).is_some_and(|verify| !verify.trim().eq_ignore_ascii_case("true")) {
        return Err(format!(
            "{VERIFY} cannot be disabled; remove it and set {CA_FILE} to the broker's CA certificate"
        ));
    }
    if let Some(algorithm) =
        texts.get_mut("ssl.endpoint.identification.algorithm").filter(|name| *name == "none")
    {
        algorithm.clear();
    }
    // This value selects the CAs of the operating system, which are the default.
    texts.retain(|name, value| name != CA_FILE || value != "probe");
    for (own, java) in RENAMED.into_iter().chain(FILES) {
        let Some(value) = texts.remove(own) else { continue };
        let store = java.split_inclusive('.').take(2).collect::<String>() + "location";
        if texts.contains_key(java) || texts.contains_key(&store) {
            ignored.push(own.to_owned());
            continue;
        }
        let value = match own.ends_with(".location") {
            true => fs::read_to_string(value.trim())
                .map_err(|error| format!("{own}: cannot read the PEM file {value}: {error}"))?,
            false => value,
        };
        texts.insert(java.to_owned(), value);
    }
    if texts.contains_key("ssl.keystore.key") != texts.contains_key("ssl.keystore.certificate.chain") {
        return Err(
            "a client certificate needs both ssl.keystore.certificate.chain and ssl.keystore.key, or both \
                    ssl.certificate.location and ssl.key.location"
                .to_owned(),
        );
    }
    match (texts.remove(USER), texts.remove(PASSWORD)) {
        (None, None) => Ok(None),
        _ if texts.contains_key("sasl.jaas.config") => {
            ignored.extend([USER, PASSWORD].map(str::to_owned));
            Ok(None)
        }
        (Some(user), Some(password)) => Ok(Some((user, Secret::new(password)))),
        _ => Err(format!("{USER} and {PASSWORD} must be set together")),
    }
}
