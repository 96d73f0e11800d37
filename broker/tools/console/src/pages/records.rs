//! Records of a topic, from an offset or a time on.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_kafka_client::{
    At, ClientError, ConsumedRecord, Consumer, Topic, TopicPartition, When, time_text,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use maud::{Markup, html};
use tokio::time::Instant;

use super::{Outcome, PageContext, PageError, topic};
use crate::fields::{Fields, link};
use crate::format::{bytes, count};
use crate::layout::{Page, Section, table};

/// Records of one page.
const ROWS: usize = 50;
/// Partitions that are read together.
const MOST_PARTITIONS: usize = 100;
/// How long records are looked for.
const READ_LIMIT: Duration = Duration::from_secs(5);
/// Pages of records that are read at once: each may hold an answer of every broker. Others wait.
pub(crate) const MOST_READERS: usize = 2;

/// Answers a request for a page below `topic/records`.
pub(super) async fn route(
    context: &PageContext<'_>,
    method: &hyper::Method,
    page: &str,
    _form: &Fields,
) -> Result<Outcome, PageError> {
    match (method, page) {
        (&hyper::Method::GET, "topic/records") => Ok(Outcome::Page(show(context).await?)),
        (_, "topic/records") => Err(PageError::Method),
        _ => Err(PageError::Unknown),
    }
}
/// Bytes of a key or value that are shown.
const MOST_SHOWN: usize = 16 << 10;
/// The same of a header.
const MOST_SHOWN_OF_HEADER: usize = 1 << 10;
/// Bytes that a row shows; the rest is behind a click.
const SHORT: usize = 200;
/// Headers of a record that are shown.
const MOST_HEADERS: usize = 20;

/// Where to begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// With the last ones.
    Newest,
    Oldest,
    Offset(i64),
    Time(i64),
}

/// What the form says, or what is wrong with it.
fn requested_start(query: &Fields) -> Result<Start, String> {
    let at = query.text("at").trim();
    match query.text("from") {
        "oldest" => Ok(Start::Oldest),
        "offset" => match at.parse() {
            Ok(offset) if offset >= 0 => Ok(Start::Offset(offset)),
            _ => Err(format!("'{at}' is not a valid offset")),
        },
        "time" => at.parse().map(|When(ms)| Start::Time(ms)),
        _ => Ok(Start::Newest),
    }
}

/// The beginning of some bytes, copied: to share them would keep their whole batch in memory.
struct Excerpt {
    shown: Vec<u8>,
    length: usize,
}

impl Excerpt {
    fn of(bytes: &Bytes, most: usize) -> Self {
        Self { shown: bytes[..bytes.len().min(most)].to_vec(), length: bytes.len() }
    }
}

/// What is shown of a record.
struct Row {
    timestamp_ms: i64,
    partition: i32,
    offset: i64,
    key: Option<Excerpt>,
    value: Option<Excerpt>,
    headers: Vec<(Excerpt, Option<Excerpt>)>,
    all_headers: usize,
}

impl From<&ConsumedRecord> for Row {
    fn from(record: &ConsumedRecord) -> Self {
        let part = |bytes: &Option<Bytes>, most| bytes.as_ref().map(|bytes| Excerpt::of(bytes, most));
        let headers = record.headers.iter().take(MOST_HEADERS).map(|header| {
            (Excerpt::of(&header.key, MOST_SHOWN_OF_HEADER), part(&header.value, MOST_SHOWN_OF_HEADER))
        });
        Self {
            timestamp_ms: record.timestamp_ms,
            partition: record.partition,
            offset: record.offset,
            key: part(&record.key, MOST_SHOWN),
            value: part(&record.value, MOST_SHOWN),
            headers: headers.collect(),
            all_headers: record.headers.len(),
        }
    }
}

/// The order of a page's rows.
#[derive(Clone, Copy)]
struct Order {
    newest_first: bool,
    /// One partition alone goes by offset: producers may set any time.
    by_offset: bool,
}

