//! Finds a search text in a key, value or header, however the producer has spelled it.

use std::borrow::Cow;

use bytes::Bytes;

use super::content::{Content, from_hex};
use super::json;
use crate::format::ungrouped;

const PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];
/// Shorter runs of digits would occur in most large binary values if they were taken as hexadecimal.
const MIN_UNMARKED_HEX_BYTES: usize = 4;

/// Whether upper and lower case differ.
#[derive(Clone, Copy)]
pub(super) enum Case {
    Sensitive,
    Ignored,
}

impl Case {
    /// Converts to upper case, which does not depend on a letter's position in its word.
    pub(super) fn fold(self, text: &str) -> Cow<'_, str> {
        match self {
            Self::Sensitive => Cow::Borrowed(text),
            Self::Ignored => Cow::Owned(text.to_uppercase()),
        }
    }
}

pub(super) struct Needle {
    case: Case,
    exact: bool,
    /// The text as it was typed, and without a space after names, for JSON that is embedded in other data.
    literal: Vec<String>,
    /// The forms that the text can have in [`flattened`] JSON.
    flat: Vec<String>,
    /// The number as Kafka's `LongSerializer` and `IntegerSerializer` write it. These bytes can happen to be text.
    integers: Vec<Bytes>,
    /// Other encodings, which are compared only with content that is not text.
    binary: Vec<Bytes>,
    /// Hexadecimal input that may occur anywhere in binary content, in [`latin1`].
    binary_part: Option<String>,
}

impl Needle {
    pub(super) fn new(text: &str, case: Case, exact: bool) -> Self {
        // The text can start between two tokens, or inside a string.
        let inside = fragment(&format!("\"{text}")).map(|flat| flat[1..].to_owned());
        let folded = |forms: &[Option<String>]| {
            let mut forms: Vec<_> = forms.iter().flatten().map(|form| case.fold(form).into_owned()).collect();
            forms.dedup();
            forms
        };
        let number = ungrouped(text);
        let hex = from_hex(text.trim_end_matches('…')).filter(|bytes| !bytes.is_empty());
        let is_part =
            |bytes: &&Bytes| !exact && (bytes.len() >= MIN_UNMARKED_HEX_BYTES || text.contains([' ', 'x']));
        let binary_part = hex.as_ref().filter(is_part).map(|bytes| latin1(bytes));
        let integers = [encoded(&number, i64::to_be_bytes), encoded(&number, i32::to_be_bytes)];
        let binary = [
            encoded(&number, i16::to_be_bytes),
            encoded(&number, f64::to_be_bytes),
            encoded(&number, f32::to_be_bytes),
            hex,
        ];
        Self {
            case,
            exact,
            literal: folded(&[Some(text.to_owned()), Some(text.replace("\": ", "\":"))]),
            flat: folded(&[Some(text.to_owned()), inside, fragment(text)]),
            integers: integers.into_iter().flatten().collect(),
            binary: binary.into_iter().flatten().collect(),
            binary_part,
        }
    }

    /// Takes linear time.
    pub(super) fn is_in(&self, content: &Content<'_>) -> bool {
        let bytes = content.bytes;
        let equals = |encoded: &Bytes| encoded == bytes;
        let in_bytes = match str::from_utf8(bytes) {
            Ok(text) => self.matches(text, &self.literal),
            Err(_) => !self.exact && self.matches(&String::from_utf8_lossy(bytes), &self.literal),
        };
        if in_bytes || self.integers.iter().any(equals) {
            return true;
        }
        match content.text.as_deref() {
            Some(text) => {
                (content.schema.is_some() && self.matches(text, &self.literal)) || self.is_in_json(text)
            }
            None => {
                self.binary.iter().any(equals)
                    || self.binary_part.as_ref().is_some_and(|part| latin1(bytes).contains(part))
            }
        }
    }

    fn is_in_json(&self, text: &str) -> bool {
        // A plain word in JSON without escapes has no other spelling.
        let is_word = matches!(&self.flat[..], [only] if !only.contains(PUNCTUATION));
        if !text.trim_start().starts_with(['{', '[', '"']) || (is_word && !self.exact && !text.contains('\\'))
        {
            return false;
        }
        let flat = flattened(text);
        let unquoted = flat.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        self.matches(&flat, &self.flat) || unquoted.is_some_and(|string| self.matches(string, &self.flat))
    }

