//! Saves the records of a page as JSON lines, in the format of `aquifer consume --format json`.
//!
//! A request lists offsets, so a long search is not repeated. The records are fetched again with the user's permissions. A response
//! has all requested records or is an error; the script joins several responses into one file.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_kafka_client::{ConsumedRecord, Topic, time_text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use maud::{Markup, html};
use serde_json::{Value, json};

use super::content::{Content, Decoder};
use super::cursor::numbers;
use super::json::tokens;
use super::rows::ROWS;
use super::scan::{Flow, Ranges, Scan, Sink};
use super::{DOWNLOAD, Outcome, PageContext, PageError};
use crate::fields::link;

const READ_LIMIT: Duration = Duration::from_secs(10);
/// A response exceeds this size by one record at most.
const MAX_BYTES: usize = 8 << 20;

/// The form that downloads each record of the page that has a [`field`].
pub(super) fn form(context: &PageContext<'_>, topic: &str) -> Markup {
    html! {
        form.controls #download method="get" action=(link(DOWNLOAD, &[])) data-batch=(ROWS) {
            input type="hidden" name="name" value=(topic);
            button { "Download" }
            @if context.host.schemas().is_some() { button name="decoded" value="on" { "Download decoded" } }
            span.data #download-state aria-live="polite" {}
        }
    }
}

pub(super) fn field(record: &ConsumedRecord) -> Markup {
    html! { input type="hidden" form="download" name="record" value={ (record.partition) "." (record.offset) }; }
}

#[derive(Default)]
struct Lines {
    topic: String,
    decoder: Option<Decoder>,
    /// The partitions and offsets that have not been read yet.
    missing: BTreeSet<(i32, i64)>,
    lines: BTreeMap<(i32, i64), String>,
    bytes: usize,
    has_omitted_headers: bool,
}

impl Sink for Lines {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow {
        let position = (record.partition, record.offset);
        if self.missing.remove(&position) {
            let line = self.line(record);
            self.bytes += line.len();
            self.lines.insert(position, line);
            self.has_omitted_headers |= record.headers.len() >= ConsumedRecord::MAX_HEADERS;
        }
        if self.bytes < MAX_BYTES { Flow::Continue } else { Flow::Stop }
    }

    fn seek(&self, partition: i32, next: i64) -> i64 {
        self.missing
            .range((partition, next)..=(partition, i64::MAX))
            .next()
            .map_or(next, |(_, offset)| *offset)
    }
}

impl Lines {
    fn line(&self, record: &ConsumedRecord) -> String {
        let part = |name: &str, bytes: Option<&[u8]>, content: Option<Content<'_>>| match content {
            Some(Content { text: Some(text), schema: Some(_), .. }) => tokens(&text).collect(),
            Some(Content { failure: Some(reason), .. }) => {
                format!("{},\"{name}_error\":{}", exact(bytes), json!(reason))
            }
            _ => exact(bytes).to_string(),
        };
        let decoder = self.decoder.as_ref();
        let key = part("key", record.key.as_deref(), decoder.and_then(|it| it.key(record)));
        let value = part("value", record.value.as_deref(), decoder.and_then(|it| it.value(record)));
        let headers = record.headers.iter();
        let headers: Value = headers
            .map(
                |it| json!({ "name": String::from_utf8_lossy(&it.key), "value": exact(it.value.as_deref()) }),
            )
            .collect();
        let (topic, time) = (json!(self.topic), time_text(record.timestamp_ms));
        let ConsumedRecord { partition, offset, .. } = record;
        let position =
            format!(r#""topic":{topic},"partition":{partition},"offset":{offset},"time":"{time}""#);
        format!("{{{position},\"key\":{key},\"value\":{value},\"headers\":{headers}}}\n")
    }
}

fn exact(bytes: Option<&[u8]>) -> Value {
    bytes.map_or(Value::Null, |bytes| match Content::plain(bytes).text {
        Some(text) => text.into(),
        None => json!({ "base64": STANDARD.encode(bytes) }),
    })
}

pub(super) async fn send(context: &PageContext<'_>, topic: &Topic) -> Result<Outcome, PageError> {
    let position = |text| {
        let [index, offset] = numbers(text)?;
        Some((topic.partition(index.try_into().ok()?)?.index, offset))
    };
    let positions: Option<BTreeSet<_>> = context.query.all("record").into_iter().map(position).collect();
    let Some(missing) = positions.filter(|it| (1..=ROWS).contains(&it.len())) else {
        return Err(PageError::Form(format!("The link must name 1 to {ROWS} records of this topic.")));
    };
    let mut scan = Scan::new(context, topic, false, READ_LIMIT).await;
    let mut ranges = Ranges::new();
    for &(index, offset) in &missing {
        ranges.entry(index).or_insert(offset..offset).end = offset + 1;
    }
    let decoder = context.query.given("decoded").map(|_| Decoder::new(context));
    let sink = Lines { topic: topic.name.clone(), decoder, missing, ..Lines::default() };
    let (found, unread) = scan.read(ranges, sink).await?;
    if let Some((index, offset)) = found.missing.first() {
        scan.check()?;
        return Err(match unread.get(index).is_some_and(|range| range.contains(offset)) {
            true => PageError::TooLarge(
                "The download exceeds the size or time limit. Select fewer records.".to_owned(),
            ),
            false => PageError::Form(format!(
                "Partition {index} no longer has a record at offset {offset}. Reload the records."
            )),
        });
    }
    if found.has_omitted_headers {
        let limit = ConsumedRecord::MAX_HEADERS;
        return Err(PageError::Form(format!(
            "A record has {limit} or more headers. Export it with aquifer consume."
        )));
    }
    Ok(Outcome::Download { topic: found.topic, lines: found.lines.into_values().collect() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_listed_records_are_read_up_to_the_size_limit() {
        let record = |offset, value: Vec<u8>| ConsumedRecord {
            partition: 0,
            offset,
            timestamp_ms: 0,
            key: None,
            value: Some(value.into()),
            headers: Vec::new(),
        };
        let mut sink = Lines { missing: [(0, 1), (0, 900), (1, 5000)].into(), ..Lines::default() };
        assert!((0..3).all(|offset| sink.accept(&record(offset, vec![0xff, 0])) == Flow::Continue));
        assert!(
            sink.lines[&(0, 1)].ends_with("\"key\":null,\"value\":{\"base64\":\"/wA=\"},\"headers\":[]}\n")
        );
        assert_eq!((sink.lines.len(), sink.seek(0, 3), sink.seek(0, 901)), (1, 900, 901));
        assert!(sink.accept(&record(900, vec![b'a'; MAX_BYTES])) == Flow::Stop);
    }
}
