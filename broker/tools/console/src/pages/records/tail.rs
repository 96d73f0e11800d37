//! Follows a topic. Each response has the newest records since the position in its URL, and links to the next position.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_kafka_client::{ConsumedRecord, Topic};
use maud::{Markup, html};

use super::browse::rank;
use super::cursor::numbers;
use super::filter::{self, Filter, Verdict};
use super::rows::{ROWS, Renderer, TopRows, problem_items, records_table};
use super::scan::{Flow, Ranges, Scan, Sink};
use super::{PageContext, PageError, TAIL, checkbox, problem, selected_partitions};
use crate::fields::link;
use crate::format::count;

/// The URL holds a position for each partition.
const MAX_PARTITIONS: usize = 256;
const UPDATE_LIMIT: Duration = Duration::from_secs(1);
/// The offsets that one update reads with a filter, and without one. A tail that is further behind skips ahead.
const FILTERED_BACKLOG: i64 = 50_000;
const UNFILTERED_BACKLOG: i64 = 500;

struct Newest {
    renderer: Renderer,
    filter: Filter,
    by_offset: bool,
    top: TopRows,
    matched: usize,
    undecoded: usize,
}

impl Sink for Newest {
    fn accept(&mut self, record: &ConsumedRecord) -> Flow {
        match self.filter.check(record, &self.renderer.decoder) {
            Verdict::No => {}
            Verdict::Unknown => self.undecoded += 1,
            Verdict::Yes => {
                self.matched += 1;
                self.top.offer(rank(record, true, self.by_offset), || self.renderer.row(record));
            }
        }
        Flow::Continue
    }
}

pub(super) async fn show(context: &PageContext<'_>, topic: &Topic) -> Result<Markup, PageError> {
    let query = &context.query;
    let result = match (selected_partitions(topic, query.text("partitions")), Filter::new(query)) {
        (Err(error), _) | (_, Err(error)) => problem(&error),
        (Ok(partitions), Ok(filter)) => html! {
            @if partitions.len() > MAX_PARTITIONS {
                p { "Following only the first " (MAX_PARTITIONS) " of " (count(partitions.len())) " partitions. Select others under Partitions." }
            }
            (update(context, topic, &partitions[..partitions.len().min(MAX_PARTITIONS)], filter).await?)
        },
    };
    Ok(html! {
        form.record-filter.sheet method="get" action=(link(TAIL, &[])) {
            input type="hidden" name="name" value=(topic.name);
            (filter::fields(query))
            div.choices { (filter::case_field(query)) (checkbox(query, "committed", "Committed records only")) }
            button.first { "Apply filter" }
        }
        (result)
    })
}

/// The ranges to read, with at most about `backlog` offsets, and the number of skipped offsets. A new partition starts at its end.
fn catch_up(extents: &Ranges, positions: &BTreeMap<i32, i64>, backlog: i64) -> (Ranges, i64) {
    let position = |index: &i32, end: i64| positions.get(index).map_or(end, |next| end.min(*next));
    let mut ranges: Ranges =
        extents.iter().map(|(index, it)| (*index, position(index, it.end)..it.end)).collect();
    let behind: i64 = ranges.values().map(|range| range.end - range.start).sum();
    let active = ranges.values().filter(|range| !range.is_empty()).count().max(1) as i64;
    let share = if behind > backlog { (backlog / active).max(1) } else { backlog };
    let mut skipped = 0;
    for (index, range) in &mut ranges {
        let start = range.start.max(range.end - share).max(extents[index].start);
        skipped += start - range.start;
        range.start = start;
    }
    (ranges, skipped)
}

async fn update(
    context: &PageContext<'_>,
    topic: &Topic,
    partitions: &[i32],
    filter: Filter,
) -> Result<Markup, PageError> {
    let query = &context.query;
    let position = |part| numbers(part).and_then(|[index, next]| Some((i32::try_from(index).ok()?, next)));
    let mut positions: BTreeMap<_, _> = query.text("cursor").split('_').filter_map(position).collect();
    positions.retain(|index, _| partitions.contains(index));
    let mut scan = Scan::new(context, topic, query.given("committed").is_some(), UPDATE_LIMIT).await;
    let backlog = if filter::is_empty(query) { UNFILTERED_BACKLOG } else { FILTERED_BACKLOG };
    let (ranges, skipped) = catch_up(&scan.extents(partitions).await?, &positions, backlog);
    let renderer = Renderer::new(context, &topic.name);
    let sink = Newest {
        renderer,
        filter,
        by_offset: partitions.len() == 1,
        top: TopRows::default(),
        matched: 0,
        undecoded: 0,
    };
    let (found, unread) = scan.read(ranges, sink).await?;
    positions.extend(unread.iter().map(|(index, range)| (*index, range.start)));
    let skipped = skipped + found.matched.saturating_sub(ROWS) as i64;
    let cursor =
        positions.iter().map(|(index, next)| format!("{index}.{next}")).collect::<Vec<_>>().join("_");
    let kept = ["name", "partitions", "committed"].into_iter().chain(filter::FIELDS);
    let fields = kept.map(|name| (name, query.text(name))).chain([("cursor", cursor.as_str())]);
    let next = link(TAIL, &fields.filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>());
    Ok(html! {
        div.sheet.notice #tail data-next=(next) data-skipped=(skipped) data-undecoded=(found.undecoded) {
            div.controls {
                a.button #tail-next href=(next) { "Show newer records" }
                button #tail-pause type="button" aria-pressed="false" hidden { "Pause" }
                span #tail-state role="status" {}
                b.warn #tail-skipped { @if skipped > 0 { "Skipped " (count(skipped)) " records to keep up." } }
                b.warn #tail-undecoded { @if found.undecoded > 0 { (count(found.undecoded)) " records could not be decoded for the filter." } }
            }
            ul.read-problems #tail-problems { (problem_items(&scan.problems)) }
        }
        div.sheet #records hidden[found.top.0.is_empty()] { (records_table(context, &topic.name, found.top.0.values())) }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_starts_at_the_end_and_counts_what_it_skips() {
        let extents = Ranges::from([(0, 0..1000), (1, 40..50), (2, 0..7)]);
        let follow = |positions: &[(i32, i64)]| catch_up(&extents, &positions.iter().copied().collect(), 100);
        assert_eq!(follow(&[(0, 910), (1, 99)]), (Ranges::from([(0, 910..1000), (1, 50..50), (2, 7..7)]), 0));
        assert_eq!(follow(&[(0, 0), (1, 30)]), (Ranges::from([(0, 950..1000), (1, 40..50), (2, 7..7)]), 960));
    }
}
