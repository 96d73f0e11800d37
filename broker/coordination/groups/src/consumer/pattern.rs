//! Compiles the regular expression of a subscription. Clients write RE2's syntax, which differs from the `regex` crate's in details.

use regex::{Regex, RegexBuilder};

use crate::{DetailedError, GroupError};

/// The maximum size of a compiled expression, and of the cache that matching uses.
const MAX_COMPILED_BYTES: usize = 1 << 20;

/// Compiles an expression that must match a whole topic name.
pub(super) fn compile(expression: &str) -> Result<Regex, DetailedError> {
    let invalid = |reason: &str| {
        GroupError::InvalidRegularExpression
            .with(format!("The regular expression `{expression}` is invalid: {reason}."))
    };
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        builder.size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES).build().map_err(|error| {
            // The message of a syntax error quotes the translated pattern, and ends with the reason.
            let message = error.to_string();
            invalid(
                message
                    .lines()
                    .last()
                    .unwrap_or_default()
                    .trim_start_matches("error: ")
                    .trim_end_matches('.'),
            )
        })
    };
    let pattern = translate(expression);
    // The anchored form alone would accept `a)|(b`.
    build(&pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}

fn translate(expression: &str) -> String {
    let mut out = String::with_capacity(expression.len());
    let mut rest = expression;
    let mut in_class = false;
    while let Some(next) = take_char(&mut rest) {
        match next {
            '\\' => translate_escape(&mut rest, &mut out),
            '[' if !in_class => {
                in_class = true;
                out.push('[');
                if take_prefix(&mut rest, "^") {
                    out.push('^');
                }
                if take_prefix(&mut rest, "]") {
                    out.push_str(r"\]");
                }
            }
            '[' if rest.starts_with(':') && rest.contains(":]") => {
                let (name, after) = rest.split_once(":]").unwrap_or_default();
                out.extend(["[", name, ":]"]);
                rest = after;
            }
            ']' if in_class => {
                in_class = false;
                out.push(']');
            }
            // RE2 has no nested classes and no operators on classes.
            '[' | '&' | '~' if in_class => out.extend(['\\', next]),
            '-' if in_class && rest.starts_with('-') && !out.ends_with(['[', '^']) => {
                rest = &rest[1..];
                out.push_str(r"-\-");
            }
            '{' if !in_class && !is_repetition(rest) => out.push_str(r"\{"),
            other => out.push(other),
        }
    }
    out
}

/// Translates the escape sequence whose backslash precedes `rest`.
fn translate_escape(rest: &mut &str, out: &mut String) {
    match take_char(rest) {
        Some('Q') => {
            let (literal, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            out.push_str(&regex::escape(literal));
            *rest = after;
        }
        // These classes are ASCII in RE2. Their Unicode forms are also far larger.
        Some('d') => out.push_str("[0-9]"),
        Some('D') => out.push_str("[^0-9]"),
        Some('w') => out.push_str("[0-9A-Za-z_]"),
        Some('W') => out.push_str("[^0-9A-Za-z_]"),
        // The `regex` crate reads `\<` and `\>` as word boundaries.
        Some(literal @ ('<' | '>')) => out.push(literal),
        Some(letter @ ('p' | 'P' | 'x')) if rest.starts_with('{') => {
            *rest = &rest[1..];
            out.extend(['\\', letter, '{']);
        }
        other => out.extend(std::iter::once('\\').chain(other)),
    }
}

/// Whether the text after a brace is the rest of `{n}`, `{n,}` or `{n,m}`. Otherwise RE2 reads the brace as a literal.
fn is_repetition(rest: &str) -> bool {
    let digits = |text: &'_ str| text.bytes().take_while(u8::is_ascii_digit).count();
    let after_min = &rest[digits(rest)..];
    let after_max = after_min.strip_prefix(',').map_or(after_min, |max| &max[digits(max)..]);
    digits(rest) > 0 && after_max.starts_with('}')
}

fn take_char(rest: &mut &str) -> Option<char> {
    let next = rest.chars().next()?;
    *rest = &rest[next.len_utf8()..];
    Some(next)
}

fn take_prefix(rest: &mut &str, prefix: &str) -> bool {
    rest.strip_prefix(prefix).map(|after| *rest = after).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_match_whole_names_in_re2_syntax() {
        for (expression, matching, other) in [
            ("orders", "orders", "orders-eu"),
            ("a|b.*", "bc", "ac"),
            (r"\Qa.b\E-\d+", "a.b-12", "axb-12"),
            (r"\Qa.b", "a.b", "axb"),
            (r"(?i)[\w.]{1,249}", "A.b_1", "a-b"),
            (r"[^\d]\x{61}", "xa", "1a"),
            ("[[:alpha:]_]+", "a_b", "a1"),
            ("[a[]+", "a[", "b"),
            ("[]a&&b]", "a", "c"),
            ("[+--]", "-", "."),
            ("a{,2}", "a{,2}", "aa"),
            (r"\<a\>", "<a>", "a"),
        ] {
            let regex = compile(expression).unwrap_or_else(|error| panic!("{error}"));
            assert!(regex.is_match(matching) && !regex.is_match(other), "{expression}");
        }
    }

    #[test]
    fn invalid_and_oversized_expressions_are_rejected() {
        for expression in ["[", "a)|(b", "(?=a)", r"(a)\1", "a\\", "*", "((a{1000}){1000}){1000}"] {
            let failure = compile(expression).expect_err(expression);
            assert_eq!(failure.error, GroupError::InvalidRegularExpression);
            assert_eq!(failure.message.lines().count(), 1, "{failure}");
        }
    }
}
