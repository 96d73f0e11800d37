//! One page of records, from an offset or a time on.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_kafka_client::{ConsumedRecord, Topic, When};
use maud::{Markup, html};

use super::rows::{ROWS, Renderer, TopRows, problem_items, records_table};
use super::scan::{Flow, Ranges, Scan, Sink};
use super::{BROWSE, PageContext, PageError, input, problem, select};
use crate::fields::{Fields, link};
use crate::format::count;

/// Partitions that are read together.
const MOST_PARTITIONS: usize = 100;
const READ_LIMIT: Duration = Duration::from_secs(5);
const PAGE_OFFSETS: i64 = ROWS as i64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Newest,
    Oldest,
    Offset(i64),
    Time(i64),
}

fn requested_start(query: &Fields) -> Result<Start, String> {
    let at = query.text("at").trim();
    match query.text("from") {
        "oldest" => Ok(Start::Oldest),
        "offset" => match query.read("at") {
            Some(offset) if offset >= 0 => Ok(Start::Offset(offset)),
            _ => Err(format!("'{at}' is not a valid offset")),
        },
        "time" => at.parse().map(|When(ms)| Start::Time(ms.max(0))),
        _ => Ok(Start::Newest),
    }
}

/// The position of a record on the page. A single partition is ordered by offset, because producers may set any timestamp.
pub(super) fn rank(record: &ConsumedRecord, newest_first: bool, by_offset: bool) -> (i64, i32, i64) {
    let (time, partition, offset) =
        (if by_offset { 0 } else { record.timestamp_ms }, record.partition, record.offset);
    // The complement reverses the order without overflowing.
    if newest_first { (!time, !partition, !offset) } else { (time, partition, offset) }
}

struct PageSink {
    renderer: Renderer,
    newest_first: bool,
    by_offset: bool,
    top: TopRows,
    counts: BTreeMap<i32, usize>,
    last_offset: i64,
}

impl Sink for PageSink {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow {
        self.top.offer(rank(record, self.newest_first, self.by_offset), || self.renderer.row(record));
        self.last_offset = record.offset;
        let count = self.counts.entry(record.partition).or_default();
        *count += 1;
        if *count < ROWS { Flow::Continue } else { Flow::EndPartition }
    }
}

pub(super) async fn show(context: &PageContext<'_>, topic: &Topic) -> Result<Markup, PageError> {
    let query = &context.query;
    let partition = query.read::<i32>("partition");
    let all = topic.partitions.iter().map(|known| known.index);
    let chosen: Vec<_> =
        all.filter(|index| partition.is_none_or(|it| it == *index)).take(MOST_PARTITIONS).collect();
    let found = match requested_start(query) {
        _ if query.given("partition").is_some() && (partition.is_none() || chosen.is_empty()) => {
            problem(&format!("the topic has no partition '{}'", query.text("partition")))
        }
        Ok(from) => html! {
            @if let (Start::Newest | Start::Oldest, Some(at)) = (from, query.given("at")) {
                (problem(&format!("'{at}' was ignored; to use it, set 'Start from' to Offset or Timestamp")))
            }
            (read(context, topic, &chosen, from).await?)
        },
        Err(error) => problem(&error),
    };
    let starts = [("", "Latest"), ("oldest", "Earliest"), ("offset", "Offset"), ("time", "Timestamp")];
    Ok(html! {
        form.line method="get" action=(link(BROWSE, &[])) {
            input type="hidden" name="name" value=(topic.name);
            (input(query, "partition", "Partition", "all"))
            (select(query, "from", "Start from", &starts))
            (input(query, "at", "Offset or timestamp", "2h, or 2027-01-31T18:30:00Z"))
            button.first { "Show records" }
        }
        @if partition.is_none() && topic.partitions.len() > MOST_PARTITIONS {
            p.faint { "Showing records from the first " (MOST_PARTITIONS) " partitions. A search covers all partitions." }
        }
        (found)
    })
}

