//! The pages that browse, search, follow, show and produce the records of a topic.
//!
//! ```text
//!   browse, search, tail, record, download ──> scan ── fetch (async) ──> blocking thread: decompress ──> Sink: filter, decode, render
//! ```
//!
//! The node keeps no state between requests. A search or tail carries its position in the URL, and the script requests the next step.

mod browse;
mod content;
mod cursor;
mod download;
mod filter;
mod json;
mod json_field;
mod needle;
mod produce;
mod record;
mod rows;
mod scan;
mod search;
mod tail;

use aquifer_kafka_client::Topic;
use hyper::Method;
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError, topic};
use crate::fields::{Fields, link};
use crate::format::ungrouped;
use crate::layout::{Page, Section, instead_of_form};

pub(super) use record::next_record;

/// Requests that read records concurrently. Each holds one round of fetch responses; further requests wait.
pub(crate) const MOST_READERS: usize = 2;

const BROWSE: &str = "topic/records";
const SEARCH: &str = "topic/records/search";
const TAIL: &str = "topic/records/tail";
const RECORD: &str = "topic/records/record";
const DOWNLOAD: &str = "topic/records/download";
const PRODUCE: &str = "topic/records/produce";

/// Answers a request for a page below `topic/records`.
pub(super) async fn route(
    context: &PageContext<'_>,
    method: &Method,
    page: &str,
    form: &Fields,
) -> Result<Outcome, PageError> {
    match (method, page) {
        (&Method::GET, BROWSE | SEARCH | TAIL | RECORD | DOWNLOAD | PRODUCE) => {}
        (&Method::POST, PRODUCE) if context.user.is_some() => {}
        (_, BROWSE | SEARCH | TAIL | RECORD | DOWNLOAD | PRODUCE) => return Err(PageError::Method),
        _ => return Err(PageError::Unknown),
    }
    let topic = topic::found(context).await?;
    let (title, body) = match page {
        BROWSE => ("records", Box::pin(browse::show(context, &topic)).await?),
        SEARCH => ("search", Box::pin(search::show(context, &topic)).await?),
        TAIL => ("live tail", Box::pin(tail::show(context, &topic)).await?),
        RECORD => ("record", Box::pin(record::show(context, &topic)).await?),
        DOWNLOAD => return Box::pin(download::send(context, &topic)).await,
        _ if context.user.is_none() => {
            ("produce", instead_of_form("produce records", &format!("produce {}", topic.name)))
        }
        _ if method == Method::GET => ("produce", produce::form(context, &topic, form, None)),
        _ => match Box::pin(produce::send(context, &topic, form)).await {
            Ok(done) => return Ok(done),
            Err(error) => ("produce", produce::form(context, &topic, form, Some(&error))),
        },
    };
    let modes = [(BROWSE, "Browse"), (SEARCH, "Search"), (TAIL, "Live tail"), (PRODUCE, "Produce")];
    let body = html! {
        (topic::head(&topic.name, BROWSE))
        nav.modes aria-label="Record tools" {
            @for (address, name) in modes {
                a href=(link(address, &[("name", &topic.name)])) aria-current=[(address == page).then_some("page")] { (name) }
            }
        }
        (body)
    };
    Ok(Outcome::Page(Page { title: format!("{}: {title}", topic.name), section: Section::Topics, body }))
}

/// A labelled text field that keeps its submitted value.
pub(super) fn input(fields: &Fields, name: &str, label: &str, placeholder: &str) -> Markup {
    html! {
        div.field {
            label for=(name) { (label) }
            input id=(name) name=(name) value=(fields.text(name)) placeholder=(placeholder) autocapitalize="off" spellcheck="false";
        }
    }
}

pub(super) fn select(fields: &Fields, name: &str, label: &str, choices: &[(&str, &str)]) -> Markup {
    html! {
        div.field {
            label for=(name) { (label) }
            select id=(name) name=(name) {
                @for (value, text) in choices { option value=(value) selected[*value == fields.text(name)] { (text) } }
            }
        }
    }
}

fn checkbox(fields: &Fields, name: &str, label: &str) -> Markup {
    html! { label.choice { input id=(name) type="checkbox" name=(name) checked[fields.given(name).is_some()]; (label) } }
}

pub(super) fn problem(text: &str) -> Markup {
    html! { div.sheet.notice.bad role="alert" { p.data { (text) } } }
}

fn record_link(topic: &str, partition: i32, offset: i64) -> String {
    link(RECORD, &[("name", topic), ("partition", &partition.to_string()), ("offset", &offset.to_string())])
}

/// The partitions that a list such as `0-9, 12` selects, in ascending order. An empty list selects all.
fn selected_partitions(topic: &Topic, list: &str) -> Result<Vec<i32>, String> {
    const MAX_RANGES: usize = 100;
    let mut ranges = Vec::new();
    for part in list.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let known = |text: &str| {
            ungrouped(text).parse::<i32>().ok().filter(|index| topic.partition(*index).is_some())
        };
        match (known(first), known(last)) {
            (Some(first), Some(last)) if first <= last && ranges.len() < MAX_RANGES => {
                ranges.push(first..=last);
            }
            _ => {
                let last = topic.partitions.len().saturating_sub(1);
                return Err(format!(
                    "'{part}' is not valid: list at most {MAX_RANGES} partitions or ranges within 0-{last}"
                ));
            }
        }
    }
    let all = topic.partitions.iter().map(|partition| partition.index);
    Ok(all.filter(|index| ranges.is_empty() || ranges.iter().any(|range| range.contains(index))).collect())
}
