//! Phrases that the findings and the tables share.

use super::evidence::Row;
use crate::format::count;

/// A sentence names at most this many partitions or clients.
const MAX_NAMED: usize = 3;

/// A number with its noun, such as `2 partitions`.
pub(super) fn counted(number: usize, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

/// The first names, and the number of the others.
pub(super) fn listed(names: impl ExactSizeIterator<Item = String>) -> String {
    let others = names.len().saturating_sub(MAX_NAMED);
    let named = names.take(MAX_NAMED).collect::<Vec<_>>().join(", ");
    if others == 0 { named } else { format!("{named} and {} more", count(others)) }
}

/// For example `2 partitions (orders-0, orders-1)`.
pub(super) fn partitions(rows: &[&Row<'_>]) -> String {
    let names = listed(rows.iter().map(|row| row.state.partition.to_string()));
    if rows.len() == 1 {
        format!("partition {names}")
    } else {
        format!("{} partitions ({names})", count(rows.len()))
    }
}

/// Records per second, without the unit.
pub(super) fn rate(value: f64) -> String {
    if value >= 9.95 || value == 0.0 { count(value.round() as i64) } else { format!("{:.1}", value.max(0.1)) }
}

pub(super) fn percent(share: f64) -> String {
    format!("{:.0}\u{a0}%", share * 100.0)
}
