//! A condition on a field of a JSON value, such as `items.price >= 10`. It reads tokens, so a large value needs no tree in memory.

use std::cmp::Ordering;

use super::filter::Verdict;
use super::json;
use super::needle::Case;
use crate::format::ungrouped;

/// The most levels that a path is followed through.
const MAX_DEPTH: usize = 100;

#[derive(Clone, Copy)]
enum Operator {
    Exists,
    Contains,
    Equals(bool),
    Order(fn(Ordering) -> bool),
}

/// A symbol precedes its prefixes.
const OPERATORS: [(&str, Operator); 8] = [
    ("==", Operator::Equals(true)),
    ("!=", Operator::Equals(false)),
    ("<=", Operator::Order(Ordering::is_le)),
    (">=", Operator::Order(Ordering::is_ge)),
    ("=", Operator::Equals(true)),
    ("<", Operator::Order(Ordering::is_lt)),
    (">", Operator::Order(Ordering::is_gt)),
    ("~", Operator::Contains),
];

pub(super) struct FieldCondition {
    /// Steps of the forms `.name` and `[index]`. It is not split, because a name can contain dots.
    path: String,
    operator: Operator,
    operand: String,
    /// A quoted operand is compared only with strings.
    is_quoted: bool,
    number: Option<Decimal>,
    case: Case,
}

impl FieldCondition {
    pub(super) fn parse(text: &str, case: Case) -> Result<Self, String> {
        let invalid = |advice: &str| format!("'{text}' is not a valid condition on a JSON field; {advice}");
        let example = || invalid("enter a path, an operator and a value, such as customer.city = Berlin");
        let (path, rest) = text.split_at(text.find(['=', '!', '<', '>', '~']).unwrap_or(text.len()));
        let found = OPERATORS.iter().find_map(|(symbol, it)| Some((*it, rest.strip_prefix(symbol)?.trim())));
        let (operator, operand) = match found {
            Some((operator, operand)) if !operand.is_empty() => (operator, operand),
            None if rest.is_empty() && !path.contains([' ', ':']) => (Operator::Exists, ""),
            _ => return Err(example()),
        };
        let path = path.trim().trim_start_matches("$.").trim_start_matches('.');
        let path = path.replace("[]", "").replace("[*]", "").replace('"', "");
        if path.is_empty() {
            return Err(example());
        }
        let quoted = serde_json::from_str::<String>(operand).ok();
        if quoted.is_none()
            && (operand.contains(['=', '<', '>', '~']) || operand.starts_with(['"', '\'', '{', '[']))
        {
            return Err(invalid(
                "enter one condition with one value, and put special characters in double quotes",
            ));
        }
        let dot = if path.starts_with(['[', '.']) { "" } else { "." };
        Ok(Self {
            path: format!("{dot}{}", case.fold(&path)),
            operator,
            operand: case.fold(quoted.as_deref().unwrap_or(operand)).into_owned(),
            is_quoted: quoted.is_some(),
            number: Decimal::parse(&ungrouped(operand)),
            case,
        })
    }

    /// The text is not validated, because some producers write `NaN`.
    pub(super) fn check(&self, text: &str) -> Verdict {
        let mut tokens = json::tokens(text);
        tokens.next().map_or(Verdict::No, |first| self.visit(first, &mut tokens, &self.path, 0))
    }

    /// Follows `path` in the value that starts with `first`. Consumes the whole value, unless it matches.
    fn visit(
        &self,
        first: &str,
        tokens: &mut dyn Iterator<Item = &str>,
        path: &str,
        depth: usize,
    ) -> Verdict {
        // A comparison with an array applies to its elements.
        if path.is_empty() && (first != "[" || matches!(self.operator, Operator::Exists)) && self.holds(first)
        {
            return Verdict::Yes;
        }
        if !matches!(first, "{" | "[") {
            return Verdict::No;
        }
        if depth == MAX_DEPTH {
            skip(first, tokens);
            return Verdict::Unknown;
        }
        let (mut verdict, mut index) = (Verdict::No, 0_usize);
        while verdict != Verdict::Yes {
            let (value, rest) = match tokens.next() {
                None | Some("}" | "]") => break,
                Some(",") => {
                    index += 1;
                    continue;
                }
                Some(name) if first == "{" => {
                    (tokens.nth(1).unwrap_or_default(), self.after_name(path, name))
                }
                Some(element) if path.starts_with('[') => (element, path.strip_prefix(&format!("[{index}]"))),
                Some(element) => (element, Some(path)),
            };
            match rest {
                Some(rest) => verdict = verdict.max(self.visit(value, tokens, rest, depth + 1)),
                None => skip(value, tokens),
            }
        }
        verdict
    }

