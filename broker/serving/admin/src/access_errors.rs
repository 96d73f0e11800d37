//! Explains why the file of `aquifer access apply` cannot be parsed. The parser's own text may quote a password, and its position is
//! of no use if a playbook has generated the file.

use serde::de::DeserializeOwned;
use serde_json::error::Category;
use serde_json::{Error, Value, json};

/// Describes the first entry of a list that is not a valid `T`. The field `label` identifies an entry.
pub(super) fn wrong_entry<T: DeserializeOwned>(file: &Value, list: &str, label: &str) -> Option<String> {
    let mut entries = (1..).zip(file.get(list)?.as_array()?);
    let (number, entry, error) =
        entries.find_map(|(number, entry)| Some((number, entry, T::deserialize(entry).err()?)))?;
    let name = entry.get(label).and_then(Value::as_str).map(|name| format!(" ('{name}')"));
    let place = format!("entry {number} of \"{list}\"{}", name.unwrap_or_default());
    if is_about_field_name(&error) {
        return Some(format!("{place}: {error}"));
    }
    // The parser checks the type of a field before it misses the other fields.
    let wrong_field = entry.as_object().into_iter().flatten().find_map(|(field, value)| {
        let error = T::deserialize(&json!({ field: value })).err()?;
        (!is_about_field_name(&error)).then_some((field, error))
    });
    Some(match wrong_field {
        Some((field, error)) => {
            format!("{place}: the field \"{field}\" has the wrong type{}", expected_type(&error))
        }
        None => format!("{place} has the wrong type{}", expected_type(&error)),
    })
}

/// Describes an error that is not within an entry.
pub(super) fn wrong_file(error: &Error) -> String {
    let what = match error.classify() {
        Category::Data if is_about_field_name(error) => return error.to_string(),
        Category::Data => format!("a value has the wrong type{}", expected_type(error)),
        Category::Syntax | Category::Eof | Category::Io => "invalid JSON".to_owned(),
    };
    format!("{what} at line {} column {}", error.line(), error.column())
}

/// Such an error quotes no value.
fn is_about_field_name(error: &Error) -> bool {
    let text = error.to_string();
    text.starts_with("unknown field") || text.starts_with("missing field")
}

/// The type that a parser's error asks for. The rest of its text may quote a password.
fn expected_type(error: &Error) -> &'static str {
    let text = error.to_string();
    let expected = text.rsplit_once(", expected ").map_or("", |(_, expected)| expected);
    let types = [
        ("a sequence", ": expected a list in [brackets]"),
        ("a string", ": expected a string, so put the value in quotes"),
        ("a boolean", ": expected true or false"),
        ("struct", ": expected an object in {braces}"),
    ];
    types.into_iter().find(|(name, _)| expected.starts_with(name)).map_or("", |(_, text)| text)
}
