//! Formats JSON token by token, so that key order, duplicate keys and the digits of numbers stay as they are.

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
}
