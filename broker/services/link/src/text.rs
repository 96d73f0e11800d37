//! Lists in messages. Pure.

use crate::{Result, other};

/// The names that one sentence lists.
const MAX_NAMES: usize = 5;
/// The reasons that one refusal lists.
const MAX_REASONS: usize = 20;

/// Joins the first few names.
pub(crate) fn listed<T: ToString>(names: impl IntoIterator<Item = T>) -> String {
    list_first(MAX_NAMES, names)
}

pub(crate) fn list_first<T: ToString>(count: usize, names: impl IntoIterator<Item = T>) -> String {
    let mut names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    let more = names.len().saturating_sub(count);
    names.truncate(count);
    if more == 0 { names.join(", ") } else { format!("{} and {more} more", names.join(", ")) }
}

pub(crate) fn shortened(mut reasons: Vec<String>) -> Vec<String> {
    if reasons.len() > MAX_REASONS {
        let more = reasons.split_off(MAX_REASONS).len();
        reasons.push(format!("and {more} more"));
    }
    reasons
}

pub(crate) fn refuse(action: &str, reasons: Vec<String>) -> Result<()> {
    match reasons.is_empty() {
        true => Ok(()),
        false => Err(other(format!("no topic was {action}:\n  {}", shortened(reasons).join("\n  ")))),
    }
}
