//! Renders time series as SVG line charts.

pub(crate) mod axes;

use std::fmt::Write as _;

use maud::{Markup, html};

use crate::format::Unit;

/// The size in SVG units. The page scales the drawing.
const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 200.0;
/// A line is interrupted if data is missing for more than this multiple of the next value's duration.
const GAP: i64 = 2;

/// The number of line colors in the style sheet.
pub(crate) const COLORS: usize = 8;

/// A value over time.
pub(crate) struct Line {
    pub(crate) name: String,
    /// The start and the end of each interval in milliseconds since 1970, and its value; oldest first.
    pub(crate) values: Vec<(i64, i64, Option<f64>)>,
}

/// Lines that share one scale.
pub(crate) struct Chart {
    pub(crate) title: &'static str,
    pub(crate) unit: Unit,
    pub(crate) lines: Vec<Line>,
    /// The time range, in milliseconds since 1970.
    pub(crate) time: (i64, i64),
}

impl Chart {
    /// Draws the lines, and fills the area below the first line.
    pub(crate) fn draw(&self) -> Markup {
        self.figure(true, &[])
    }

    /// Draws lines that are equally important.
    pub(crate) fn draw_unfilled(&self) -> Markup {
        self.figure(false, &[])
    }

    /// Like [`draw`](Self::draw), and shades the times for which the lines lack some brokers.
    pub(crate) fn draw_incomplete(&self, times: &[(i64, i64)]) -> Markup {
        self.figure(true, times)
    }

    fn figure(&self, fills_first: bool, shaded: &[(i64, i64)]) -> Markup {
        let values = self.lines.iter().flat_map(|line| &line.values).filter_map(|(.., value)| *value);
        let most = scale(self.unit, values).max(axes::smallest_step(self.unit));
        let (from, to) = self.time;
        html! {
            figure.chart {
                figcaption {
                    strong { (self.title) }
                    span.legend {
                        @for (line, number) in self.lines.iter().zip(1..) {
                            span { i class={ "key key-" (number) } aria-hidden="true" {} (line.name) " " b { (self.last(line)) } }
                        }
                    }
                }
                div.plot data-unit=(self.unit.name()) data-most=(most) data-from=(from) data-to=(to) {
                    svg viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) preserveAspectRatio="none" role="img" aria-label=(self.summary()) {
                        @for &(begin, end) in shaded {
                            rect.incomplete x=(format!("{:.1}", self.x(begin))) width=(format!("{:.1}", self.x(end) - self.x(begin))) height=(HEIGHT) {}
                        }
                        @for (line, number) in self.lines.iter().zip(1..) {
                            @let runs = self.runs(line, most);
                            @if fills_first && number == 1 { path.area d=(area(&runs)) {} }
                            path class={ "line line-" (number) } d=(path(&runs)) data-name=(line.name) {}
                        }
                    }
                    (axes::draw(self.unit, most, self.time))
                }
                div.axis-title { "Time in " (axes::zone()) }
            }
        }
    }

    fn x(&self, at: i64) -> f64 {
        let (from, to) = self.time;
        (at.clamp(from, to) - from) as f64 / (to - from).max(1) as f64 * WIDTH
    }

    fn last(&self, line: &Line) -> String {
        let last = line.values.iter().rev().find_map(|(.., value)| *value);
        last.map_or_else(|| "–".to_owned(), |value| self.unit.text(value))
    }

    /// A text alternative for screen readers.
    fn summary(&self) -> String {
        let mut text = self.title.to_owned();
        for line in &self.lines {
            let most = line.values.iter().filter_map(|(.., value)| *value).reduce(f64::max);
            let most = most.map_or_else(|| "–".to_owned(), |value| self.unit.text(value));
            let _ = write!(text, "; {}: current {}, maximum {most}", line.name, self.last(line));
        }
        text
    }

    /// The continuous parts of a line. A value spans its whole interval, so that even a single value is visible.
    fn runs(&self, line: &Line, most: f64) -> Vec<Run> {
        let x = |at: i64| self.x(at);
        let mut runs: Vec<Run> = Vec::new();
        let mut before = None;
        for &(begin, at, value) in &line.values {
            let Some(value) = value else {
                before = None;
                continue;
            };
            let y = HEIGHT - value.clamp(0.0, most) / most * HEIGHT;
            let goes_on = before.is_some_and(|before| begin - before <= (at - begin) * GAP);
            match runs.last_mut().filter(|_| goes_on) {
                Some(run) => run.push((x(at), y)),
                None => runs.push(vec![(x(begin), y), (x(at), y)]),
            }
            before = Some(at);
        }
        runs
    }
}

