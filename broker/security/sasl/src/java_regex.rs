//! Regular expressions in the syntax of `java.util.regex`, which Kafka's name rules are written in.
//!
//! An expression is rewritten for `fancy-regex`. The two agree on groups, repetition and look-around. They differ in escapes, in
//! character classes, and in that Java's `\w`, `\d`, `\s` and POSIX classes cover ASCII only.

use fancy_regex::{Regex, RegexBuilder};

use crate::tls_names::RuleError;

/// Backtracking steps after which a match is abandoned. Names come from clients.
const MAX_BACKTRACKS: usize = 100_000;
/// Deepest nesting of character classes.
const MAX_CLASS_DEPTH: usize = 32;

const SPACE: &str = r"\x09-\x0D\x20";
const HORIZONTAL_SPACE: &str = r"\x09\x20\xA0\x{1680}\x{180E}\x{2000}-\x{200A}\x{202F}\x{205F}\x{3000}";
const VERTICAL_SPACE: &str = r"\x0A-\x0D\x85\x{2028}\x{2029}";

/// Compiles an expression that may match anywhere in a text.
pub(crate) fn anywhere(pattern: &str) -> Result<Regex, RuleError> {
    compile(pattern, |translated| translated)
}

/// Compiles an expression that must match the whole text.
pub(crate) fn whole(pattern: &str) -> Result<Regex, RuleError> {
    // Alone first: `a)|(b` is well formed only between the added parentheses.
    anywhere(pattern)?;
    compile(pattern, |translated| format!(r"\A(?:{translated})\z"))
}

fn compile(pattern: &str, frame: impl FnOnce(String) -> String) -> Result<Regex, RuleError> {
    let invalid = |reason: String| RuleError::Pattern { pattern: pattern.to_owned(), reason };
    let unquoted = expand_quotes(pattern);
    let translated = Translator { rest: &unquoted, unicode_classes: false }.expression().map_err(invalid)?;
    let regex = RegexBuilder::new(&frame(translated)).backtrack_limit(MAX_BACKTRACKS).build();
    regex.map_err(|error| invalid(error.to_string()))
}

/// Replaces the text between `\Q` and `\E` with escapes for its characters.
fn expand_quotes(pattern: &str) -> String {
    let mut expanded = String::new();
    let mut rest = pattern;
    while let Some((before, escaped)) = rest.split_once('\\') {
        expanded.push_str(before);
        if let Some(quoted) = escaped.strip_prefix('Q') {
            let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            expanded.extend(quoted.chars().map(literal));
            rest = after;
        } else {
            let (letter, after) = escaped.split_at(escaped.chars().next().map_or(0, char::len_utf8));
            expanded.extend(["\\", letter]);
            rest = after;
        }
    }
    expanded + rest
}

/// A character in a form that is literal in both syntaxes, inside and outside a class.
fn literal(letter: char) -> String {
    format!(r"\x{{{:X}}}", u32::from(letter))
}

/// A translated escape or class member.
enum Atom {
    /// One character, which may begin or end a range.
    Char(char),
    /// A set of characters.
    Set(String),
}

impl Atom {
    fn set(members: &str, negated: bool) -> Self {
        Self::Set(format!("[{}{members}]", if negated { "^" } else { "" }))
    }

    fn into_text(self) -> String {
        match self {
            Self::Char(letter) => literal(letter),
            Self::Set(set) => set,
        }
    }
}

struct Translator<'a> {
    rest: &'a str,
    /// Set by `(?U)`: `\w`, `\d` and `\s` cover all of Unicode.
    unicode_classes: bool,
}

impl<'a> Translator<'a> {
    fn expression(mut self) -> Result<String, String> {
        let mut text = String::new();
        while let Some(letter) = self.take() {
            match letter {
                '\\' => text += &self.escape_outside_class()?,
                '[' => text += &self.class(1)?,
                '(' => text += &self.group_start(),
                other => text.push(other),
            }
        }
        Ok(text)
    }

    fn take(&mut self) -> Option<char> {
        let mut letters = self.rest.chars();
        let first = letters.next();
        self.rest = letters.as_str();
        first
    }

    fn skip(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    fn take_until(&mut self, end: char) -> Result<&'a str, String> {
        let (taken, rest) = self.rest.split_once(end).ok_or_else(|| format!("'{end}' is missing"))?;
        self.rest = rest;
        Ok(taken)
    }