impl Order {
    fn key(self, timestamp_ms: i64, partition: i32, offset: i64) -> (i64, i32, i64) {
        let time = if self.by_offset { 0 } else { timestamp_ms };
        // Numbers sort the other way round when their bits are turned over.
        if self.newest_first { (!time, !partition, !offset) } else { (time, partition, offset) }
    }

    /// Adds what belongs among the first rows, and drops what no longer does.
    fn add(self, rows: &mut Vec<Row>, mut records: Vec<ConsumedRecord>) {
        records.sort_by_key(|record| self.key(record.timestamp_ms, record.partition, record.offset));
        rows.extend(records.iter().take(ROWS).map(Row::from));
        rows.sort_by_key(|row| self.key(row.timestamp_ms, row.partition, row.offset));
        rows.truncate(ROWS);
    }
}

/// What was found.
#[derive(Default)]
struct RecordPage {
    rows: Vec<Row>,
    /// Whether there was no time for some of what belongs here.
    is_cut: bool,
    /// In one partition: the offsets with which the pages before and after begin.
    earlier: Option<i64>,
    later: Option<i64>,
}

async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let topic = topic::found(context).await?;
    let partition = context.query.read::<i32>("partition");
    let places: Vec<_> = topic
        .partitions
        .iter()
        .filter(|known| partition.is_none_or(|wanted| wanted == known.index))
        .take(MOST_PARTITIONS)
        .map(|known| TopicPartition::new(&topic.name, known.index))
        .collect();
    let from = requested_start(&context.query);
    let found = match &from {
        Ok(from) => read(context, &topic, &places, *from).await?,
        Err(_) => RecordPage::default(),
    };
    let rows = html! { @for record in &found.rows { (row(record)) } };
    let heads =
        [("Timestamp", false), ("Partition", true), ("Offset", true), ("Key", false), ("Value", false)];
    let body = html! {
        (topic::head(&topic.name, "topic/records"))
        (form(context, &topic, partition))
        @if let Err(error) = &from { div.sheet.notice.bad role="alert" { p.data { (error) } } }
        @if partition.is_none() && topic.partitions.len() > MOST_PARTITIONS {
            p.faint { "Showing records from the first " (MOST_PARTITIONS) " partitions." }
        }
        div.sheet #records {
            @if found.is_cut { p { "The read timed out, so some records may be missing. Try again." } }
            @if !found.rows.is_empty() { (table("Records", &heads, &rows)) }
            @else if !found.is_cut { p { "No records found." } }
            @if let Some(partition) = partition { (around(&topic.name, partition, &found)) }
        }
    };
    Ok(Page { title: format!("{}: records", topic.name), section: Section::Topics, body })
}