/// Points that a line connects.
type Run = Vec<(f64, f64)>;

fn path(runs: &[Run]) -> String {
    let mut path = String::new();
    for run in runs {
        for (number, (x, y)) in run.iter().enumerate() {
            let _ = write!(path, "{}{x:.1} {y:.1}", if number == 0 { 'M' } else { 'L' });
        }
    }
    path
}

/// The path of the area below a line.
fn area(runs: &[Run]) -> String {
    let mut path = String::new();
    for run in runs {
        let (first, last) = (run[0].0, run[run.len() - 1].0);
        let _ = write!(path, "M{first:.1} {HEIGHT}");
        for (x, y) in run {
            let _ = write!(path, "L{x:.1} {y:.1}");
        }
        let _ = write!(path, "L{last:.1} {HEIGHT}Z");
    }
    path
}

/// The top of the value axis: a round number in this unit that no value exceeds.
fn scale(unit: Unit, values: impl Iterator<Item = f64>) -> f64 {
    let most = values.fold(0.0, f64::max);
    if most <= 0.0 {
        return 1.0;
    }
    let (power, steps) = match unit {
        Unit::Bytes | Unit::BytesPerSecond => (2_f64.powf(most.log2().floor()), [1.0, 1.25, 1.5, 2.0]),
        Unit::Records | Unit::PerSecond | Unit::Seconds => {
            (10_f64.powf(most.log10().floor()), [1.0, 2.0, 5.0, 10.0])
        }
    };
    steps.into_iter().map(|step| power * step).find(|bound| *bound >= most).unwrap_or(most)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_has_gaps_where_nothing_is_known() {
        let values =
            [(0, Some(1.0)), (10, Some(2.0)), (20, None), (30, Some(1.0)), (40, Some(0.0)), (90, Some(2.0))];
        let values = values.map(|(at, value)| (at - 10, at, value));
        let line = Line { name: "a".to_owned(), values: values.to_vec() };
        let chart = Chart { title: "t", unit: Unit::PerSecond, lines: vec![line], time: (0, 100) };
        let runs = chart.runs(&chart.lines[0], 2.0);
        assert_eq!(
            path(&runs),
            "M0.0 100.0L0.0 100.0L100.0 0.0M200.0 100.0L300.0 100.0L400.0 200.0M800.0 0.0L900.0 0.0"
        );
        assert!(area(&runs).ends_with("M800.0 200L800.0 0.0L900.0 0.0L900.0 200Z"));
        assert!(chart.summary().ends_with("a: current 2/s, maximum 2/s"), "{}", chart.summary());
    }

    #[test]
    fn a_line_is_continuous_across_intervals_of_different_lengths() {
        let values = vec![(0, 60, Some(1.0)), (60, 120, Some(1.0)), (120, 130, Some(1.0))];
        let lines = vec![Line { name: "a".to_owned(), values }];
        let chart = Chart { title: "t", unit: Unit::PerSecond, lines, time: (0, 200) };
        assert_eq!(path(&chart.runs(&chart.lines[0], 1.0)), "M0.0 0.0L300.0 0.0L600.0 0.0L650.0 0.0");
    }

    #[test]
    fn the_scale_is_round_and_holds_every_value() {
        let of = |unit, value| scale(unit, [0.0, value].into_iter());
        assert_eq!((of(Unit::Bytes, 5.0), of(Unit::Bytes, 9.0), of(Unit::Bytes, 0.0)), (5.0, 10.0, 1.0));
        assert_eq!((of(Unit::Records, 1900.0), of(Unit::Seconds, 3.0)), (2000.0, 5.0));
        for value in [0.001, 1.0, 7.9, 1e9] {
            for unit in [Unit::BytesPerSecond, Unit::PerSecond] {
                let scale = of(unit, value);
                assert!(scale >= value && scale <= value * 2.5, "{value}: {scale}");
            }
        }
    }
}
