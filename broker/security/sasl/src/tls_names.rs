//! Maps the subject of a client certificate to a user name (`ssl.principal.mapping.rules`).

use fancy_regex::{Captures, Regex};

use crate::java_regex::whole;

/// Mapping rules. The first rule that matches the whole subject applies.
#[derive(Clone, Debug)]
pub struct TlsNames {
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Keeps the subject unchanged.
    Default,
    Replace {
        pattern: Regex,
        replacement: String,
        case: Case,
    },
}

/// The case conversion of a mapped name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    Kept,
    Lower,
    Upper,
}

impl Case {
    pub(crate) fn apply(self, name: String) -> String {
        match self {
            Self::Kept => name,
            Self::Lower => name.to_lowercase(),
            Self::Upper => name.to_uppercase(),
        }
    }
}

/// An invalid mapping rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleError {
    /// The rule has a syntax error.
    #[error("'{rule}' is not a valid rule: expected {form}")]
    Malformed {
        /// The text from the position of the error on.
        rule: String,
        /// The expected syntax.
        form: &'static str,
    },
    /// Its regular expression cannot be used.
    #[error("the regular expression '{pattern}' is invalid or unsupported: {reason}")]
    Pattern {
        /// The expression.
        pattern: String,
        /// The cause.
        reason: String,
    },
}

const FORM: &str =
    "comma-separated rules, each DEFAULT or RULE:pattern/replacement/ with an optional L or U suffix";

impl TlsNames {
    /// Reads the option's value.
    ///
    /// # Errors
    /// The first rule that is wrong.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let malformed = || RuleError::Malformed { rule: rest.to_owned(), form: FORM };
            let behind = if let Some(behind) = rest.strip_prefix("DEFAULT") {
                rules.push(Rule::Default);
                behind
            } else {
                let rule = rest.strip_prefix("RULE:").ok_or_else(malformed)?;
                let (pattern, rule) = until_slash(rule).ok_or_else(malformed)?;
                let (replacement, rule) = until_slash(rule).ok_or_else(malformed)?;
                let (case, behind) = match rule.chars().next() {
                    Some('L') => (Case::Lower, &rule[1..]),
                    Some('U') => (Case::Upper, &rule[1..]),
                    _ => (Case::Kept, rule),
                };
                let pattern = whole(pattern)?;
                rules.push(Rule::Replace { pattern, replacement: replacement.to_owned(), case });
                behind
            };
            rest = match behind.trim_start() {
                "" => "",
                more => more.strip_prefix(',').ok_or_else(malformed)?.trim_start(),
            };
        }
        Ok(Self { rules })
    }

    /// The short name of a certificate's subject; `None` if no rule fits.
    pub fn short_name(&self, subject: &str) -> Option<String> {
        for rule in &self.rules {
            let Rule::Replace { pattern, replacement, case } = rule else { return Some(subject.to_owned()) };
            // An abandoned match gives no name: a later rule might give a name that this rule would have prevented.
            if let Some(found) = pattern.captures(subject).ok()? {
                return Some(case.apply(fill(replacement, &found)));
            }
        }
        None
    }
}

/// Splits the text at the next unescaped slash.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut escaped = false;
    for (at, letter) in text.char_indices() {
        match letter {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            '/' => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
    None
}

/// Substitutes captured groups for `$1`, `${name}` and so on. As in Kafka, trailing digits are literal if the whole number names
/// no group, and a reference that matches no group is literal.
pub(crate) fn fill(replacement: &str, found: &Captures<'_, str>) -> String {
    let mut text = String::new();
    let mut rest = replacement;
    while let Some(at) = rest.find(['$', '\\']) {
        text.push_str(&rest[..at]);
        let behind = &rest[at + 1..];
        if rest.as_bytes()[at] == b'\\' {
            let escaped = behind.chars().next();
            text.extend(escaped);
            rest = &behind[escaped.map_or(0, char::len_utf8)..];
            continue;
        }
        let named = behind.strip_prefix('{').and_then(|behind| behind.split_once('}'));
        if let Some((group, after)) = named.and_then(|(name, after)| Some((found.name(name)?, after))) {
            text.push_str(group.as_str());
            rest = after;
            continue;
        }
        let most = behind.bytes().take_while(u8::is_ascii_digit).count();
        let group = (1..=most).rev().find_map(|digits| {
            let number: usize = behind[..digits].parse().ok()?;
            (number < found.len()).then_some((digits, number))
        });
        match group {
            Some((digits, number)) => {
                text.push_str(found.get(number).map_or("", |group| group.as_str()));
                rest = &behind[digits..];
            }
            None => {
                text.push('$');
                rest = behind;
            }
        }
    }
    text.push_str(rest);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short(rules: &str, subject: &str) -> Option<String> {
        TlsNames::parse(rules).expect("the rules are right").short_name(subject)
    }

    #[test]
    fn the_first_rule_that_fits_decides() {
        let rules = "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/, \
                     RULE:^CN=(.*?),OU=(.*?),O=(.*?),L=(.*?),ST=(.*?),C=(.*?)$/$1@$2/L, RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/U , DEFAULT";
        let name = |subject| short(rules, subject);
        assert_eq!(name("CN=duke,OU=ServiceUsers,O=Org,C=US").as_deref(), Some("duke"));
        assert_eq!(name("CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US").as_deref(), Some("duke@sme"));
        assert_eq!(name("cn=duke,ou=x").as_deref(), Some("DUKE"));
        assert_eq!(name("OU=JavaSoft,O=Sun").as_deref(), Some("OU=JavaSoft,O=Sun"));
        assert_eq!(short("RULE:^CN=(.*)$/$1/", "OU=x"), None);
    }

    #[test]
    fn references_to_missing_capture_groups_are_literal_text() {
        assert_eq!(short("RULE:^CN=(.*?),.*$/$1@$2/", "CN=a,b").as_deref(), Some("a@$2"));
        assert_eq!(short("RULE:^CN=(.*?),.*$/$12/", "CN=a,b").as_deref(), Some("a2"));
        assert_eq!(short(r"RULE:^CN=a\/b$/x\/y/", "CN=a/b").as_deref(), Some("x/y"));
    }

    #[test]
    fn wrong_rules_are_named() {
        for wrong in ["default", "RULE:", "RULE:a/b", "DEFAULT/L", "RULE:a/b/L/U", "RULE:a/b/X"] {
            let error = TlsNames::parse(wrong).expect_err(wrong).to_string();
            assert!(error.contains("is not a valid rule"), "{error}");
        }
        let error = TlsNames::parse("RULE:(?=x/b/").expect_err("unclosed group").to_string();
        assert!(error.contains("(?=x"), "{error}");
    }

    #[test]
    fn rules_use_java_syntax() {
        let rules = r"RULE:^CN=(?!admin)(?<user>[\w-.]+),.*$/${user}/,DEFAULT";
        assert_eq!(short(rules, "CN=app-1.eu,O=Shop").as_deref(), Some("app-1.eu"));
        assert_eq!(short(rules, "CN=admin,O=Shop").as_deref(), Some("CN=admin,O=Shop"));
    }

    #[test]
    fn an_abandoned_match_does_not_fall_through_to_later_rules() {
        let rules = r"RULE:(?:(a|aa)(?!x))+\1b/guest/,DEFAULT";
        assert_eq!(short(rules, "aac").as_deref(), Some("aac"));
        assert_eq!(short(rules, &"a".repeat(60)), None);
    }
}
