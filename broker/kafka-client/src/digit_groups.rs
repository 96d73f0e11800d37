//! Numbers with spaces between their groups of digits, as the console shows them.

/// Trims input and removes its thousands separators, so that a number from the console can be pasted.
pub fn ungrouped(text: &str) -> String {
    let text = text.trim();
    let is_separator = |at: usize, character: char| {
        let digits = text[at + character.len_utf8()..].bytes().take_while(u8::is_ascii_digit);
        character.is_whitespace()
            && text[..at].ends_with(|it: char| it.is_ascii_digit())
            && digits.count() == 3
    };
    text.char_indices().filter(|(at, it)| !is_separator(*at, *it)).map(|(_, it)| it).collect()
}
