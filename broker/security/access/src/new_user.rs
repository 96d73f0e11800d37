//! Parses SCRAM users and passwords in the syntax of `kafka-storage.sh format --add-scram`.

use std::fmt;
use std::num::NonZeroU32;

use aquifer_image::{MAX_CONFIG_NAME_BYTES, ScramChange, ScramKeys};
use aquifer_sasl::{ScramCredential, ScramMechanism};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Bytes of the salt of a new password.
pub const SALT_BYTES: usize = 32;

/// A SCRAM user to create.
#[derive(Clone, PartialEq, Eq)]
pub struct NewUser {
    /// The name to log in with.
    pub name: String,
    /// The mechanism to log in by.
    pub mechanism: ScramMechanism,
    iterations: NonZeroU32,
    salt: Option<Vec<u8>>,
    password: Password,
}

#[derive(Clone, PartialEq, Eq)]
enum Password {
    Text(String),
    /// The salted password, derived from the password, the salt and the iteration count.
    Salted(Vec<u8>),
}

impl fmt::Debug for NewUser {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "NewUser({}, {})", self.name, self.mechanism.name())
    }
}

/// A syntax error in a list of users. It quotes no input, because any part may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("user {user}: {wrong}")]
pub struct NewUserError {
    /// The position of the user in the list, starting at 1.
    user: usize,
    wrong: &'static str,
}

impl NewUser {
    /// A user with a plaintext password.
    pub fn new(mechanism: ScramMechanism, name: impl Into<String>, password: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            mechanism,
            iterations: NonZeroU32::new(ScramMechanism::MIN_ITERATIONS).expect("it is not zero"),
            salt: None,
            password: Password::Text(password.into()),
        }
    }

    /// Parses a comma-separated list of entries such as `SCRAM-SHA-256=[name=alice,password="…"]`. Quoted values may contain
    /// commas and brackets.
    ///
    /// # Errors
    /// The error of the first invalid entry.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, NewUserError> {
        let mut users = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let wrong = |wrong| NewUserError { user: users.len() + 1, wrong };
            let (user, behind) = parse(rest).map_err(wrong)?;
            users.push(user);
            rest = behind.trim_start_matches(|letter: char| letter.is_whitespace() || ",;".contains(letter));
        }
        Ok(users)
    }

    /// Derives the credential to store, which takes milliseconds. `salt` is used only if the entry has none.
    pub fn credential(&self, salt: [u8; SALT_BYTES]) -> ScramCredential {
        self.salted(self.salt.clone().unwrap_or_else(|| salt.to_vec()), self.iterations)
    }

    /// The metadata change that stores the user's credential.
    pub fn change(&self, salt: [u8; SALT_BYTES]) -> ScramChange {
        let keys = Some(scram_keys(self.credential(salt)));
        ScramChange { user: self.name.clone(), mechanism: self.mechanism as i8, keys }
    }

    /// Whether the stored `keys` already match this password.
    pub fn is_kept(&self, keys: &ScramKeys) -> bool {
        NonZeroU32::new(keys.iterations)
            .is_some_and(|iterations| scram_keys(self.salted(keys.salt.clone(), iterations)) == *keys)
    }

    fn salted(&self, salt: Vec<u8>, iterations: NonZeroU32) -> ScramCredential {
        match &self.password {
            Password::Text(text) => ScramCredential::from_password(self.mechanism, salt, iterations, text),
            Password::Salted(salted) => {
                ScramCredential::from_salted_password(self.mechanism, salt, iterations.get(), salted)
            }
        }
    }
}

/// Converts a credential to the form that the metadata stores.
pub fn scram_keys(credential: ScramCredential) -> ScramKeys {
    let ScramCredential { salt, stored_key, server_key, iterations } = credential;
    ScramKeys { salt, stored_key, server_key, iterations }
}

/// Parses the first user, and returns it with the remaining text.
fn parse(text: &str) -> Result<(NewUser, &str), &'static str> {
    const FORM: &str = "expected SCRAM-SHA-256=[name=NAME,password=PASSWORD] or SCRAM-SHA-512=[…]";
    let (mechanism, mut rest) = text.split_once("=[").ok_or(FORM)?;
    let mechanism = ScramMechanism::named(mechanism.trim()).ok_or(FORM)?;
    let (mut name, mut password, mut salt, mut salted) = (None, None, None, None);
    let mut iterations = ScramMechanism::MIN_ITERATIONS;
    let decode = |value: &str, wrong| STANDARD.decode(value).map_err(|_| wrong);
    loop {
        let (key, behind) = rest.split_once('=').ok_or(FORM)?;
        let (value, behind) = value(behind).ok_or("a closing quote or bracket is missing")?;
        match key.trim() {
            "name" => name = Some(value.to_owned()),
            "password" => password = Some(value.to_owned()),
            "iterations" => iterations = value.parse().map_err(|_| "iterations must be a number")?,
            "salt" => salt = Some(decode(value, "salt must be base64-encoded")?),
            "saltedpassword" => salted = Some(decode(value, "saltedpassword must be base64-encoded")?),
            _ => {
                return Err(
                    "unknown key; valid keys are name, password, iterations, salt and saltedpassword",
                );
            }
        }
        match behind.strip_prefix(',') {
            Some(more) => rest = more,
            None => {
                rest = behind.strip_prefix(']').ok_or(FORM)?;
                break;
            }
        }
    }
    let name = name.filter(|name| !name.is_empty()).ok_or("the name is missing")?;
    if name.len() > MAX_CONFIG_NAME_BYTES {
        return Err("the name is too long");
    }
    let allowed = ScramMechanism::MIN_ITERATIONS..=ScramMechanism::MAX_ITERATIONS;
    let iterations = NonZeroU32::new(iterations).filter(|number| allowed.contains(&number.get()));
    let iterations = iterations.ok_or("iterations must be from 4096 to 16384")?;
    let password = match (password, salted) {
        (Some(text), None) if !text.is_empty() => Password::Text(text),
        (None, Some(salted)) if salt.is_some() => Password::Salted(salted),
        (None, Some(_)) => return Err("saltedpassword requires salt"),
        _ => return Err("specify either password, or saltedpassword and salt"),
    };
    Ok((NewUser { name, mechanism, iterations, salt, password }, rest))
}

