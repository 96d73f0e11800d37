//! The text of `aquifer table status`. Errors and the names of columns come from records, so they are made printable.

use aquifer_cli::{Table, cell};
use aquifer_types::tables::{TableContent, TableStatus};
use aquifer_types::{Counted, single_line};
use indicatif::BinaryBytes;

use crate::admin::timestamp;

/// The type of a nested column, or an error that quotes one, can be much longer.
const MAX_TEXT_BYTES: usize = 2_000;

pub(super) fn list(tables: &[TableStatus]) -> String {
    if tables.is_empty() {
        return "there is no table; create one with `aquifer config alter topic TOPIC --set table.enable=true`".to_owned();
    }
    let mut table =
        Table::new(["TABLE", "STATE", "LAG", "ROWS", "UNDECODABLE", "SIZE", "OWNER"]).with_units();
    for status in tables {
        let content = status.content.as_ref();
        table.row([
            status.table.clone(),
            format!(
                "{}{}",
                status.state.name(),
                if status.format.is_some() { "" } else { " (topic deleted)" }
            ),
            cell(content.and_then(lag)),
            cell(content.map(|content| content.rows)),
            cell(content.map(|content| content.undecodable_rows)),
            cell(content.map(|content| BinaryBytes(content.bytes))),
            cell(status.owner),
        ]);
    }
    let problems = tables
        .iter()
        .flat_map(|status| problems(status).map(|(kind, text)| format!("{}: {kind}: {text}", status.table)));
    [table.to_string().trim_end().to_owned()].into_iter().chain(problems).collect::<Vec<_>>().join("\n")
}

pub(super) fn details(status: &TableStatus) -> String {
    let topic =
        if status.format.is_some() { status.topic.clone() } else { format!("{} (deleted)", status.topic) };
    let mut facts =
        vec![("table", status.table.clone()), ("topic", topic), ("state", status.state.name().to_owned())];
    facts.extend(problems(status));
    facts.extend(status.format.clone().map(|format| ("format", format)));
    facts.extend(status.location.clone().map(|location| ("location", location)));
    facts.extend(status.owner.map(|owner| ("owner", format!("broker {owner}"))));
    facts.extend(status.content.iter().flat_map(content_facts));
    let mut sections =
        vec![facts.iter().map(|(name, value)| format!("{name:<10}{value}")).collect::<Vec<_>>().join("\n")];
    if let Some(content) = &status.content {
        let mut columns = Table::new(["COLUMN", "TYPE"]);
        for (name, kind) in &content.columns {
            columns.row([single_line(name, MAX_TEXT_BYTES), single_line(kind, MAX_TEXT_BYTES)]);
        }
        sections.push(columns.to_string().trim_end().to_owned());
    }
    sections.extend(status.examples().into_iter().map(|(engine, lines)| format!("# {engine}\n{lines}")));
    sections.join("\n\n")
}

fn problems(status: &TableStatus) -> impl Iterator<Item = (&'static str, String)> {
    let error = status.error.iter().map(|error| ("error", error));
    let all = error.chain(status.warnings.iter().map(|warning| ("warning", warning)));
    all.map(|(kind, text)| (kind, single_line(text, MAX_TEXT_BYTES)))
}

fn content_facts(content: &TableContent) -> Vec<(&'static str, String)> {
    let undecodable = match content.undecodable_rows {
        0 => String::new(),
        rows => format!(" ({rows} undecodable; see _kafka.error)"),
    };
    let pending = match content.pending_offsets {
        0 => String::new(),
        offsets => format!(", and at least {offsets} offsets"),
    };
    let mut facts = vec![
        ("rows", format!("{}{undecodable}", content.rows)),
        (
            "size",
            format!("{} in {}", BinaryBytes(content.bytes), Counted(content.files as usize, "data file")),
        ),
        ("version", format!("{}, committed at {}", content.version, timestamp(content.committed_ms))),
    ];
    facts.extend(lag(content).map(|lag| ("lag", format!("{lag}{pending}"))));
    if content.skipped_offsets > 0 {
        facts.push((
            "skipped",
            format!("{} offsets, which the topic had deleted first", content.skipped_offsets),
        ));
    }
    facts
}

fn lag(content: &TableContent) -> Option<String> {
    content.lag_ms.map(|lag_ms| format!("{} s", lag_ms / 1_000))
}
