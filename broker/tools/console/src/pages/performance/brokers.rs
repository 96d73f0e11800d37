//! Charts that combine the histories of all brokers, and the choice of their time range.

use maud::{Markup, html};

use crate::chart::axes::{moment, zone};
use crate::chart::{COLORS, Chart, Line};
use crate::fields::link;
use crate::format::Unit;
use crate::history::cluster::{Combine, Grid, Values};
use crate::host::Gathered;
use crate::pages::PageContext;

const MINUTE_MS: i64 = 60_000;
/// A history that begins this much later than the longest one is reported.
const LATE_MS: i64 = 1000;
/// The ranges that can be chosen, in minutes.
const RANGES: [(i64, &str); 4] = [(15, "15 minutes"), (60, "1 hour"), (180, "3 hours"), (360, "6 hours")];

/// A line's name, and its value in a point.
pub(crate) type Series<P> = (&'static str, fn(&P) -> Option<f64>);

/// The time that the charts of a page cover.
#[derive(Clone, Copy)]
pub(crate) struct Range {
    pub(crate) minutes: i64,
    /// The time range, in milliseconds since 1970.
    pub(crate) time: (i64, i64),
}

impl Range {
    fn new(minutes: i64, now_ms: i64) -> Self {
        Self { minutes, time: (now_ms - minutes * MINUTE_MS, now_ms) }
    }

    pub(crate) fn shortest(now_ms: i64) -> Self {
        Self::new(RANGES[0].0, now_ms)
    }

    pub(crate) fn requested(context: &PageContext<'_>) -> Self {
        let chosen =
            context.query.read("minutes").filter(|minutes| RANGES.iter().any(|(known, _)| known == minutes));
        Self::new(chosen.unwrap_or(RANGES[0].0), context.now_ms)
    }

    /// Links to `page` with each range. They keep the query parameter `field`.
    pub(crate) fn links(self, page: &str, field: Option<(&str, &str)>) -> Markup {
        let to = |minutes: i64| {
            link(page, &[field.as_slice(), &[("minutes", minutes.to_string().as_str())]].concat())
        };
        html! {
            nav.tabs aria-label="Time range" {
                ul {
                    @for (minutes, name) in RANGES {
                        li { a href=(to(minutes)) aria-current=[(minutes == self.minutes).then_some("page")] { (name) } }
                    }
                }
            }
        }
    }
}

/// The points of all brokers.
pub(crate) struct BrokerHistories<P> {
    points: Gathered<Vec<P>>,
    time: (i64, i64),
    interval: fn(&P) -> (i64, i64),
    grid: Grid,
    /// The times for which some brokers have no data.
    incomplete: Vec<(i64, i64)>,
}

impl<P> BrokerHistories<P> {
    /// `any_value` returns a value for each point that has data.
    pub(crate) fn new(
        points: Gathered<Vec<P>>,
        range: Range,
        interval: fn(&P) -> (i64, i64),
        any_value: fn(&P) -> Option<f64>,
    ) -> Self {
        let last_samples = points.responses.values().filter_map(|points| Some(interval(points.last()?).1));
        let grid = Grid::new(range.time, last_samples);
        let mut this = Self { points, time: range.time, interval, grid, incomplete: Vec::new() };
        let mut values = this.values(any_value);
        values.extend(this.points.missing.keys().map(|_| Values::new()));
        this.incomplete = this.grid.incomplete(&values);
        this
    }

    fn values(&self, of: fn(&P) -> Option<f64>) -> Vec<Values> {
        let value = |point: &P| {
            let (begin, end) = (self.interval)(point);
            (begin, end, of(point))
        };
        self.points.responses.values().map(|points| points.iter().map(value).collect()).collect()
    }

    pub(crate) fn chart(&self, title: &'static str, unit: Unit, how: Combine, lines: &[Series<P>]) -> Markup {
        let line = |&(name, of): &Series<P>| Line {
            name: name.to_owned(),
            values: self.grid.combine(&self.values(of), how),
        };
        Chart { title, unit, lines: lines.iter().map(line).collect(), time: self.time }
            .draw_incomplete(&self.incomplete)
    }

    /// A byte rate with one line for each broker. It is omitted for a single broker, and for more brokers than colors.
    pub(crate) fn by_broker(&self, title: &'static str, (_, of): Series<P>) -> Markup {
        if !(2..=COLORS).contains(&self.points.responses.len()) {
            return html! {};
        }
        let lines = self.points.responses.keys().zip(self.values(of));
        let lines = lines.map(|(node, values)| Line { name: format!("broker {node}"), values }).collect();
        Chart { title, unit: Unit::BytesPerSecond, lines, time: self.time }.draw_unfilled()
    }

    /// Names the brokers that the charts lack.
    pub(crate) fn notice(&self) -> Markup {
        if self.incomplete.is_empty() && self.points.missing.is_empty() {
            return html! {};
        }
        let on_time = self.earliest() + LATE_MS;
        let begins = self
            .points
            .responses
            .iter()
            .map(|(node, points)| (node, points.first().map(|first| (self.interval)(first).0)));
        let late: Vec<_> = begins.filter(|(_, begin)| begin.is_none_or(|begin| begin > on_time)).collect();
        html! {
            div.sheet.notice.warn[!self.points.missing.is_empty()] {
                p { "In the shaded periods, the charts do not include all brokers. A broker keeps its history in memory, and loses it when it restarts." }
                @if !(late.is_empty() && self.points.missing.is_empty()) {
                    ul {
                        @for (node, reason) in &self.points.missing { li { "Broker " (node) " is missing: " (reason) "." } }
                        @for (node, begin) in &late {
                            li {
                                "Broker " (node) " has no data "
                                @if let Some(begin) = begin { "before " (moment(*begin)) " " (zone()) "." } @else { "yet." }
                            }
                        }
                    }
                }
            }
        }
    }

    /// When the longest history begins.
    fn earliest(&self) -> i64 {
        let begins =
            self.points.responses.values().filter_map(|points| Some((self.interval)(points.first()?).0));
        begins.min().unwrap_or(self.time.0).max(self.time.0)
    }
}