    /// Translates inline flags. `d`, `u` and `U` mean something else, or nothing, in the target syntax.
    fn group_start(&mut self) -> String {
        let flags = self.rest.strip_prefix('?').and_then(|rest| {
            let (flags, rest) = rest.split_at(rest.find([')', ':'])?);
            flags.chars().all(|flag| "idmsuxU-".contains(flag)).then_some((flags, rest))
        });
        let Some((flags, rest)) = flags else { return "(".to_owned() };
        self.rest = rest;
        if let Some(at) = flags.find('U') {
            self.unicode_classes = !flags[..at].contains('-');
        }
        match flags.replace(['d', 'u', 'U'], "").trim_end_matches('-') {
            "" if self.skip(")") => String::new(),
            kept => format!("(?{kept}"),
        }
    }

    fn escape_outside_class(&mut self) -> Result<String, String> {
        let text = match self.rest.chars().next() {
            Some(same @ ('1'..='9' | 'k' | 'b' | 'B' | 'A' | 'G' | 'z')) => format!(r"\{same}"),
            Some('Z') => r"(?=\n?\z)".to_owned(),
            Some('R') => format!(r"(?:\r\n|[{VERTICAL_SPACE}])"),
            _ => return self.escape().map(Atom::into_text),
        };
        self.take();
        Ok(text)
    }

    fn escape(&mut self) -> Result<Atom, String> {
        let letter = self.take().ok_or("the expression ends with a backslash")?;
        let negated = letter.is_ascii_uppercase();
        Ok(match letter {
            'd' | 'D' | 'w' | 'W' | 's' | 'S' if self.unicode_classes => Atom::Set(format!(r"\{letter}")),
            'd' | 'D' => Atom::set("0-9", negated),
            'w' | 'W' => Atom::set("0-9A-Za-z_", negated),
            's' | 'S' => Atom::set(SPACE, negated),
            'h' | 'H' => Atom::set(HORIZONTAL_SPACE, negated),
            'v' | 'V' => Atom::set(VERTICAL_SPACE, negated),
            'p' | 'P' => Atom::set(&self.property()?, negated),
            't' => Atom::Char('\t'),
            'n' => Atom::Char('\n'),
            'r' => Atom::Char('\r'),
            'f' => Atom::Char('\x0C'),
            'a' => Atom::Char('\x07'),
            'e' => Atom::Char('\x1B'),
            'c' => {
                let control = self.take().and_then(|letter| char::from_u32(u32::from(letter) ^ 0x40));
                Atom::Char(control.ok_or(r"\c must be followed by a letter")?)
            }
            'x' if self.skip("{") => code_point(self.take_until('}')?, 16)?,
            'x' => code_point(self.digits(2, 16), 16)?,
            'u' => code_point(self.digits(4, 16), 16)?,
            '0' => {
                let most = if self.rest.starts_with(['0', '1', '2', '3']) { 3 } else { 2 };
                code_point(self.digits(most, 8), 8)?
            }
            other if other.is_ascii_alphanumeric() => return Err(format!(r"\{other} is not supported here")),
            other => Atom::Char(other),
        })
    }

    fn digits(&mut self, most: usize, radix: u32) -> &'a str {
        let count = self.rest.chars().take(most).take_while(|digit| digit.is_digit(radix)).count();
        let (digits, rest) = self.rest.split_at(count);
        self.rest = rest;
        digits
    }

    /// The members of `\p{…}`.
    fn property(&mut self) -> Result<String, String> {
        let name = if self.skip("{") {
            self.take_until('}')?.to_owned()
        } else {
            self.take().ok_or(r"\p must be followed by a property name")?.to_string()
        };
        let unicode = match name.as_str() {
            "javaLowerCase" => "Lowercase",
            "javaUpperCase" => "Uppercase",
            "javaLetter" => "L",
            "javaDigit" => "Nd",
            "javaLetterOrDigit" => return Ok(r"\p{L}\p{Nd}".to_owned()),
            name => name.strip_prefix("Is").unwrap_or(name),
        };
        Ok(posix_class(&name).map_or_else(|| format!(r"\p{{{unicode}}}"), str::to_owned))
    }

    /// Translates a class whose `[` was taken.
    fn class(&mut self, depth: usize) -> Result<String, String> {
        if depth > MAX_CLASS_DEPTH {
            return Err("character classes are nested too deeply".to_owned());
        }
        let negated = self.skip("^");
        let mut members = String::new();
        // A leading `]` is a member.
        while members.is_empty() || !self.skip("]") {
            if self.skip("&&") {
                members += "&&";
            } else if let Some(posix) = self.bracketed_posix_class() {
                members += posix;
            } else if self.skip("[") {
                members += &self.class(depth + 1)?;
            } else {
                members += &self.member_or_range()?;
            }
        }
        Ok(Atom::set(&members, negated).into_text())
    }

    /// `[:alpha:]`. Java would read a set of its letters, which no author of a rule intends.
    fn bracketed_posix_class(&mut self) -> Option<&'static str> {
        let (name, rest) = self.rest.strip_prefix("[:")?.split_once(":]")?;
        let members = posix_class(name)?;
        self.rest = rest;
        Some(members)
    }

    fn member_or_range(&mut self) -> Result<String, String> {
        let first = self.member()?;
        let is_range = self.rest.strip_prefix('-').is_some_and(|rest| !rest.starts_with([']', '[']));
        // After a set such as `\w`, a hyphen is an ordinary member.
        if !is_range || matches!(first, Atom::Set(_)) {
            return Ok(first.into_text());
        }
        self.take();
        match self.member()? {
            Atom::Char(last) => Ok(format!("{}-{}", first.into_text(), literal(last))),
            Atom::Set(_) => Err("a range must end with a single character".to_owned()),
        }
    }

    fn member(&mut self) -> Result<Atom, String> {
        match self.take().ok_or("']' is missing")? {
            '\\' => self.escape(),
            other => Ok(Atom::Char(other)),
        }
    }
}

