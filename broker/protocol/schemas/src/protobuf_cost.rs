//! Rejects a Protobuf file whose compilation would take far more memory or time than its size suggests.
//!
//! The compiler stores the full name of every element, so a long name costs its length once for each element inside it. It also needs
//! quadratic time for the components of an option's path. A file with malformed comments or strings fails in the parser before that.

use crate::{Result, SchemaError};

/// The maximum total length of the full names of a schema's elements.
pub(crate) const MAX_NAME_BYTES: usize = 4 << 20;
/// The maximum number of dots in a name or option path.
const MAX_DOTS: usize = 32;

/// Estimates the total length of the full names that a file defines.
pub(crate) fn name_bytes(text: &str) -> Result<usize> {
    let (mut scopes, mut statement) = (Vec::<usize>::new(), String::new());
    let (mut package, mut elements, mut total, mut dots) = (0, 0, 0, 0);
    for character in code(text) {
        match character {
            '{' | ';' => {
                let length = scopes.last().unwrap_or(&0) + statement.len();
                (elements, total) = (elements + 1, total + length);
                if scopes.is_empty() && statement.starts_with("package") {
                    package = package.max(statement.len());
                }
                scopes.extend((character == '{').then_some(length));
            }
            '}' => scopes.truncate(scopes.len().saturating_sub(1)),
            '.' if dots == MAX_DOTS => {
                return Err(SchemaError::new(format!("a name has more than {MAX_DOTS} dots")));
            }
            '.' => dots += 1,
            '=' | ':' | ',' => dots = 0,
            _ => {}
        }
        match character {
            '{' | '}' | ';' => (statement, dots) = (String::new(), 0),
            _ if character.is_whitespace() => {}
            _ => statement.push(character),
        }
    }
    Ok(total + package * elements)
}

/// The characters outside comments and strings.
fn code(mut text: &str) -> impl Iterator<Item = char> {
    std::iter::from_fn(move || {
        let first = text.chars().next()?;
        let rest = &text[first.len_utf8()..];
        let skipped = match first {
            '/' if rest.starts_with('*') => Some(after(&rest[1..], "*/")),
            '/' if rest.starts_with('/') => Some(after(rest, "\n")),
            '#' => Some(after(rest, "\n")),
            '"' | '\'' => Some(after_string(rest, first)),
            _ => None,
        };
        text = skipped.unwrap_or(rest);
        Some(if skipped.is_some() { ' ' } else { first })
    })
}

fn after<'a>(text: &'a str, end: &str) -> &'a str {
    text.split_once(end).map_or("", |(_, after)| after)
}

fn after_string(text: &str, quote: char) -> &str {
    let mut characters = text.chars();
    while let Some(character) = characters.next().filter(|character| *character != quote) {
        if character == '\\' {
            characters.next();
        }
    }
    characters.as_str()
}
