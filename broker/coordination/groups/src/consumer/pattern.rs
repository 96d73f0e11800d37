//! Compiles the regular expression of a subscription. Clients write RE2's syntax, which differs from the `regex` crate's in details.
//!
//! Topic names are ASCII, so the expression is compiled without Unicode support. With it, each large class in a case-insensitive
//! expression would take milliseconds to compile.

use std::fmt::Write;

use regex::bytes::{Regex, RegexBuilder};

use crate::{DetailedError, GroupError};

/// The maximum size of a compiled expression, and of the cache that matching uses.
const MAX_COMPILED_BYTES: usize = 1 << 20;
/// The maximum number of Unicode classes, such as `\pL`, in an expression. Each one is compiled separately.
const MAX_UNICODE_CLASSES: usize = 16;
/// Replaces every character that is not ASCII. It matches nothing in a topic name, and keeps the ends of a range in order.
const NOT_ASCII: &str = r"\xFF";

/// Compiles an expression that must match a whole topic name.
pub(super) fn compile(expression: &str) -> Result<Regex, DetailedError> {
    let compiled = translate(expression).and_then(|pattern| {
        // The anchored form alone would accept `a)|(b`.
        build(&pattern)?;
        build(&format!(r"\A(?:{pattern})\z"))
    });
    compiled.map_err(|reason| {
        GroupError::InvalidRegularExpression
            .with(format!("The regular expression `{expression}` is invalid: {reason}."))
    })
}

/// Fails with the reason.
fn build(pattern: &str) -> Result<Regex, String> {
    let mut builder = RegexBuilder::new(pattern);
    builder.unicode(false).size_limit(MAX_COMPILED_BYTES).dfa_size_limit(MAX_COMPILED_BYTES);
    builder.build().map_err(|error| {
        // The message of a syntax error quotes the translated pattern, and ends with the reason.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default();
        reason.trim_start_matches("error: ").trim_end_matches('.').to_owned()
    })
}

fn translate(expression: &str) -> Result<String, String> {
    let mut out = String::with_capacity(expression.len());
    let mut rest = expression;
    let (mut in_class, mut unicode_classes) = (false, 0);
    while let Some(next) = take_char(&mut rest) {
        match next {
            '\\' if rest.starts_with(['p', 'P']) => {
                unicode_classes += 1;
                if unicode_classes > MAX_UNICODE_CLASSES {
                    return Err(format!("it has more than {MAX_UNICODE_CLASSES} Unicode classes"));
                }
                translate_unicode_class(&mut rest, &mut out)?;
            }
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
            '[' if starts_with_class_name(rest) => {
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
            other => push_char(other, &mut out),
        }
    }
    if out.split("(?").skip(1).any(has_foreign_flag) {
        return Err("only the flags i, m, s and U exist".to_owned());
    }
    Ok(out)
}

fn push_byte(byte: u8, out: &mut String) {
    write!(out, r"\x{byte:02X}").expect("writing to a string cannot fail");
}

fn push_char(next: char, out: &mut String) {
    if next.is_ascii() { out.push(next) } else { out.push_str(NOT_ASCII) }
}

/// Whether the text after `(?` has a flag that only the `regex` crate knows. One of these flags enables Unicode support.
fn has_foreign_flag(rest: &str) -> bool {
    let mut flags = rest.chars().take_while(|flag| flag.is_ascii_alphabetic() || *flag == '-');
    flags.any(|flag| matches!(flag, 'u' | 'x' | 'R'))
}

/// Replaces the class `\pL` or `\p{Name}`, whose backslash precedes `rest`, with its ASCII members.
fn translate_unicode_class(rest: &mut &str, out: &mut String) -> Result<(), String> {
    let end = if rest[1..].starts_with('{') { rest.find('}').map(|at| at + 1) } else { Some(2) };
    let (name, after) =
        end.and_then(|end| rest.split_at_checked(end)).ok_or("a Unicode class is incomplete")?;
    *rest = after;
    let class = build(&format!(r"(?u)[\{name}&&[:ascii:]]"))?;
    out.extend(["[", NOT_ASCII]);
    (0..0x80_u8).filter(|byte| class.is_match(&[*byte])).for_each(|byte| push_byte(byte, out));
    out.push(']');
    Ok(())
}

/// Translates the escape sequence whose backslash precedes `rest`.
fn translate_escape(rest: &mut &str, out: &mut String) {
    match take_char(rest) {
        Some('Q') => {
            let (literal, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            regex::escape(literal).chars().for_each(|next| push_char(next, out));
            *rest = after;
        }
        // The `regex` crate would read the hyphen in `[\w-.]` as a range.
        Some('d') => out.push_str("[0-9]"),
        Some('D') => out.push_str("[^0-9]"),
        Some('w') => out.push_str("[0-9A-Za-z_]"),
        Some('W') => out.push_str("[^0-9A-Za-z_]"),
        // The `regex` crate reads `\<` and `\>` as word boundaries.
        Some(literal @ ('<' | '>')) => out.push(literal),
        Some('x') if rest.starts_with('{') => {
            let (digits, after) = rest[1..].split_once('}').unwrap_or_default();
            *rest = after;
            match u32::from_str_radix(digits, 16) {
                Ok(code) => push_byte(u8::try_from(code).unwrap_or(u8::MAX), out),
                Err(_) => out.push_str(r"\x{}"),
            }
        }
        other => out.extend(std::iter::once('\\').chain(other)),
    }
}

/// Whether the text after a bracket is the rest of a class such as `[:alpha:]`.
fn starts_with_class_name(rest: &str) -> bool {
    let is_in_name = |letter: char| letter.is_ascii_lowercase() || letter == '^';
    rest.strip_prefix(':').is_some_and(|name| name.trim_start_matches(is_in_name).starts_with(":]"))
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
            (r"\p{Nd}[\P{Nd}0]", "10", "11"),
            (r"é?[b-é][^ü\x{100}]\Qß\E?", "za", "aa"),
            (r"(?P<user>[\w-.]+)", "a-b.c", "a b"),
        ] {
            let regex = compile(expression).unwrap_or_else(|error| panic!("{error}"));
            assert!(regex.is_match(matching.as_bytes()) && !regex.is_match(other.as_bytes()), "{expression}");
        }
    }

    #[test]
    fn large_classes_need_no_unicode_case_folding() {
        let regex = compile(&format!("(?i){}", r"[\S][ -\x{10FFFF}]".repeat(500))).expect("it is valid");
        assert!(regex.is_match(&[b'a'; 1_000]));
        for expression in
            ["(?iu)a", "(?x)( ?u)a", r"(?\Qu\E)a", r"\p{Nd}".repeat(17).as_str(), r"\p{", r"\p", r"\x{"]
        {
            assert!(compile(expression).is_err(), "{expression}");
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
