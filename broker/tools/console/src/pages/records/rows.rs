//! Records as table rows of bounded size.

use std::collections::BTreeMap;

use aquifer_kafka_client::{ConsumedRecord, time_text};
use maud::{Markup, html};

use super::content::{Content, Decoder, hex, hex_dump};
use super::{PageContext, download, json, record_link};
use crate::format::{bytes, count};
use crate::layout::table;

/// The rows of one page, search step or tail update.
pub(super) const ROWS: usize = 50;
/// The bytes of text that a row shows while it is closed.
const PREVIEW_BYTES: usize = 160;
/// The bytes of text that a row shows when it is opened.
const OPEN_BYTES: usize = 4 << 10;
const HEX_PREVIEW_BYTES: usize = 24;
const HEX_OPEN_BYTES: usize = 512;
const MAX_HEADERS: usize = 20;
const MAX_LISTED_PROBLEMS: usize = 5;

/// Renders the records of one topic.
pub(super) struct Renderer {
    topic: String,
    pub(super) decoder: Decoder,
}

impl Renderer {
    pub(super) fn new(context: &PageContext<'_>, topic: &str) -> Self {
        Self { topic: topic.to_owned(), decoder: Decoder::new(context) }
    }

    pub(super) fn row(&self, record: &ConsumedRecord) -> Markup {
        html! {
            tr {
                td.nowrap { (time_text(record.timestamp_ms)) }
                td.number data-name="partition" { (record.partition) }
                td.number data-name="offset" {
                    a href=(record_link(&self.topic, record.partition, record.offset)) { (count(record.offset)) }
                    (download::field(record))
                }
                td.data data-name="key" { (cell(self.decoder.key(record), "null")) }
                td.data {
                    (cell(self.decoder.value(record), "null (tombstone)"))
                    @if !record.headers.is_empty() {
                        details {
                            summary.faint { "Headers (" (record.headers.len()) ")" }
                            @for header in record.headers.iter().take(MAX_HEADERS) {
                                div { b { (preview(&Content::plain(&header.key)).0) } ": "
                                    (header.value.as_deref().map_or_else(|| "null".to_owned(), |it| preview(&Content::plain(it)).0)) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// The start of the content, and whether that is all of it.
pub(super) fn preview(content: &Content<'_>) -> (String, bool) {
    let (start, whole) = match &content.text {
        Some(text) => {
            let text = json::readable(text);
            (text[..text.floor_char_boundary(PREVIEW_BYTES)].to_owned(), text.len() <= PREVIEW_BYTES)
        }
        None => {
            let length = content.bytes.len();
            (
                format!("hex {}", hex(&content.bytes[..length.min(HEX_PREVIEW_BYTES)])),
                length <= HEX_PREVIEW_BYTES,
            )
        }
    };
    (if whole { start } else { start + "…" }, whole)
}

fn cell(content: Option<Content<'_>>, absent: &str) -> Markup {
    let Some(content) = content else { return html! { span.faint { (absent) } } };
    let (start, whole) = preview(&content);
    html! {
        @if content.bytes.is_empty() && content.schema.is_none() { span.faint { "empty" } }
        @else if whole && !content.text.as_deref().is_some_and(json::is_json) { span.mono { (start) } }
        @else {
            details.content { summary.mono { (start) } (block(&content, OPEN_BYTES, HEX_OPEN_BYTES)) }
        }
        @if let Some(note) = content.schema.as_ref().or(content.failure.as_ref()) { small.origin { (note) } }
    }
}

/// The content as formatted JSON, as text, or as a hex dump, whichever applies first.
pub(super) fn block(content: &Content<'_>, text_limit: usize, hex_limit: usize) -> Markup {
    let (body, complete) = match content.text.as_deref().map(json::readable).as_deref() {
        Some(text) if json::is_json(text) => json::formatted(text, text_limit),
        Some(text) => (html! { (&text[..text.floor_char_boundary(text_limit)]) }, text.len() <= text_limit),
        None => {
            let length = content.bytes.len();
            (html! { (hex_dump(&content.bytes[..length.min(hex_limit)])) }, length <= hex_limit)
        }
    };
    html! {
        pre.content.hex[content.text.is_none()] tabindex="0" { (body) }
        @if !complete { small.origin { "Truncated; the full size is " (bytes(content.bytes.len() as f64)) "." } }
    }
}

/// The [`ROWS`] rows with the lowest ranks.
#[derive(Default)]
pub(super) struct TopRows(pub(super) BTreeMap<(i64, i32, i64), Markup>);

impl TopRows {
    /// Renders the row only if it is among the first ones so far.
    pub(super) fn offer(&mut self, rank: (i64, i32, i64), row: impl FnOnce() -> Markup) {
        if self.0.len() < ROWS || self.0.last_key_value().is_some_and(|(last, _)| rank < *last) {
            self.0.insert(rank, row());
        }
        if self.0.len() > ROWS {
            self.0.pop_last();
        }
    }
}

pub(super) fn records_table<'a>(
    context: &PageContext<'_>,
    topic: &str,
    rows: impl IntoIterator<Item = &'a Markup>,
) -> Markup {
    let heads =
        [("Timestamp", false), ("Partition", true), ("Offset", true), ("Key", false), ("Value", false)];
    let rows = html! { @for row in rows { (row) } };
    html! { (download::form(context, topic)) (table("Records", &heads, &rows)) }
}

/// Why partitions were not read completely, as items of a list.
pub(super) fn problem_items(problems: &BTreeMap<i32, String>) -> Markup {
    html! {
        @for (partition, reason) in problems.iter().take(MAX_LISTED_PROBLEMS) { li { "Partition " (partition) ": " (reason) "." } }
        @if problems.len() > MAX_LISTED_PROBLEMS {
            li { (count(problems.len() - MAX_LISTED_PROBLEMS)) " more partitions were not read completely." }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_bounded_and_never_markup() {
        let shown = |value: &[u8]| cell(Some(Content::plain(value)), "").into_string();
        assert!(shown(b"<img src=x onerror=alert(1)>").contains("&lt;img src=x onerror=alert(1)&gt;"));
        assert!(shown(&[0xff, 0]).contains("hex ff 00"));
        assert_eq!(shown(br#"{"name":"M\u00fcller"}"#).matches("Müller").count(), 2);
        let long = shown("é".repeat(16 << 10).as_bytes());
        assert!(
            long.contains("the full size is 32 KiB") && !long.contains("hex") && long.len() < 2 * OPEN_BYTES
        );
    }

    #[test]
    fn only_the_first_rows_are_kept_or_rendered() {
        let mut top = TopRows::default();
        (0..160).rev().for_each(|offset| top.offer((0, 0, offset), || html! {}));
        top.offer((0, 0, 50), || panic!("this row is not among the first"));
        assert!(top.0.keys().map(|rank| rank.2).eq(0..50));
    }
}
