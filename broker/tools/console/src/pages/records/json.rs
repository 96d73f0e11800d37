//! Reads and formats JSON token by token, so that key order, duplicate keys and the digits of numbers stay as they are.

use std::borrow::Cow;

use maud::{Markup, html};
use serde::de::IgnoredAny;

/// Deeper levels are not indented further.
const MAX_INDENT: usize = 20;

pub(super) fn is_json(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// Indented and highlighted JSON of about `limit` bytes at most, and whether it is complete.
pub(super) fn formatted(json: &str, limit: usize) -> (Markup, bool) {
    let (mut rest, mut depth, mut size) = (json.trim(), 0_usize, 0);
    let mut parts = Vec::new();
    let line = |depth: usize| format!("\n{}", "  ".repeat(depth.min(MAX_INDENT)));
    while let Some(first) = rest.chars().next().filter(|_| size < limit) {
        let (token, after) = rest.split_at(token_length(rest));
        if token.len() > limit {
            parts.push((None, token[..token.floor_char_boundary(limit)].to_owned()));
            break;
        }
        rest = after.trim_start();
        let (class, text) = match first {
            '{' | '[' if rest.starts_with(['}', ']']) => {
                let empty = format!("{first}{}", &rest[..1]);
                rest = rest[1..].trim_start();
                (None, empty)
            }
            '{' | '[' => {
                depth += 1;
                (None, format!("{first}{}", line(depth)))
            }
            '}' | ']' => {
                depth = depth.saturating_sub(1);
                (None, format!("{}{first}", line(depth)))
            }
            ',' => (None, format!(",{}", line(depth))),
            ':' => (None, ": ".to_owned()),
            '"' if rest.starts_with(':') => (Some("json-key"), token.to_owned()),
            '"' => (Some("json-string"), token.to_owned()),
            _ => (Some("json-literal"), token.to_owned()),
        };
        size += text.len();
        parts.push((class, text));
    }
    let markup = html! {
        @for (class, text) in &parts { @if let Some(class) = class { span class=(class) { (text) } } @else { (text) } }
    };
    (markup, rest.is_empty())
}

/// The tokens of JSON or of a fragment of it, without white space. Strings keep their quotes and escapes.
pub(super) fn tokens(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let rest = Some(text.trim_start()).filter(|rest| !rest.is_empty())?;
        let token;
        (token, text) = rest.split_at(token_length(rest));
        Some(token)
    })
}

/// Equivalent JSON that escapes only quotes, backslashes and invisible characters. Other text is returned unchanged.
pub(super) fn readable(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') || serde_json::from_str::<IgnoredAny>(text).is_err() {
        return Cow::Borrowed(text);
    }
    replace_escapes(text, |output, character, escape| match character {
        '"' | '\\' => output.extend(['\\', character]),
        '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}' => {
            output.push_str(escape);
        }
        _ if character.is_control() => output.push_str(escape),
        _ => output.push(character),
    })
}

/// Replaces each valid escape sequence with its character.
pub(super) fn unescaped(text: &str) -> Cow<'_, str> {
    replace_escapes(text, |output, character, _| output.push(character))
}

fn replace_escapes(mut text: &str, write: fn(&mut String, char, &str)) -> Cow<'_, str> {
    let mut output = String::new();
    while let Some(at) = text.find('\\') {
        output.push_str(&text[..at]);
        let length = match escape(&text[at..]) {
            Some((character, length)) => {
                write(&mut output, character, &text[at..at + length]);
                length
            }
            None => {
                output.push('\\');
                1
            }
        };
        text = &text[at + length..];
    }
    if output.is_empty() { Cow::Borrowed(text) } else { Cow::Owned(output + text) }
}

/// The character and the length of the escape sequence with which `text` starts.
fn escape(text: &str) -> Option<(char, usize)> {
    let letter = text.as_bytes().get(1)?;
    if let Some(index) = br#""\/bfnrt"#.iter().position(|known| known == letter) {
        return Some((char::from(b"\"\\/\x08\x0c\n\r\t"[index]), 2));
    }
    let unit = |at: usize| u16::from_str_radix(text.get(at..at + 6)?.strip_prefix("\\u")?, 16).ok();
    let character = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
    Some((character, 6 * character.len_utf16()))
}

fn token_length(text: &str) -> usize {
    let is_punctuation = |byte: u8| b"{}[],: \t\r\n".contains(&byte);
    let mut escaped = false;
    let ends_string = |byte: u8| {
        let ends = byte == b'"' && !escaped;
        escaped = byte == b'\\' && !escaped;
        ends
    };
    match text.as_bytes()[0] {
        b'"' => text.bytes().skip(1).position(ends_string).map_or(text.len(), |at| at + 2),
        first if is_punctuation(first) => 1,
        _ => text.bytes().position(is_punctuation).unwrap_or(text.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_order_and_numbers_are_kept_and_markup_is_escaped() {
        let json = r#" {"z":123456789012345678901234567890.10,"a":[ ],"s":["<b>\\\",é",1e999]} "#;
        assert!(is_json(json) && !is_json("{\"a\":") && !is_json("7"));
        let (markup, complete) = formatted(json, 1000);
        let markup = markup.into_string();
        let text: String =
            markup.split('<').map(|part| part.split_once('>').map_or(part, |it| it.1)).collect();
        let expected = "{\n  \"z\": 123456789012345678901234567890.10,\n  \"a\": [],\n  \"s\": [\n    \"&lt;b&gt;\\\\\\\",é\",\n    1e999\n  ]\n}";
        assert_eq!((text.replace("&quot;", "\"").as_str(), complete), (expected, true));
    }

    #[test]
    fn deep_nesting_and_long_strings_stay_within_the_limit() {
        for json in ["[".repeat(500_000) + &"]".repeat(500_000), format!("[\"{}\"]", "é".repeat(9000))] {
            assert!(is_json(&json));
            let (markup, complete) = formatted(&json, 1000);
            assert!(!complete && markup.into_string().len() < 2100);
        }
    }

    #[test]
    fn only_unnecessary_escapes_are_replaced_for_display() {
        assert_eq!(readable(r#"["\u00fc\/\ud83d\ude00\u0022"]"#), r#"["ü/😀\""]"#);
        for unchanged in [r#"["\\u00fc\n\u202e\ud83d!"]"#, r"C:\u00fc"] {
            assert_eq!(readable(unchanged), unchanged);
        }
        assert_eq!(unescaped(r"\t\é\u00é\"), "\t\\é\\u00é\\");
    }
}
