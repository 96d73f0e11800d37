//! Redacts secrets in the files of a support bundle.

/// The text that replaces a secret.
pub(super) const HIDDEN: &str = "(hidden)";
/// Shorter texts are not treated as secrets, because they would match everywhere.
const SHORTEST: usize = 4;
/// Slightly less than the 64 characters in a line of a PEM key.
const KEY_LINE: usize = 60;

/// The secrets that this node knows.
#[derive(Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    /// Collects secret values, their individual lines, and the passwords that they contain, such as those in a JAAS string.
    pub fn of<'a>(values: impl Iterator<Item = &'a str>) -> Self {
        let mut all = Vec::new();
        for value in values {
            all.push(value.trim().to_owned());
            // The lines of a JAAS string can be ordinary words such as `required`.
            if !value.contains("LoginModule") {
                all.extend(value.lines().map(|line| line.trim().to_owned()));
            }
            all.extend(passwords(value));
        }
        all.retain(|text| text.len() >= SHORTEST);
        // Longest first: redacting a secret that is part of a longer secret would leave the rest visible.
        all.sort_unstable_by(|a, b| b.len().cmp(&a.len()).then(a.cmp(b)));
        all.dedup();
        Self(all)
    }

    /// Redacts the known secrets, the credentials in URLs, and text that resembles a key.
    pub fn hide(&self, text: &str) -> String {
        let mut text = without_logins(text);
        for secret in &self.0 {
            if text.contains(secret) {
                text = text.replace(secret, HIDDEN);
            }
        }
        without_keys(&text)
    }
}

/// The values that are assigned to names such as `password`, `clientSecret` and `user_ann`.
fn passwords(mut text: &str) -> Vec<String> {
    let mut found = Vec::new();
    while let Some((before, value)) = text.split_once('=') {
        let is_of_name = |letter: char| letter.is_alphanumeric() || matches!(letter, '_' | '-' | '.');
        let name = before.trim_end().rsplit(|letter| !is_of_name(letter)).next().unwrap_or_default();
        let name = name.to_lowercase();
        let value = value.trim_start();
        let quote = value.chars().next().filter(|letter| matches!(letter, '"' | '\''));
        let (value, end) = match quote {
            Some(quote) => (&value[1..], quoted_length(&value[1..], quote)),
            None => (value, value.find([',', ' ', ';', ']', '[', '\t', '\n']).unwrap_or(value.len())),
        };
        if name.contains("password") || name.contains("secret") || name.starts_with("user_") {
            found.push(value[..end].to_owned());
            found.push(value[..end].replace('\\', ""));
            if quote.is_none() {
                // A password in `cluster.first.users` may contain spaces.
                found.push(value.split([',', ']']).next().unwrap_or_default().to_owned());
            }
        }
        text = &value[end..];
    }
    found
}

/// The length of the text before the closing quote.
fn quoted_length(text: &str, quote: char) -> usize {
    let mut escaped = false;
    let closes = |letter: char| {
        let closes = letter == quote && !escaped;
        escaped = letter == '\\' && !escaped;
        closes
    };
    text.find(closes).unwrap_or(text.len())
}

/// Redacts long base64 words, because logs may contain a key that was pasted into the wrong place.
fn without_keys(text: &str) -> String {
    let is_other = |letter: char| !(letter.is_ascii_alphanumeric() || matches!(letter, '+' | '/' | '='));
    let mut clean = String::with_capacity(text.len());
    for part in text.split_inclusive(is_other) {
        let word = part.trim_end_matches(is_other);
        clean.push_str(if word.len() < KEY_LINE { word } else { HIDDEN });
        clean.push_str(&part[word.len()..]);
    }
    clean
}

/// Takes `user:password@` out of URLs.
fn without_logins(text: &str) -> String {
    const BEGIN: &str = "://";
    let mut clean = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find(BEGIN) {
        let (before, address) = rest.split_at(at + BEGIN.len());
        clean.push_str(before);
        let host =
            address.find(|letter: char| letter == '/' || letter.is_whitespace()).unwrap_or(address.len());
        rest = match address[..host].rfind('@') {
            Some(end) => {
                clean.push_str(HIDDEN);
                &address[end..]
            }
            None => address,
        };
    }
    clean + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_hidden_anywhere_in_a_text() {
        let jaas = "a.B required username=\"ann\" password=\"pass-one\";";
        let users = "SCRAM-SHA-256=[name=admin,password=pass-two]";
        let pem = "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADAN\n-----END PRIVATE KEY-----";
        let secrets = Secrets::of([jaas, users, pem, "pass-one-longer", "abc"].into_iter());
        let text = "x pass-one y {\"key\":\"pass-two\"} pass-one-longer MIIEvQIBADAN abc";
        assert_eq!(secrets.hide(text), "x (hidden) y {\"key\":\"(hidden)\"} (hidden) (hidden) abc");
        assert_eq!(secrets.hide(jaas), HIDDEN);
    }

    #[test]
    fn only_the_passwords_of_a_login_configuration_are_hidden() {
        let kerberos = "com.sun.security.auth.module.Krb5LoginModule required\n useKeyTab=true keyTab=\"/etc/a.keytab\";";
        let plain = "a.PlainLoginModule required username=\"alice\" password = 'a \\'b=c' user_bob=\"hush\";";
        let users = "SCRAM-SHA-512=[name=admin,iterations=8192,password=two words]";
        let secrets = Secrets::of([kerberos, plain, users].into_iter());
        let shown = "required true /etc/a.keytab alice admin 8192";
        assert_eq!(secrets.hide(shown), shown);
        assert_eq!(secrets.hide("<a 'b=c> <hush> <two words>"), "<(hidden)> <(hidden)> <(hidden)>");
    }

    #[test]
    fn lines_of_an_undeclared_private_key_are_hidden() {
        let line = "MIIEvQIBADANBgkqhkiG9w0BAQEFAASCBKcwggSjAgEAAoIBAQC7/+VJTUt9Us8c";
        let text = format!("unknown option '{line}' (a)\n{line}");
        assert_eq!(Secrets::default().hide(&text), "unknown option '(hidden)' (a)\n(hidden)");
    }

    #[test]
    fn logins_in_addresses_are_hidden() {
        let text = "a http://u:p@host:1/x?a@b s3://bucket/p https://host and hdfs://me@nn";
        let expected = "a http://(hidden)@host:1/x?a@b s3://bucket/p https://host and hdfs://(hidden)@nn";
        assert_eq!(without_logins(text), expected);
    }
}
