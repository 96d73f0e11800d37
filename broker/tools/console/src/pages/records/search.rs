//! Searches records in steps of bounded work. Each response links to the next step.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use aquifer_kafka_client::{ConsumedRecord, Topic, When, time_text};
use maud::{Markup, html};

use super::cursor::{Cursor, WINDOW};
use super::filter::{self, Filter, Verdict};
use super::rows::{ROWS, Renderer, problem_items, records_table};
use super::scan::{Flow, Ranges, Scan, Sink};
use super::{PageContext, PageError, SEARCH, checkbox, input, problem, select, selected_partitions};
use crate::fields::{Fields, link};
use crate::format::count;

const STEP_LIMIT: Duration = Duration::from_secs(1);
/// The choices for the number of records after which a search pauses.
const LIMITS: [(&str, &str); 4] =
    [("1000000", "1 million"), ("10000", "10 000"), ("10000000", "10 million"), ("100000000", "100 million")];
const DEFAULT_LIMIT: i64 = 1_000_000;

/// What the form requests.
struct Request {
    partitions: Vec<i32>,
    since: Option<i64>,
    until: Option<i64>,
    /// Whether partitions are read to their end, for records that were written after newer ones.
    late: bool,
    limit: i64,
    cursor: Cursor,
}

impl Request {
    fn new(query: &Fields, topic: &Topic) -> Result<Self, String> {
        let time = |name| {
            let parse = |text: &str| {
                text.parse().map(|When(ms)| ms.max(0)).map_err(|error| format!("'{text}': {error}"))
            };
            query.given(name).map(parse).transpose()
        };
        let (since, until) = (time("since")?, time("until")?);
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err("the time range ends before it starts; swap 'From' and 'To'".to_owned());
        }
        let limit = query
            .given("limit")
            .map_or(Some(DEFAULT_LIMIT), |text| text.parse().ok().filter(|limit| *limit > 0));
        Ok(Self {
            partitions: selected_partitions(topic, query.text("partitions"))?,
            since,
            until,
            late: query.given("late").is_some(),
            limit: limit.ok_or("the limit must be a positive number of records")?,
            cursor: query.given("cursor").map_or_else(|| Ok(Cursor::default()), str::parse)?,
        })
    }

    /// The next partitions that no step has opened yet.
    fn next_window(&self, cursor: &Cursor) -> &[i32] {
        let rest = usize::try_from(cursor.opened)
            .ok()
            .and_then(|opened| self.partitions.get(opened..))
            .unwrap_or_default();
        &rest[..rest.len().min(WINDOW)]
    }

    /// The offsets of `window` that can hold records of the time range.
    async fn ranges(&self, scan: &mut Scan<'_>, window: &[i32]) -> Result<Ranges, PageError> {
        let mut ranges = scan.extents(window).await?;
        if let Some(since) = self.since {
            let starts = scan.offsets_at(&ranges, since).await?;
            ranges = starts.into_iter().map(|(index, start)| (index, start..ranges[&index].end)).collect();
        }
        if let Some(until) = self.until.filter(|_| !self.late) {
            let ends = scan.offsets_at(&ranges, until.saturating_add(1)).await?;
            ranges = ends.into_iter().map(|(index, end)| (index, ranges[&index].start..end)).collect();
        }
        Ok(ranges)
    }
}

struct Matches {
    renderer: Renderer,
    filter: Filter,
    times: RangeInclusive<i64>,
    limit: i64,
    cursor: Cursor,
    rows: Vec<Markup>,
    /// Whether the step has reached the limit on rows or on records.
    full: bool,
}

impl Sink for Matches {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow {
        self.cursor.scanned += 1;
        if self.times.contains(&record.timestamp_ms) {
            match self.filter.check(record, &self.renderer.decoder) {
                Verdict::No => {}
                Verdict::Unknown => self.cursor.undecoded += 1,
                Verdict::Yes => {
                    self.cursor.matched += 1;
                    self.rows.push(self.renderer.row(record));
                }
            }
        }
        self.full = self.rows.len() >= ROWS || self.cursor.scanned % self.limit == 0;
        if self.full { Flow::Stop } else { Flow::Continue }
    }
}