async fn read(
    context: &PageContext<'_>,
    topic: &Topic,
    places: &[TopicPartition],
    from: Start,
) -> Result<RecordPage, ClientError> {
    let _place = context.readers.acquire().await.expect("the semaphore is never closed");
    let topics = std::slice::from_ref(topic);
    let begins = context.client.known_offsets(topics, places, At::Begin).await;
    let ends = context.client.known_offsets(topics, places, At::End).await;
    let times = match from {
        Start::Time(ms) => context.client.known_offsets(topics, places, At::Time(ms)).await,
        _ => BTreeMap::new(),
    };
    let begin_at = |place: &TopicPartition| {
        let (begin, end) = (*begins.get(place)?, *ends.get(place)?);
        let wanted = match from {
            Start::Newest => end - i64::try_from(ROWS).unwrap_or(i64::MAX),
            Start::Oldest => begin,
            Start::Offset(offset) => offset,
            // Brokers say -1 where there is nothing so new.
            Start::Time(_) => times.get(place).copied().filter(|at| *at >= 0).unwrap_or(end),
        };
        Some((place.clone(), wanted.max(begin))).filter(|(_, start)| *start < end)
    };
    let starts: BTreeMap<_, _> = places.iter().filter_map(begin_at).collect();
    let alone = places.first().filter(|_| places.len() == 1);
    let started = alone.and_then(|place| Some((*starts.get(place)?, *begins.get(place)?)));
    let mut consumer = Consumer::new(context.client, starts);
    let deadline = Instant::now() + READ_LIMIT;
    let order = Order { newest_first: from == Start::Newest, by_offset: alone.is_some() };
    let mut rows = Vec::new();
    // The newest of a topic are known when all partitions were read to their end.
    let is_enough = |rows: &[Row]| !order.newest_first && rows.len() == ROWS;
    while !consumer.positions().is_empty() && !is_enough(&rows) && Instant::now() < deadline {
        order.add(&mut rows, consumer.poll().await?);
        let read = consumer.positions().iter().filter(|(place, next)| **next >= ends[*place]);
        let read: Vec<_> = read.map(|(place, _)| place.clone()).collect();
        read.iter().for_each(|place| consumer.leave(place));
    }
    let is_known = |offsets: &BTreeMap<_, _>| places.iter().all(|place| offsets.contains_key(place));
    let all_known =
        is_known(&begins) && is_known(&ends) && (!matches!(from, Start::Time(_)) || is_known(&times));
    let unread = alone.and_then(|place| consumer.positions().get(place).copied());
    let last = rows.iter().map(|row| row.offset).max().filter(|_| rows.len() == ROWS);
    Ok(RecordPage {
        is_cut: !all_known || (!consumer.positions().is_empty() && !is_enough(&rows)),
        earlier: started
            .filter(|(start, begin)| start > begin)
            .map(|(start, begin)| (start - ROWS as i64).max(begin)),
        later: last.map(|last| last + 1).or(unread),
        rows,
    })
}

fn form(context: &PageContext<'_>, topic: &Topic, partition: Option<i32>) -> Markup {
    let from = context.query.text("from");
    let choices = [("", "Latest"), ("oldest", "Earliest"), ("offset", "Offset"), ("time", "Timestamp")];
    html! {
        form.line method="get" action=(link("topic/records", &[])) {
            input type="hidden" name="name" value=(topic.name);
            div.field {
                label for="partition" { "Partition" }
                input #partition name="partition" type="number" min="0" max=(topic.partitions.len().saturating_sub(1))
                    placeholder="all" value=(partition.map(|number| number.to_string()).unwrap_or_default());
            }
            div.field {
                label for="from" { "Start from" }
                select #from name="from" {
                    @for (value, name) in choices { option value=(value) selected[value == from] { (name) } }
                }
            }
            div.field {
                label for="at" { "Offset or timestamp" }
                input #at name="at" value=(context.query.text("at")) placeholder="2h, or 2027-01-31T18:30:00Z";
            }
            button.first { "Show records" }
        }
    }
}

/// Links to what comes before and after, in one partition.
fn around(topic: &str, partition: i32, found: &RecordPage) -> Markup {
    let to = |offset: i64| {
        let (partition, offset) = (partition.to_string(), offset.to_string());
        link(
            "topic/records",
            &[("name", topic), ("partition", &partition), ("from", "offset"), ("at", &offset)],
        )
    };
    html! {
        @if found.earlier.or(found.later).is_some() {
            nav.pages aria-label="Records" {
                ul {
                    @if let Some(offset) = found.earlier { li { a href=(to(offset)) { "Earlier" } } }
                    @if let Some(offset) = found.later { li { a href=(to(offset)) { "Later" } } }
                }
            }
        }
    }
}

fn row(record: &Row) -> Markup {
    html! {
        tr {
            td.nowrap { (time_text(record.timestamp_ms)) }
            td.number data-name="partition" { (record.partition) }
            td.number data-name="offset" { (count(record.offset)) }
            td.data data-name="key" { (field(record.key.as_ref())) }
            td.data {
                (field(record.value.as_ref()))
                @if !record.headers.is_empty() {
                    details {
                        summary.faint { "Headers (" (record.all_headers) ")" }
                        @for (key, value) in &record.headers {
                            div { b { (String::from_utf8_lossy(&key.shown)) } ": " (field(value.as_ref())) }
                        }
                    }
                }
            }
        }
    }
}