    fn matches(&self, text: &str, forms: &[String]) -> bool {
        let text = self.case.fold(text);
        forms.iter().any(|form| if self.exact { text == *form } else { text.contains(form) })
    }
}

/// JSON without escapes, and without white space between its tokens.
fn flattened(text: &str) -> String {
    json::tokens(text).map(json::unescaped).collect()
}

/// Flattens text that can be a part of JSON. The spaces in any other text are significant.
fn fragment(text: &str) -> Option<String> {
    let tokens: Vec<_> = json::tokens(text).collect();
    let is_punctuation = |token: &&str| token.starts_with(PUNCTUATION);
    let is_value = |token: &&str| {
        token.starts_with('"')
            || token.parse::<f64>().is_ok()
            || ["true", "false", "null"].iter().any(|word| word.eq_ignore_ascii_case(token))
    };
    let is_json = tokens.iter().all(|token| is_punctuation(token) || is_value(token))
        && tokens.windows(2).all(|pair| pair.iter().any(is_punctuation));
    (is_json && !tokens.is_empty()).then(|| flattened(text))
}

fn encoded<T: std::str::FromStr, const N: usize>(number: &str, encode: fn(T) -> [u8; N]) -> Option<Bytes> {
    Some(Bytes::copy_from_slice(&encode(number.parse().ok()?)))
}

/// One character for each byte, because the standard library has a linear search only for strings.
fn latin1(bytes: &[u8]) -> String {
    bytes.iter().copied().map(char::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(text: &str, bytes: impl AsRef<[u8]>, exact: bool) -> bool {
        Needle::new(text, Case::Sensitive, exact).is_in(&Content::plain(bytes.as_ref()))
    }

    #[test]
    fn escapes_and_spacing_of_json_do_not_matter() {
        let spellings = [
            r#"{"name":"Müller & Co/😀","say":"\"a, b\"","n":[1,2]}"#,
            r#"{"name": "M\u00fcller \u0026 Co\/\ud83d\ude00", "say": "\u0022a, b\u0022", "n": [1, 2]}"#,
            "{\r\n\t\"name\" : \"M\\u00FCller & Co/😀\" ,\n \"say\" : \"\\\"a, b\\\"\",\n \"n\" : [ 1, 2 ]\n}",
        ];
        for json in spellings {
            for text in [
                "Müller & Co/😀",
                r"M\u00fcller",
                r#""name": "Mü"#,
                r#"name":"Mü"#,
                r#"n" : [1, 2"#,
                r#""a, b""#,
            ] {
                assert!(finds(text, json, false) && !finds(text, json, true), "{text} in {json}");
            }
            for text in ["müller", "Müller&Co", "a,b", "Mül ler", "1 2", "   "] {
                assert!(!finds(text, json, false), "{text} in {json}");
            }
            assert!(spellings.iter().all(|other| finds(other, json, true)), "{json}");
            assert!(Needle::new("mÜLLER", Case::Ignored, false).is_in(&Content::plain(json.as_bytes())));
        }
        assert!(finds("ü", r#""\u00fc""#, true) && !finds("a, b", r#"["a,b"]"#, false));
    }

    #[test]
    fn binary_content_is_found_by_its_number_or_its_displayed_bytes() {
        let long = 48_214_i64.to_be_bytes();
        for text in ["48214", "48\u{202f}214", "000000000000bc56", "hex 00 00 00 00 00 00 bc 56"] {
            assert!(finds(text, long, true) && finds(text, long, false), "{text}");
        }
        assert!(finds("bc 56", long, false) && !finds("bc 56", long, true) && !finds("56", long, false));
        assert!(finds("-7", (-7_i32).to_be_bytes(), true) && finds("1.5", 1.5_f64.to_be_bytes(), true));
        assert!(finds("1633837924", "abcd", true) && !finds("12594", "12", true) && !finds("31", "1", true));
    }
}
