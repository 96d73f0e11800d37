//! Parses the login modules in Kafka's JAAS options: `org.apache…ScramLoginModule required username="a" password="b";`

use std::collections::BTreeMap;
use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

/// One login module with its options, of a `sasl.jaas.config`.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// The Java class that it names.
    pub class: String,
    /// Its options; some are secrets.
    pub options: BTreeMap<String, String>,
}

impl fmt::Debug for LoginModule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} with {:?}", self.class, self.options.keys())
    }
}

/// A syntax error in a `sasl.jaas.config`. It has a position but quotes no input, because any part may be a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    /// There is no login module.
    #[error("no login module is specified")]
    Empty,
    /// The text is a section of a JAAS file.
    #[error(
        "the value is a whole section of a JAAS file; specify only the login module between the section's braces"
    )]
    Section,
    /// A closing quote is missing.
    #[error("a quoted value has no closing quote")]
    OpenQuote,
    /// A module lacks its control flag, or has an unknown one.
    #[error(
        "the class name of login module {module} must be followed by required, requisite, sufficient or optional"
    )]
    Flag {
        /// The position of the module, starting at 1.
        module: usize,
    },
    /// An option has no value.
    #[error("option {option} of login module {module} has no value: write name=\"value\"")]
    Value {
        /// The position of the module, starting at 1.
        module: usize,
        /// The position of the option, starting at 1.
        option: usize,
    },
    /// A module lacks its final semicolon.
    #[error("login module {module} does not end with a semicolon")]
    Open {
        /// The position of the module, starting at 1.
        module: usize,
    },
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Text(String),
    Equals,
    Semicolon,
}

/// Reads a `sasl.jaas.config`: one module or several, each with a semicolon at its end.
///
/// # Errors
/// The text has a syntax error.
pub fn parse_jaas(text: &str) -> Result<Vec<LoginModule>, JaasError> {
    let mut tokens = tokens(text)?.into_iter();
    let mut modules = Vec::new();
    while let Some(first) = tokens.next() {
        let module = modules.len() + 1;
        let Token::Text(class) = first else { return Err(JaasError::Empty) };
        let is_flag = |flag: &str| {
            ["required", "requisite", "sufficient", "optional"].contains(&flag.to_lowercase().as_str())
        };
        match tokens.next() {
            Some(Token::Text(flag)) if is_flag(&flag) => {}
            Some(Token::Text(word)) if word.starts_with('{') || class.contains('{') => {
                return Err(JaasError::Section);
            }
            _ => return Err(JaasError::Flag { module }),
        }
        let mut options = BTreeMap::new();
        loop {
            match tokens.next() {
                Some(Token::Semicolon) => break,
                Some(Token::Text(name)) => match (tokens.next(), tokens.next()) {
                    (Some(Token::Equals), Some(Token::Text(value))) => {
                        options.insert(name, value);
                    }
                    _ => return Err(JaasError::Value { module, option: options.len() + 1 }),
                },
                _ => return Err(JaasError::Open { module }),
            }
        }
        modules.push(LoginModule { class, options });
    }
    if modules.is_empty() { Err(JaasError::Empty) } else { Ok(modules) }
}

fn tokens(text: &str) -> Result<Vec<Token>, JaasError> {
    let mut letters = text.chars().peekable();
    let mut tokens = Vec::new();
    while let Some(letter) = letters.next() {
        match letter {
            '=' => tokens.push(Token::Equals),
            ';' => tokens.push(Token::Semicolon),
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut letters, letter)?)),
            '/' if letters.peek() == Some(&'/') => {
                letters.by_ref().find(|letter| *letter == '\n');
            }
            '/' if letters.peek() == Some(&'*') => {
                letters.next();
                while letters.next().is_some_and(|letter| letter != '*' || letters.peek() != Some(&'/')) {}
                letters.next();
            }
            letter if letter.is_whitespace() => {}
            letter => {
                let mut word = String::from(letter);
                while let Some(next) =
                    letters.next_if(|next| !next.is_whitespace() && !"=;\"'".contains(*next))
                {
                    word.push(next);
                }
                tokens.push(Token::Text(word));
            }
        }
    }
    Ok(tokens)
}

fn quoted(letters: &mut Peekable<Chars<'_>>, quote: char) -> Result<String, JaasError> {
    let mut text = String::new();
    while let Some(letter) = letters.next() {
        match letter {
            letter if letter == quote => return Ok(text),
            '\\' => text.push(match letters.next().ok_or(JaasError::OpenQuote)? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            }),
            letter => text.push(letter),
        }
    }
    Err(JaasError::OpenQuote)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_are_read_as_java_writes_them() {
        let text = r#"
            // the broker's own login
            org.apache.kafka.common.security.plain.PlainLoginModule required
              username="admin" password="a \"quoted\" = one; two" /* users */ user_admin='x'
              user_alice=secret;
            com.example.Other OPTIONAL;"#;
        let modules = parse_jaas(text).expect("it is well formed");
        assert_eq!(modules.len(), 2);
        assert!(modules[0].class.ends_with("PlainLoginModule"));
        assert_eq!(modules[0].options["password"], "a \"quoted\" = one; two");
        assert_eq!(modules[0].options["user_admin"], "x");
        assert_eq!(modules[0].options["user_alice"], "secret");
        assert!(modules[1].options.is_empty());
    }

    #[test]
    fn errors_name_the_problem_and_reveal_no_secret() {
        let wrong = |text: &str| parse_jaas(text).expect_err("it is wrong").to_string();
        assert_eq!(wrong(" "), "no login module is specified");
        assert!(wrong("A username=\"b\";").contains("login module 1"));
        assert!(wrong("A required password;").contains("option 1 of login module 1 has no value"));
        assert!(wrong("A required password=secret").contains("semicolon"));
        assert!(wrong("A required password=\"secret;").contains("no closing quote"));
        assert!(!wrong("A required password=secret").contains("secret"));
    }
}