    fn after_name<'a>(&self, path: &'a str, token: &str) -> Option<&'a str> {
        let rest =
            path.strip_prefix('.')?.strip_prefix(&*self.case.fold(&json::unescaped(string(token)?)))?;
        (rest.is_empty() || rest.starts_with(['.', '['])).then_some(rest)
    }

    fn holds(&self, token: &str) -> bool {
        let (is_string, text) = (string(token).is_some(), json::unescaped(string(token).unwrap_or(token)));
        let text = self.case.fold(&text);
        let numeric = || Some(Decimal::parse(&text)?.compare(self.number.as_ref()?));
        match self.operator {
            Operator::Exists => true,
            Operator::Equals(expected) if self.is_quoted && !is_string => !expected,
            _ if self.is_quoted && !is_string => false,
            Operator::Contains => text.contains(&self.operand),
            Operator::Equals(expected) => {
                expected == (text == self.operand || (!is_string && numeric().is_some_and(Ordering::is_eq)))
            }
            Operator::Order(accepts) if self.number.is_some() => numeric().is_some_and(accepts),
            Operator::Order(accepts) => is_string && accepts((*text).cmp(&self.operand)),
        }
    }
}

fn string(token: &str) -> Option<&str> {
    token.strip_prefix('"')?.strip_suffix('"')
}

/// Consumes the rest of the value that starts with `first`.
fn skip(first: &str, tokens: &mut dyn Iterator<Item = &str>) {
    let mut depth = usize::from(matches!(first, "{" | "["));
    while depth > 0 {
        match tokens.next() {
            Some("{" | "[") => depth += 1,
            Some("}" | "]") => depth -= 1,
            Some(_) => {}
            None => return,
        }
    }
}

/// An exact number. Floating point would confuse neighbouring 64-bit ids.
struct Decimal {
    sign: Ordering,
    /// The decimal position of the first significant digit, and the significant digits.
    magnitude: (i64, String),
}

impl Decimal {
    fn parse(text: &str) -> Option<Self> {
        let (sign, text) =
            text.strip_prefix('-').map_or((Ordering::Greater, text), |rest| (Ordering::Less, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = digits.trim_start_matches('0');
        let position = i64::from(exponent.parse::<i32>().ok()?) + digits.len() as i64 - fraction.len() as i64;
        let sign = if digits.is_empty() { Ordering::Equal } else { sign };
        Some(Self { sign, magnitude: (position, digits.trim_end_matches('0').to_owned()) })
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.sign.cmp(&other.sign).then_with(|| match self.sign {
            Ordering::Less => other.magnitude.cmp(&self.magnitude),
            Ordering::Equal => Ordering::Equal,
            Ordering::Greater => self.magnitude.cmp(&other.magnitude),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(condition: &str, json: &str) -> Verdict {
        FieldCondition::parse(condition, Case::Sensitive).unwrap().check(json)
    }

    #[test]
    fn a_condition_tests_only_its_field() {
        let json = r#"{"old": {"state": "NEW", "x": ["}"]}, "state" : "PAID", "id": 9007199254740993, "zip": "007", "nan": NaN,
            "gr\u00f6ße": "M\u00fcller", "items": [{"price": -2.50}, {"price": 1e2, "tags": ["a", "b"]}], "http.code": 0,
            "note": null, "day": "2026-03-01", "sum": "9.95", "none": []}"#;
        let matching = r#"state=PAID; $.old.state == "NEW"; "state" != NEW; id = 9007199254740993; id > 9007199254740992; zip = 007;
            größe ~ üll; items.price = -2.5; items[1].price = 100; items[*].price < -2; items.tags = b; http.code = -0.0;
            note = null; old != null; none; day >= 2026-02-28; sum < 10; sum > 0.0995e1"#;
        let others = r#"state = NEW; state = paid; state = PAI; id = 9007199254740992; zip = 7; items[0].price = 100; price; stat;
            states; items.price < -3; http.code = "0"; absent != 1; note > 0; state > 0; note > a; old = NEW"#;
        for (conditions, verdict) in [(matching, Verdict::Yes), (others, Verdict::No)] {
            for condition in conditions.split(';') {
                assert_eq!(check(condition.trim(), json), verdict, "{condition}");
            }
        }
        assert_eq!(FieldCondition::parse("State = paid", Case::Ignored).unwrap().check(json), Verdict::Yes);
        for (end, _) in json.char_indices() {
            assert_eq!(check("items.tags = c", &json[..end]), Verdict::No);
        }
        assert_eq!(check("a", &"[".repeat(100_000)), Verdict::Unknown);
    }

    #[test]
    fn other_syntax_is_rejected_instead_of_matching_nothing() {
        for text in [
            "= 1",
            "a =",
            "a ! 1",
            "a: 1",
            "a is 1",
            "a = 1 and b = 2",
            "a <> 1",
            "a = 'x'",
            "a = [1]",
            "a =~ x",
        ] {
            assert!(FieldCondition::parse(text, Case::Sensitive).is_err(), "{text}");
        }
    }
}