fn code_point(digits: &str, radix: u32) -> Result<Atom, String> {
    let letter = u32::from_str_radix(digits, radix).ok().and_then(char::from_u32);
    letter.map(Atom::Char).ok_or_else(|| format!("'{digits}' is not a character code"))
}

fn posix_class(name: &str) -> Option<&'static str> {
    Some(match name.to_ascii_lowercase().as_str() {
        "lower" => "a-z",
        "upper" => "A-Z",
        "alpha" => "A-Za-z",
        "digit" => "0-9",
        "alnum" => "0-9A-Za-z",
        "word" => "0-9A-Za-z_",
        "xdigit" => "0-9A-Fa-f",
        "ascii" => r"\x00-\x7F",
        "punct" => r"\x21-\x2F\x3A-\x40\x5B-\x60\x7B-\x7E",
        "graph" => r"\x21-\x7E",
        "print" => r"\x20-\x7E",
        "blank" => r"\x09\x20",
        "cntrl" => r"\x00-\x1F\x7F",
        "space" => SPACE,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_as_in_java() {
        for (pattern, matching, other) in [
            (r".*@\QAD.EXAMPLE\E$", "ann@AD.EXAMPLE", "ann@ADxEXAMPLE"),
            (r"\Qa(b", "a(b", "ab"),
            (r"\\Q.", r"\Qx", "."),
            (r"[\Q^]-\E]+", "^]-", "a"),
            (r"[\w-.]+", "app-1.eu", "app,1"),
            (r"[.-]+[a-c-e]", ".--", ".d"),
            (r"[]a]+", "]a", "b"),
            (r"[a~~b]+", "a~b", "c"),
            (r"[a-z&&[^aeiou]]+", "xyz", "xa"),
            (r"[^\d\s]+", "ab", "a b"),
            (r"[[:alpha:]]+", "xyz", "x1"),
            (r"\w+", "koeln", "köln"),
            (r"(?U)\w+", "köln", "k ln"),
            (r"\p{Alnum}+\P{Alpha}", "app2-", "äpp2-"),
            (r"\p{IsLatin}\p{L}\pL", "öäü", "1äü"),
            (r"(?!admin)[^,]+", "ann", "admin2"),
            (r".*(?<!-test)", "orders", "orders-test"),
            (r"(?iu)cn=a", "CN=A", "CN=B"),
            (r"(?<first>a|b)\k<first>", "aa", "ab"),
            (r"(a|b)\1", "bb", "ab"),
            (r"a*+b|a*+a", "aab", "aaa"),
            (r"\<a\>\=\/\h", "<a>=/ ", "a"),
            (r"\x41\u0042\0103\x{44}\Z", "ABCD", "ABC"),
        ] {
            let regex = whole(pattern).expect(pattern);
            assert!(regex.is_match(matching).expect(pattern), "{pattern} on {matching}");
            assert!(!regex.is_match(other).expect(pattern), "{pattern} on {other}");
        }
    }

    #[test]
    fn invalid_expressions_are_reported_as_written() {
        for pattern in
            ["(a", "a)|(b", "[a", r"a\", r"\y", r"[a-\w]", r"\p{Nothing}", r"\xZZ", &"[".repeat(99)]
        {
            let error = whole(pattern).expect_err(pattern).to_string();
            assert!(error.contains(&format!("'{pattern}'")), "{error}");
        }
    }
}