pub(super) async fn show(context: &PageContext<'_>, topic: &Topic) -> Result<Markup, PageError> {
    let query = &context.query;
    let is_submitted = ["limit", "since", "until"].iter().any(|name| query.given(name).is_some())
        || !filter::is_empty(query);
    let result = match (Request::new(query, topic), Filter::new(query)) {
        (Err(error), _) | (_, Err(error)) => problem(&error),
        _ if !is_submitted => {
            html! { p.faint { "A record must meet all conditions. The search includes decoded content. "
            "A JSON field of the value is tested with =, !=, <, <=, >, >= or ~ (contains). "
            "A time is an age such as 2h, or a time such as 2027-01-31T18:30:00Z." } }
        }
        (Ok(request), Ok(filter)) => {
            let (found, problems) = step(context, topic, &request, filter).await?;
            html! {
                (summary(query, &request, &found, &problems))
                div.sheet #records hidden[found.rows.is_empty()] { (records_table(context, &topic.name, &found.rows)) }
            }
        }
    };
    Ok(html! {
        form.record-filter.sheet method="get" action=(link(SEARCH, &[])) {
            input type="hidden" name="name" value=(topic.name);
            (filter::fields(query))
            (input(query, "since", "From", "earliest, or 2h"))
            (input(query, "until", "To", "now, or 30m"))
            (select(query, "limit", "Records per run", &LIMITS))
            div.choices {
                (filter::case_field(query))
                (checkbox(query, "committed", "Committed records only"))
                (checkbox(query, "late", "Include late records"))
            }
            button.first { "Search" }
        }
        (result)
    })
}

async fn step(
    context: &PageContext<'_>,
    topic: &Topic,
    request: &Request,
    filter: Filter,
) -> Result<(Matches, BTreeMap<i32, String>), PageError> {
    let mut scan = Scan::new(context, topic, context.query.given("committed").is_some(), STEP_LIMIT).await;
    let mut found = Matches {
        renderer: Renderer::new(context, &topic.name),
        filter,
        times: request.since.unwrap_or(i64::MIN)..=request.until.unwrap_or(i64::MAX),
        limit: request.limit,
        cursor: request.cursor.clone(),
        rows: Vec::new(),
        full: false,
    };
    loop {
        let cursor = &mut found.cursor;
        if cursor.unread_offsets() == 0 {
            let window = request.next_window(cursor);
            if window.is_empty() {
                break;
            }
            cursor.ranges = request.ranges(&mut scan, window).await?;
            cursor.window_partitions = window.len() as i64;
            cursor.window_offsets = cursor.unread_offsets();
            cursor.opened += cursor.window_partitions;
        }
        let ranges = std::mem::take(&mut cursor.ranges);
        let unread;
        (found, unread) = scan.read(ranges, found).await?;
        found.cursor.ranges = unread;
        if found.full || !scan.has_time() {
            break;
        }
    }
    found.cursor.failures += scan.problems.len() as i64;
    Ok((found, scan.problems))
}

/// The link to the next step. Ages such as `2h` become timestamps, so that all steps search the same range.
fn continuation(query: &Fields, request: &Request, cursor: &Cursor) -> String {
    let time = |ms: Option<i64>| ms.map(time_text).unwrap_or_default();
    let fixed = [
        ("since", time(request.since)),
        ("until", time(request.until)),
        ("limit", request.limit.to_string()),
        ("cursor", cursor.to_string()),
    ];
    let kept = ["name", "partitions", "committed", "late"].into_iter().chain(filter::FIELDS);
    let fields = kept
        .map(|name| (name, query.text(name)))
        .chain(fixed.iter().map(|(name, value)| (*name, value.as_str())));
    link(SEARCH, &fields.filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>())
}

fn summary(query: &Fields, request: &Request, found: &Matches, problems: &BTreeMap<i32, String>) -> Markup {
    let cursor = &found.cursor;
    let is_over = cursor.unread_offsets() == 0 && request.next_window(cursor).is_empty();
    let is_complete = is_over && cursor.failures == 0 && cursor.undecoded == 0;
    let at_limit = found.full && cursor.scanned % request.limit == 0;
    let percent = if is_over { 100 } else { cursor.percent(request.partitions.len()).min(99) };
    let verdict = match (is_over, is_complete) {
        (true, true) => "The whole range was searched.",
        (true, false) => "The search has ended, but it is incomplete.",
        _ if at_limit => "Paused at the limit; the range has not been searched completely.",
        _ => "The range has not been searched completely yet.",
    };
    html! {
        div.sheet.notice.good[is_complete].warn[is_over && !is_complete] #search {
            div #search-state role="status" data-at-limit[at_limit] data-next=[(!is_over).then(|| continuation(query, request, cursor))] {
                p {
                    strong { (verdict) } " "
                    (count(cursor.matched)) @if cursor.matched == 1 { " match" } @else { " matches" }
                    " in " (count(cursor.scanned)) " records."
                    @if cursor.failures > 0 { " Some records could not be read." }
                    @if cursor.undecoded > 0 { " " (count(cursor.undecoded)) " records could not be decoded, and were searched only as bytes." }
                    @if is_over && request.until.is_some() && !request.late {
                        " Each partition was read up to its first record after the range; select \"Include late records\" to read further."
                    }
                }
                @if !is_over { div.progress { progress max="100" value=(percent) aria-label="Share of the range searched" {} (percent) " %" } }
            }
            ul.read-problems #search-problems { (problem_items(problems)) }
            @if !is_over {
                div.controls #search-controls {
                    a.button #search-continue href=(continuation(query, request, cursor)) { "Continue" }
                    button #search-stop type="button" hidden { "Stop" }
                    span.faint #search-note role="status" {}
                }
            }
        }
    }
}