/// Parses a value, and returns it with the remaining text, which starts with a comma or a bracket.
fn value(text: &str) -> Option<(&str, &str)> {
    if let Some(quoted) = text.strip_prefix('"') {
        let end = quoted.match_indices('"').map(|(at, _)| at);
        let mut end = end.filter(|at| quoted[at + 1..].starts_with([',', ']']));
        return end.next().map(|at| (&quoted[..at], &quoted[at + 1..]));
    }
    // A password may have a bracket: only the last one before the next user ends the list.
    let ends = |at: &usize| {
        let behind = &text[*at..];
        behind.starts_with(',') || {
            let after = behind[1..].trim_start();
            after.is_empty() || after.starts_with([',', ';']) || after.starts_with("SCRAM-")
        }
    };
    let end = text.match_indices([',', ']']).map(|(at, _)| at).find(ends)?;
    Some(text.split_at(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SALT: [u8; SALT_BYTES] = [7; SALT_BYTES];

    fn wrong(text: &str) -> String {
        NewUser::parse_all(text).expect_err("it is wrong").to_string()
    }

    #[test]
    fn users_are_written_as_for_kafkas_format() {
        let text = r#"SCRAM-SHA-256=[name=admin,password=a]b"c=d],
                      SCRAM-SHA-512=[name="al,ice",password="x,y]",iterations=8192]"#;
        let users = NewUser::parse_all(text).expect("well formed");
        assert_eq!(users[0], NewUser::new(ScramMechanism::Sha256, "admin", r#"a]b"c=d"#));
        assert_eq!((users[1].name.as_str(), users[1].mechanism), ("al,ice", ScramMechanism::Sha512));
        assert_eq!(users[1].credential(SALT).iterations, 8192);
        assert_eq!(NewUser::parse_all(" ").expect("nobody"), []);
    }

    #[test]
    fn a_salted_password_is_equivalent_to_its_plain_password() {
        let plain = NewUser::new(ScramMechanism::Sha256, "user", "pencil");
        // The example of RFC 7677: the PBKDF2 hash of "pencil".
        let text = "SCRAM-SHA-256=[name=user,salt=W22ZaJ0SNY7soEsUEjb6gQ==,\
                    saltedpassword=xKSVEDI6tPlSysH6mUQZOeeOp01r6B3fcJbodRPcYV0=]";
        let [salted] = &NewUser::parse_all(text).expect("well formed")[..] else { panic!("one") };
        assert!(plain.is_kept(&scram_keys(salted.credential(SALT))));
    }

    #[test]
    fn a_password_is_verified_against_its_stored_keys() {
        let user = |password| NewUser::new(ScramMechanism::Sha512, "ann", password);
        let kept = scram_keys(user("one").credential(SALT));
        assert!(user("one").is_kept(&kept) && !user("two").is_kept(&kept));
    }

    #[test]
    fn an_error_says_which_user_is_wrong_and_shows_no_secret() {
        let first = "SCRAM-SHA-256=[name=a,password=hush]";
        assert!(wrong("admin:hush").starts_with("user 1: expected SCRAM-SHA-256=[name="));
        assert!(wrong(&format!("{first},MD5=[name=b,password=hush]")).starts_with("user 2: expected"));
        for (text, reason) in [
            ("SCRAM-SHA-256=[password=hush]", "name is missing"),
            ("SCRAM-SHA-256=[name=a]", "specify either password"),
            ("SCRAM-SHA-256=[name=a,password=hush,iterations=1]", "from 4096 to 16384"),
            ("SCRAM-SHA-256=[name=a,password=\"hush]", "closing quote or bracket is missing"),
            ("SCRAM-SHA-256=[name=a,saltedpassword=aHVzaA==]", "requires salt"),
            ("SCRAM-SHA-256=[name=a,passwort=hush]", "valid keys are name, password"),
        ] {
            let error = wrong(text);
            assert!(error.contains(reason) && !error.contains("hush"), "{error}");
        }
    }
}
