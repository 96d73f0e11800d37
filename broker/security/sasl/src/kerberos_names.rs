//! Maps Kerberos principals to user names (`sasl.kerberos.principal.to.local.rules`).

use fancy_regex::{Captures, Regex};

use crate::java_regex::{anywhere, whole};
use crate::tls_names::{Case, RuleError, fill};

/// Mapping rules. The first matching rule applies.
#[derive(Clone, Debug)]
pub struct KerberosNames {
    realm: String,
    rules: Vec<Rule>,
}

#[derive(Clone, Debug)]
enum Rule {
    /// Maps a principal of the default realm to its first component.
    Default,
    Build {
        components: usize,
        /// With `$0` for the realm, `$1` and so on for the components.
        format: String,
        fits: Option<Regex>,
        substitution: Option<Box<Substitution>>,
        case: Case,
    },
}

#[derive(Clone, Debug)]
struct Substitution {
    pattern: Regex,
    replacement: String,
    everywhere: bool,
}

const FORM: &str = "DEFAULT or RULE:[components:format](pattern)s/from/to/g with an optional /L or /U suffix";

impl KerberosNames {
    /// Reads the rules. `realm` is the one whose principals `DEFAULT` accepts.
    ///
    /// # Errors
    /// The first rule that is wrong.
    pub fn parse<'a>(realm: &str, rules: impl IntoIterator<Item = &'a str>) -> Result<Self, RuleError> {
        let rules = rules.into_iter().map(|rule| parse_rule(rule.trim())).collect::<Result<_, _>>()?;
        Ok(Self { realm: realm.to_owned(), rules })
    }

    /// The short name of `service/host@REALM` or `user@REALM`; `None` if no rule matches, or if the result is not a valid short name.
    pub fn short_name(&self, principal: &str) -> Option<String> {
        let Some((name, realm)) = principal.rsplit_once('@') else { return Some(principal.to_owned()) };
        let parts: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
        // An abandoned match gives no name: a later rule might give a name that this rule would have prevented.
        let name = self.rules.iter().find_map(|rule| rule.apply(&self.realm, &parts).transpose())?.ok()?;
        (!name.is_empty() && !name.contains(['/', '@'])).then_some(name)
    }
}

impl Rule {
    fn apply(&self, default_realm: &str, parts: &[&str]) -> Result<Option<String>, Abandoned> {
        let Self::Build { components, format, fits, substitution, case } = self else {
            return Ok((parts[0] == default_realm).then(|| parts[1].to_owned()));
        };
        if parts.len() - 1 != *components {
            return Ok(None);
        }
        let Some(base) = build(format, parts) else { return Ok(None) };
        if let Some(fits) = fits
            && !fits.is_match(&base).map_err(|_| Abandoned)?
        {
            return Ok(None);
        }
        let name = match substitution.as_deref() {
            None => base,
            Some(Substitution { pattern, replacement, everywhere }) => {
                let fill = |found: &Captures<'_, str>| fill(replacement, found);
                let replaced = pattern.try_replacen(&base, usize::from(!everywhere), fill);
                replaced.map_err(|_| Abandoned)?.into_owned()
            }
        };
        Ok(Some(case.apply(name)))
    }
}

/// A match reached the backtracking limit.
struct Abandoned;

/// Substitutes the realm and the components for `$0`, `$1` and so on; `None` if a part does not exist.
fn build(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let mut text = pieces.next()?.to_owned();
    for piece in pieces {
        let digits = piece.bytes().take_while(u8::is_ascii_digit).count();
        text.push_str(parts.get(piece[..digits].parse::<usize>().ok()?)?);
        text.push_str(&piece[digits..]);
    }
    Some(text)
}

fn parse_rule(rule: &str) -> Result<Rule, RuleError> {
    if rule == "DEFAULT" {
        return Ok(Rule::Default);
    }
    let malformed = || RuleError::Malformed { rule: rule.to_owned(), form: FORM };
    let (components, rest) =
        rule.strip_prefix("RULE:[").and_then(|rest| rest.split_once(':')).ok_or_else(malformed)?;
    let (format, mut rest) = rest.split_once(']').ok_or_else(malformed)?;
    let mut fits = None;
    if let Some(behind) = rest.strip_prefix('(') {
        let (pattern, behind) = behind.split_once(')').ok_or_else(malformed)?;
        fits = Some(whole(pattern)?);
        rest = behind;
    }
    let mut substitution = None;
    if let Some(behind) = rest.strip_prefix("s/") {
        let (from, behind) = behind.split_once('/').ok_or_else(malformed)?;
        let (to, behind) = behind.split_once('/').ok_or_else(malformed)?;
        let pattern = anywhere(from)?;
        let everywhere = behind.starts_with('g');
        substitution = Some(Box::new(Substitution { pattern, replacement: to.to_owned(), everywhere }));
        rest = behind.strip_prefix('g').unwrap_or(behind);
    }
    let case = match rest.strip_prefix('/').unwrap_or(rest) {
        "" => Case::Kept,
        "L" => Case::Lower,
        "U" => Case::Upper,
        _ => return Err(malformed()),
    };
    let components = components.parse().map_err(|_| malformed())?;
    Ok(Rule::Build { components, format: format.to_owned(), fits, substitution, case })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn short(rules: &[&str], principal: &str) -> Option<String> {
        let names = KerberosNames::parse("REALM.COM", rules.iter().copied()).expect("the rules are right");
        names.short_name(principal)
    }

    #[test]
    fn default_takes_the_own_realm_alone() {
        assert_eq!(short(&["DEFAULT"], "kafka/broker-1@REALM.COM").as_deref(), Some("kafka"));
        assert_eq!(short(&["DEFAULT"], "alice@OTHER.COM"), None);
        assert_eq!(short(&["DEFAULT"], "alice").as_deref(), Some("alice"));
    }

    #[test]
    fn rules_build_and_change_names() {
        let rules =
            ["RULE:[1:$1](App\\..*)s/App\\.(.*)/$1/g", "RULE:[2:$1@$0](.*@OTHER.COM)s/@.*///L", "DEFAULT"];
        assert_eq!(short(&rules, "App.service-name@REALM.COM").as_deref(), Some("service-name"));
        assert_eq!(short(&rules, "HTTP/host@OTHER.COM").as_deref(), Some("http"));
        assert_eq!(short(&rules, "alice@REALM.COM").as_deref(), Some("alice"));
    }

    #[test]
    fn a_rule_that_yields_no_valid_short_name_is_refused() {
        assert_eq!(short(&["RULE:[1:$1@$0]"], "alice@REALM.COM"), None);
        assert_eq!(short(&["RULE:[1:$7]"], "alice@REALM.COM"), None);
    }

    #[test]
    fn wrong_rules_are_named() {
        for wrong in
            ["default", "RULE:[x:$1]", "RULE:[1:$1", "RULE:[1:$1](a", "RULE:[1:$1]s/a/b", "RULE:[1:$1]/X"]
        {
            let rules = KerberosNames::parse("R", [wrong]);
            assert!(matches!(rules, Err(RuleError::Malformed { .. })), "{wrong}: {rules:?}");
        }
    }

    #[test]
    fn rules_use_java_syntax() {
        let rules = [r"RULE:[1:$1@$0](.*@\QAD.EXAMPLE\E$)s/@\QAD.EXAMPLE\E$//", "DEFAULT"];
        assert_eq!(short(&rules, "ann@AD.EXAMPLE").as_deref(), Some("ann"));
        assert_eq!(short(&rules, "ann@AD-EXAMPLE"), None);
    }
}
