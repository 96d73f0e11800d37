//! Text that clients choose, such as client ids and group ids, made safe for a log line or a terminal.

use std::fmt::{self, Display, Write as _};

/// Control characters, and the Unicode characters that end a line or reorder the text around them.
fn is_unsafe(letter: char) -> bool {
    letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// The escapes are those of JSON, so that escaped JSON keeps its meaning.
fn push_escaped(text: &mut String, letter: char) {
    match letter {
        '\n' => text.push_str("\\n"),
        '\r' => text.push_str("\\r"),
        '\t' => text.push_str("\\t"),
        _ if is_unsafe(letter) => text.push_str(&format!("\\u{:04x}", u32::from(letter))),
        _ => text.push(letter),
    }
}

/// One line without control characters, truncated after `limit` bytes. For a field of the log or a cell of a table.
pub fn single_line(value: impl Display, limit: usize) -> String {
    let mut line = Line { text: String::new(), limit, omitted: 0 };
    // A value that fails to format is shown as far as it got.
    let _ = write!(line, "{value}");
    match line.omitted {
        0 => line.text,
        omitted => format!("{}… ({omitted} more bytes)", line.text),
    }
}

/// Text for a terminal: of the control characters only newlines and tabs remain.
pub fn printable(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '\n' | '\t' => shown.push(letter),
            _ => push_escaped(&mut shown, letter),
        }
    }
    shown
}

struct Line {
    text: String,
    limit: usize,
    omitted: usize,
}

impl fmt::Write for Line {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        for (at, letter) in part.char_indices() {
            if self.text.len() >= self.limit {
                self.omitted += part.len() - at;
                break;
            }
            push_escaped(&mut self.text, letter);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "é\u{1b}[2J\u{9b}\u{202e}\r\n\tb";

    #[test]
    fn a_line_has_no_control_characters_and_a_limited_length() {
        assert_eq!(single_line(HOSTILE, 100), r"é\u001b[2J\u009b\u202e\r\n\tb");
        assert_eq!(single_line("é".repeat(10), 4), "éé… (16 more bytes)");
        assert_eq!(single_line("four", 4), "four");
    }

    #[test]
    fn terminal_text_keeps_its_layout_and_json_its_meaning() {
        assert_eq!(printable(HOSTILE), "é\\u001b[2J\\u009b\\u202e\\r\n\tb");
        let json = printable(&serde_json::to_string(HOSTILE).expect("it encodes"));
        assert!(!json.chars().any(is_unsafe), "{json}");
        assert_eq!(serde_json::from_str::<String>(&json).expect("still JSON"), HOSTILE);
    }
}
