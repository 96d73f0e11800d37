//! The format of `java.util.Properties`. A broker and a Java client agree on a password only if both read the same
//! bytes as the same characters, so this module follows Java in every corner.

use std::fmt::{self, Write as _};

/// The white space of the format.
const BLANKS: [char; 3] = [' ', '\t', '\u{c}'];

/// One entry of a properties file.
#[derive(Clone, PartialEq, Eq)]
pub struct Property {
    /// Its name.
    pub name: String,
    /// Its value, which may be a secret.
    pub value: String,
    /// The entry was saved as UTF-8 and has non-ASCII characters, each of which was read as several ISO 8859-1 characters.
    pub is_misread_utf8: bool,
}

impl fmt::Debug for Property {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Property").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A file that Java would not load either. The message never quotes the file, which may hold secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct SyntaxError {
    /// The line on which the entry begins, from 1.
    pub line: usize,
    /// What is wrong.
    pub reason: &'static str,
}

/// Reads the entries of a file in their order. The file is ISO 8859-1, as in Kafka, unless it begins with a byte order mark.
///
/// # Errors
/// A `\u` escape is malformed, or the text is not in the encoding that its byte order mark announces.
pub fn read(bytes: &[u8]) -> Result<Vec<Property>, SyntaxError> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => return parse(&bytes.iter().copied().map(char::from).collect::<String>()),
    };
    let reason = "the file's encoding does not match its byte order mark";
    parse(&text.ok_or(SyntaxError { line: 1, reason })?)
}

/// Reads the entries of a text that is already decoded.
pub(crate) fn parse(text: &str) -> Result<Vec<Property>, SyntaxError> {
    let text = text.replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(|line| line.trim_start_matches(BLANKS)));
    let mut properties = Vec::new();
    while let Some((number, first)) = lines.next() {
        // A comment is never continued, and a lone backslash continues nothing.
        if first.is_empty() || first == "\\" || first.starts_with(['#', '!']) {
            continue;
        }
        let mut entry = first.to_owned();
        while entry.chars().rev().take_while(|&letter| letter == '\\').count() % 2 == 1 {
            entry.pop();
            entry.push_str(lines.next().map_or("", |(_, line)| line));
        }
        let (name, value) = split(&entry);
        let unescaped = |text| unescape(text).map_err(|reason| SyntaxError { line: number, reason });
        let is_misread_utf8 = is_misread_utf8(&entry);
        properties.push(Property { name: unescaped(name)?, value: unescaped(value)?, is_misread_utf8 });
    }
    Ok(properties)
}

/// Splits an entry at the first `=`, `:` or blank that is not escaped.
fn split(entry: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = entry.find(|letter: char| {
        let separates = !is_escaped && (matches!(letter, '=' | ':') || BLANKS.contains(&letter));
        is_escaped = letter == '\\' && !is_escaped;
        separates
    });
    let (name, rest) = entry.split_at(end.unwrap_or(entry.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescape(text: &str) -> Result<String, &'static str> {
    // Escapes are UTF-16 code units: a character outside the basic plane takes two.
    let mut units = Vec::with_capacity(text.len());
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        let letter = match (letter == '\\').then(|| letters.next()).flatten() {
            None => letter,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\u{c}',
            Some('u') => {
                let unit =
                    (0..4).try_fold(0, |unit, _| Some(unit << 4 | letters.next()?.to_digit(16)? as u16));
                units.push(
                    unit.ok_or("\\u must be followed by four hexadecimal digits; write a backslash as \\\\")?,
                );
                continue;
            }
            Some(other) => other,
        };
        units.extend_from_slice(letter.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).map_err(|_| "a \\u escape is an unpaired UTF-16 surrogate")
}

fn is_misread_utf8(entry: &str) -> bool {
    let bytes: Option<Vec<u8>> = entry.chars().map(|letter| u8::try_from(letter).ok()).collect();
    !entry.is_ascii() && bytes.is_some_and(|bytes| str::from_utf8(&bytes).is_ok())
}

/// Writes a value in ASCII, so that [`read`] and Java read it back unchanged.
pub fn escape(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    for (index, letter) in value.char_indices() {
        match letter {
            '\\' => text.push_str("\\\\"),
            '\n' => text.push_str("\\n"),
            ' ' if index == 0 => text.push_str("\\ "),
            ' '..='~' => text.push(letter),
            _ => {
                for unit in letter.encode_utf16(&mut [0; 2]) {
                    write!(text, "\\u{unit:04x}").expect("writing to a string does not fail");
                }
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(bytes: impl AsRef<[u8]>) -> Vec<String> {
        let properties = read(bytes.as_ref()).expect("well formed");
        properties.iter().map(|property| format!("{}|{}", property.name, property.value)).collect()
    }

    #[test]
    fn separators_comments_and_continuations_follow_java() {
        for (text, expected) in [
            ("a=1\nb : 2\r\nc 3\rd\n\te\u{c}= =5 ", &["a|1", "b|2", "c|3", "d|", "e|=5 "][..]),
            ("a\\=b\\ c=\\t\\q\\\\", &["a=b c|\tq\\"]),
            ("a=1,\\\n   2,\\\r\n#3", &["a|1,2,#3"]),
            ("a=x\\", &["a|x"]),
            ("a=x\\\n", &["a|x"]),
            ("a=x\\\n\nb=y", &["a|x", "b|y"]),
            ("a=x\\\\\nb=y", &["a|x\\", "b|y"]),
            ("# note \\\na=x", &["a|x"]),
            ("! runs as CORP\\user\n\\\n# comment", &[]),
            ("a=Stra\\u00DFe \\ud83d\\ude00", &["a|Straße 😀"]),
        ] {
            assert_eq!(entries(text), expected, "{text:?}");
        }
    }

    #[test]
    fn every_byte_is_its_iso_8859_1_character() {
        let high: Vec<u8> = (0x80..=0xff).collect();
        let expected: String = ('\u{80}'..='\u{ff}').collect();
        assert_eq!(entries([b"a=", &high[..]].concat()), [format!("a|{expected}")]);
    }

    #[test]
    fn utf8_is_flagged_unless_a_byte_order_mark_announces_it() {
        let is_flagged = |bytes: &[u8]| read(bytes).expect("well formed")[0].is_misread_utf8;
        assert!(is_flagged("a=5€".as_bytes()));
        assert!(!is_flagged(b"a=gr\xfcn") && !is_flagged(b"a=\\u00c3\\u00bc"));
        assert!(!is_flagged("\u{feff}a=grün".as_bytes()));
        assert_eq!(entries("\u{feff}a=5€"), ["a|5€"]);
        assert_eq!(entries(b"\xff\xfea\0=\0\xac\x20"), ["a|€"]);
        assert!(read(b"\xef\xbb\xbfa=\xfc").is_err());
    }

    #[test]
    fn a_malformed_escape_names_its_line() {
        for value in ["C:\\users", "\\u12", "\\u+123", "\\ud83d"] {
            assert_eq!(read(format!("a=1\\\n 2\nb={value}").as_bytes()).expect_err(value).line, 3);
        }
    }

    #[test]
    fn an_escaped_value_is_read_back_unchanged() {
        for value in ["", " a ", "=b:c#", "/home/jörg/€😀", "end\\", "one\r\n\ttwo\u{85}"] {
            let line = format!("a={}\nb=1", escape(value));
            assert!(line.is_ascii());
            assert_eq!(entries(line), [format!("a|{value}"), "b|1".to_owned()]);
        }
    }
}
