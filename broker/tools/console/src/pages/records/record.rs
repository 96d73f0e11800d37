//! One record in full: formatted, as text, and as a hex dump.

use std::time::Duration;

use aquifer_kafka_client::{ConsumedRecord, Topic, TopicPartition, time_text};
use maud::{Markup, html};

use super::content::{Content, Decoder};
use super::rows::{Renderer, block, preview, problem_items, records_table};
use super::scan::{Flow, Ranges, Scan, Sink};
use super::{BROWSE, PageContext, PageError, download, json, topic};
use crate::fields::link;
use crate::format::{bytes, count};
use crate::layout::table;

const READ_LIMIT: Duration = Duration::from_secs(5);
const TEXT_BYTES: usize = 256 << 10;
const HEX_BYTES: usize = 32 << 10;
const MAX_HEADERS: usize = 100;
const HEADER_BYTES: usize = 2 << 10;

struct Single(Decoder, Option<Markup>);

impl Sink for Single {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow {
        self.1 = Some(html! {
            div.sheet {
                dl.facts.record {
                    div { dt { "Partition" } dd { (record.partition) } }
                    div { dt { "Offset" } dd { (count(record.offset)) } }
                    div.timestamp { dt { "Timestamp" } dd { (time_text(record.timestamp_ms)) } }
                }
            }
            (download::field(record))
            (part("Key", self.0.key(record), "The key is null."))
            (part("Value", self.0.value(record), "The value is null: this record is a tombstone."))
            @if !record.headers.is_empty() { (headers(record)) }
        });
        Flow::Stop
    }
}

pub(super) async fn show(context: &PageContext<'_>, topic: &Topic) -> Result<Markup, PageError> {
    let partition = context.query.read::<i32>("partition").filter(|index| topic.partition(*index).is_some());
    let (Some(partition), Some(offset)) = (partition, context.query.read::<i64>("offset")) else {
        return Err(PageError::Form("The link must name an existing partition and an offset.".to_owned()));
    };
    let mut scan = Scan::new(context, topic, false, READ_LIMIT).await;
    let exists =
        scan.extents(&[partition]).await?.get(&partition).is_some_and(|extent| extent.contains(&offset));
    let ranges: Ranges = exists.then(|| (partition, offset..offset + 1)).into_iter().collect();
    let (Single(_, found), unread) = scan.read(ranges, Single(Decoder::new(context), None)).await?;
    let (index, at) = (partition.to_string(), offset.max(0).to_string());
    Ok(html! {
        @if let Some(found) = found { (download::form(context, &topic.name)) (found) } @else {
            div.sheet.notice.warn {
                @if scan.problems.is_empty() && unread.values().all(|range| range.end <= range.start) {
                    p { "Partition " (partition) " has no record at offset " (count(offset)) ". The offset has not been written yet, "
                        "belongs to a transaction marker, or was removed by retention or compaction." }
                } @else {
                    p { "The record could not be read." }
                    ul.read-problems { (problem_items(&scan.problems)) }
                }
            }
        }
        p { a href=(link(BROWSE, &[("name", &topic.name), ("partition", &index), ("from", "offset"), ("at", &at)])) { "Browse from this offset" } }
    })
}

struct FirstRow(Renderer, Option<(i64, Markup)>);

impl Sink for FirstRow {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow {
        self.1 = Some((record.offset, self.0.row(record)));
        Flow::Stop
    }
}

/// The offset of the first record from `from` on, and a table that shows the record.
pub(in crate::pages) async fn next_record(
    context: &PageContext<'_>,
    partition: &TopicPartition,
    from: i64,
) -> Result<(i64, Markup), PageError> {
    let topic = topic::named(context, &partition.topic).await?;
    let mut scan = Scan::new(context, &topic, false, READ_LIMIT).await;
    let mut ranges = scan.extents(&[partition.partition]).await?;
    for range in ranges.values_mut() {
        range.start = from;
    }
    let (FirstRow(_, found), _) =
        scan.read(ranges, FirstRow(Renderer::new(context, &topic.name), None)).await?;
    scan.check()?;
    let absent =
        || PageError::Form(format!("No record was found in {partition} from offset {} on.", count(from)));
    let (offset, row) = found.ok_or_else(absent)?;
    Ok((offset, records_table(context, &topic.name, [&row])))
}

fn part(title: &str, content: Option<Content<'_>>, absent: &str) -> Markup {
    html! {
        section.sheet id=(format!("record-{}", title.to_lowercase())) {
            h2 { (title) }
            @if let Some(content) = &content {
                p.faint.data {
                    (bytes(content.bytes.len() as f64))
                    @if let Some(note) = content.schema.as_ref().or(content.failure.as_ref()) { " · " (note) }
                }
                (block(content, TEXT_BYTES, HEX_BYTES))
                @if let Some(text) = &content.text {
                    @if json::is_json(text) || json::readable(text) != *text {
                        details {
                            summary { "Text" }
                            pre.content tabindex="0" { (&text[..text.floor_char_boundary(TEXT_BYTES)]) @if text.len() > TEXT_BYTES { "…" } }
                        }
                    }
                    details {
                        summary { "Hex dump" }
                        (block(&Content { bytes: content.bytes, text: None, schema: None, failure: None }, 0, HEX_BYTES))
                    }
                }
            } @else { p.faint { (absent) } }
        }
    }
}

fn headers(record: &ConsumedRecord) -> Markup {
    let value = |bytes: &[u8]| {
        let content = Content::plain(bytes);
        match preview(&content) {
            (text, true) => html! { span.mono { (text) } },
            _ => block(&content, HEADER_BYTES, HEADER_BYTES / 4),
        }
    };
    let rows = html! {
        @for header in record.headers.iter().take(MAX_HEADERS) {
            tr {
                td.data { (preview(&Content::plain(&header.key)).0) }
                td.data { @if let Some(bytes) = &header.value { (value(bytes)) } @else { span.faint { "null" } } }
            }
        }
    };
    html! {
        section.sheet {
            h2 { "Headers" }
            (table("Headers", &[("Name", false), ("Value", false)], &rows))
            @if record.headers.len() > MAX_HEADERS { p.faint { "Only the first " (MAX_HEADERS) " headers are shown." } }
        }
    }
}