async fn read(
    context: &PageContext<'_>,
    topic: &Topic,
    chosen: &[i32],
    from: Start,
) -> Result<Markup, PageError> {
    let mut scan = Scan::new(context, topic, false, READ_LIMIT).await;
    let extents = scan.extents(chosen).await?;
    let times = match from {
        Start::Time(ms) => scan.offsets_at(&extents, ms).await?,
        _ => BTreeMap::new(),
    };
    let mut ranges = Ranges::new();
    for (index, extent) in &extents {
        let wanted = match from {
            Start::Newest => extent.end - PAGE_OFFSETS,
            Start::Oldest => extent.start,
            Start::Offset(offset) => offset,
            Start::Time(_) => times.get(index).copied().unwrap_or(extent.end),
        };
        ranges.insert(*index, wanted.max(extent.start).min(extent.end)..extent.end);
    }
    let alone = extents.first_key_value().filter(|_| chosen.len() == 1);
    let earlier = alone
        .map(|(index, extent)| (ranges[index].start, extent.start))
        .filter(|(start, begin)| start > begin);
    let sink = PageSink {
        renderer: Renderer::new(context, &topic.name),
        newest_first: from == Start::Newest,
        by_offset: alone.is_some(),
        top: TopRows::default(),
        counts: BTreeMap::new(),
        last_offset: -1,
    };
    let (sink, unread) = scan.read(ranges, sink).await?;
    let is_cut = unread.values().any(|range| !range.is_empty());
    let rows = &sink.top.0;
    let has_later =
        alone.is_some_and(|(_, extent)| sink.last_offset + 1 < extent.end) && (rows.len() == ROWS || is_cut);
    let to = |offset: i64| {
        let (partition, offset) =
            (alone.map(|(index, _)| index.to_string()).unwrap_or_default(), offset.to_string());
        link(BROWSE, &[("name", &topic.name), ("partition", &partition), ("from", "offset"), ("at", &offset)])
    };
    Ok(html! {
        div.sheet #records {
            @if let (Start::Offset(offset), Some((_, extent))) = (from, alone) {
                @if !extent.contains(&offset) {
                    p { "Offset " (count(offset)) " is out of range: the start offset is " (count(extent.start)) ", and the end offset is " (count(extent.end)) "." }
                }
            }
            @if is_cut { p { "The read timed out, so some records may be missing. Try again." } }
            ul.read-problems { (problem_items(&scan.problems)) }
            @if !rows.is_empty() { (records_table(context, &topic.name, rows.values())) }
            @else if !is_cut && scan.problems.is_empty() { p { "No records found." } }
            @if earlier.is_some() || has_later {
                nav.pages aria-label="Records" {
                    ul {
                        @if let Some((start, begin)) = earlier { li { a href=(to((start - PAGE_OFFSETS).max(begin))) { "Earlier" } } }
                        @if has_later && !rows.is_empty() { li { a href=(to(sink.last_offset + 1)) { "Later" } } }
                    }
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_form_says_where_to_begin_or_what_is_wrong() {
        let requested_start = |query: &str| requested_start(&Fields::parse(query.as_bytes()));
        assert_eq!(requested_start(""), Ok(Start::Newest));
        assert_eq!(requested_start("from=offset&at=+7"), Ok(Start::Offset(7)));
        assert_eq!(requested_start("from=offset&at=48\u{202f}214"), Ok(Start::Offset(48_214)));
        assert_eq!(requested_start("from=time&at=2023-11-14T22:13:20Z"), Ok(Start::Time(1_700_000_000_000)));
        assert!(
            requested_start("from=offset&at=-7").is_err() && requested_start("from=time&at=soon").is_err()
        );
    }

    #[test]
    fn a_page_is_ordered_by_time_unless_it_shows_one_partition() {
        let kept = |newest_first: bool, by_offset: bool| {
            let mut top = TopRows::default();
            for offset in 0..160 {
                // Later offsets have earlier times.
                let record = ConsumedRecord {
                    partition: 0,
                    offset,
                    timestamp_ms: 1000 - offset,
                    key: None,
                    value: None,
                    headers: Vec::new(),
                };
                top.offer(rank(&record, newest_first, by_offset), || html! { (offset) });
            }
            let offsets: Vec<i64> =
                top.0.into_values().map(|row| row.into_string().parse().unwrap()).collect();
            (offsets[0], offsets[ROWS - 1])
        };
        assert_eq!(kept(false, true), (0, 49));
        assert_eq!(kept(true, true), (159, 110));
        assert_eq!(kept(false, false), (159, 110));
        assert_eq!(kept(true, false), (0, 49));
    }
}