/// Bytes as text, or in base64 if they are none.
fn field(value: Option<&Excerpt>) -> Markup {
    let Some(value) = value else { return html! { span.faint { "–" } } };
    let (text, is_text) = text(value);
    let short = text.floor_char_boundary(SHORT);
    html! {
        @if !is_text { span.faint { "base64 " } }
        @if short == text.len() { (text) } @else {
            details { summary { (&text[..short]) "…" } pre { (text) } }
        }
        @if value.length > value.shown.len() { span.faint { " Truncated; the full size is " (bytes(value.length as f64)) "." } }
    }
}

/// The beginning of a value, and whether it is text.
fn text(value: &Excerpt) -> (String, bool) {
    let shown = &value.shown[..];
    match std::str::from_utf8(shown) {
        Ok(text) => (text.to_owned(), true),
        // A character that was cut in two is no reason to take it for binary.
        Err(error) if error.error_len().is_none() && shown.len() < value.length => {
            (String::from_utf8_lossy(&shown[..error.valid_up_to()]).into_owned(), true)
        }
        Err(_) => (STANDARD.encode(shown), false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_says_where_to_begin_or_what_is_wrong() {
        let requested_start = |query: &str| requested_start(&Fields::parse(query.as_bytes()));
        assert_eq!(requested_start(""), Ok(Start::Newest));
        assert_eq!(requested_start("from=offset&at=+7"), Ok(Start::Offset(7)));
        assert_eq!(requested_start("from=time&at=2023-11-14T22:13:20Z"), Ok(Start::Time(1_700_000_000_000)));
        assert!(
            requested_start("from=offset&at=-7").is_err() && requested_start("from=time&at=soon").is_err()
        );
    }

    #[test]
    fn a_page_keeps_its_first_rows_and_only_what_it_shows_of_them() {
        // Later offsets have earlier times.
        let record = |partition: i32, offset: i64| ConsumedRecord {
            partition,
            offset,
            timestamp_ms: 1000 - offset,
            key: None,
            value: Some(Bytes::from(vec![b'a'; MOST_SHOWN * 2])),
            headers: Vec::new(),
        };
        let kept = |newest_first: bool, by_offset: bool| {
            let mut rows = Vec::new();
            for poll in 0..4 {
                let records = (poll * 40..(poll + 1) * 40).map(|offset| record(0, offset));
                Order { newest_first, by_offset }.add(&mut rows, records.collect());
            }
            assert_eq!(rows.len(), ROWS);
            let value = rows[0].value.as_ref().expect("a value");
            assert_eq!((value.shown.len(), value.length), (MOST_SHOWN, MOST_SHOWN * 2));
            (rows[0].offset, rows[ROWS - 1].offset)
        };
        assert_eq!(kept(false, true), (0, 49));
        assert_eq!(kept(true, true), (159, 110));
        assert_eq!(kept(false, false), (159, 110));
        assert_eq!(kept(true, false), (0, 49));
    }

    #[test]
    fn values_are_text_where_they_can_be_and_never_markup() {
        let shown = |value: &[u8]| {
            field(Some(&Excerpt::of(&Bytes::copy_from_slice(value), MOST_SHOWN))).into_string()
        };
        assert_eq!(shown(b"<img src=x onerror=alert(1)>"), "&lt;img src=x onerror=alert(1)&gt;");
        assert!(shown(&[0xff, 0]).ends_with("/wA="));
        let long = shown("é".repeat(MOST_SHOWN).as_bytes());
        assert!(
            long.contains("<details>")
                && long.contains("the full size is 32 KiB")
                && !long.contains("base64")
        );
        assert!(field(None).into_string().contains('–'));
    }
}
