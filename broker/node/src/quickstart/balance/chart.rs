//! Draws a run as an SVG line chart.
//!
//! The background is transparent and all colors are mid-tones, so that the chart is legible on light and dark pages.

use std::collections::BTreeSet;

use super::timeline::{Event, Timeline};

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 380.0;
/// The edges of the plot area.
const LEFT: f64 = 44.0;
const RIGHT: f64 = WIDTH - 16.0;
const TOP: f64 = 96.0;
const BOTTOM: f64 = HEIGHT - 28.0;
/// The labels of events are stacked above the plot area in rows of this height.
const ROW_HEIGHT: f64 = 17.0;
const ROWS: usize = 3;
/// An upper estimate of the width of a label's character.
const CHARACTER_WIDTH: f64 = 7.5;
/// The distance between grid lines, in bytes per second.
const RATE_STEP: f64 = 0.5e6;
const SECONDS_STEP: usize = 10;

const GRAY: &str = "#787f89";
const BROKER_COLORS: [&str; 4] = ["#e0592a", "#2f81f7", "#1f9d6b", "#b062d6"];

/// Maps times and rates to coordinates.
struct Scale {
    seconds: f64,
    /// The number of grid lines above zero.
    rate_steps: u32,
}

impl Scale {
    fn of(timeline: &Timeline) -> Self {
        let times = timeline.samples.iter().map(|sample| sample.at);
        let seconds = times.chain(timeline.events.iter().map(|event| event.at)).fold(1.0, f64::max);
        let rates = timeline.samples.iter().flat_map(|sample| sample.rates.values().copied());
        Self { seconds, rate_steps: (rates.fold(RATE_STEP, f64::max) / RATE_STEP).ceil() as u32 }
    }

    fn x(&self, at: f64) -> f64 {
        LEFT + (RIGHT - LEFT) * at / self.seconds
    }

    fn y(&self, rate: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * rate / (f64::from(self.rate_steps) * RATE_STEP)
    }
}

/// The SVG document. The labels of events must not contain markup characters.
pub(super) fn svg(timeline: &Timeline) -> String {
    let scale = Scale::of(timeline);
    let mut elements = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}" role="img" font-family="Helvetica,Arial,sans-serif" font-size="13" fill="{GRAY}">"#
        ),
        "<title>The load of each broker during a run of aquifer demo balance</title>".to_owned(),
        r#"<text x="12" y="22" font-size="15" font-weight="bold">Load per broker (MB/s written)</text>"#
            .to_owned(),
    ];
    elements.extend(axes(&scale));
    elements.extend(markers(&timeline.events, &scale));
    elements.extend(curves(timeline, &scale));
    elements.push("</svg>\n".to_owned());
    elements.join("\n")
}

fn axes(scale: &Scale) -> Vec<String> {
    let rates = (0..=scale.rate_steps).map(|step| {
        let rate = f64::from(step) * RATE_STEP;
        let y = scale.y(rate);
        format!(
            r#"<path d="M{LEFT} {y:.0}H{RIGHT}" stroke="{GRAY}" opacity=".3"/><text x="{}" y="{:.0}" text-anchor="end">{:.1}</text>"#,
            LEFT - 8.0,
            y + 4.0,
            rate / 1e6
        )
    });
    let times = (0..=scale.seconds as u32).step_by(SECONDS_STEP).map(|second| {
        let x = scale.x(second.into());
        format!(r#"<text x="{x:.0}" y="{}" text-anchor="middle">{second} s</text>"#, BOTTOM + 19.0)
    });
    rates.chain(times).collect()
}

/// A vertical line for each event, latest first. Its label is above the lines of later events, so that no line
/// crosses a label.
fn markers(events: &[Event], scale: &Scale) -> Vec<String> {
    let mut events: Vec<&Event> = events.iter().collect();
    events.sort_by(|a, b| b.at.total_cmp(&a.at));
    let mut row_starts = [f64::INFINITY; ROWS];
    let marker = |Event { at, label }: &Event| {
        let (x, width) = (scale.x(*at), label.len() as f64 * CHARACTER_WIDTH);
        let start = (x - 3.0).min(WIDTH - width);
        let row = row_starts.iter().rposition(|&next| next < start + width).map_or(0, |row| (row + 1) % ROWS);
        row_starts[row] = start;
        let y = TOP - 8.0 - ROW_HEIGHT * row as f64;
        format!(
            r#"<path d="M{x:.0} {}V{BOTTOM}" stroke="{GRAY}" stroke-dasharray="3 4"/><text x="{start:.0}" y="{y}">{label}</text>"#,
            y + 4.0
        )
    };
    events.into_iter().map(marker).collect()
}

/// A curve and an entry of the legend for each broker.
fn curves(timeline: &Timeline, scale: &Scale) -> Vec<String> {
    let nodes: BTreeSet<u32> =
        timeline.samples.iter().flat_map(|sample| sample.rates.keys().copied()).collect();
    let curve = |(index, node): (usize, &u32)| {
        let points = timeline.samples.iter().filter_map(|sample| {
            Some(format!("{:.0},{:.0}", scale.x(sample.at), scale.y(*sample.rates.get(node)?)))
        });
        let color = BROKER_COLORS[index % BROKER_COLORS.len()];
        let legend = RIGHT - 92.0 * (nodes.len() - index) as f64;
        format!(
            r#"<g fill="none" stroke="{color}" stroke-width="2.5" stroke-linejoin="round"><polyline points="{}"/><path d="M{} 17h16"/></g><text x="{}" y="22" fill="{color}">broker {node}</text>"#,
            points.collect::<Vec<_>>().join(" "),
            legend + 16.0,
            legend + 38.0
        )
    };
    nodes.iter().enumerate().map(curve).collect()
}

#[cfg(test)]
mod tests {
    use super::super::timeline::Sample;
    use super::*;

    #[test]
    fn a_broker_is_drawn_from_its_first_sample() {
        let samples = vec![
            Sample { at: 0.0, rates: [(1, 1e6)].into() },
            Sample { at: 20.0, rates: [(1, 0.5e6), (2, 0.0)].into() },
        ];
        let svg = svg(&Timeline { samples, ..Timeline::default() });
        let middle = (TOP + BOTTOM) / 2.0;
        assert!(svg.contains(&format!(r#"points="{LEFT},{TOP} {RIGHT},{middle}""#)), "{svg}");
        assert!(svg.contains(&format!(r#"points="{RIGHT},{BOTTOM}""#)), "{svg}");
        assert!(svg.contains(">broker 2<") && svg.contains(">20 s<"), "{svg}");
    }

    #[test]
    fn labels_of_close_events_are_in_different_rows() {
        let events = [10.0, 11.0, 40.0].map(|at| Event { at, label: "8 moves".to_owned() });
        let markers = markers(&events, &Scale { seconds: 60.0, rate_steps: 1 });
        let rows: Vec<_> =
            markers.iter().map(|marker| marker.split_once(" y=").expect("a label").1).collect();
        assert!(rows[0] == rows[1] && rows[1] != rows[2], "{rows:?}");
    }

    #[test]
    fn a_run_without_traffic_has_finite_coordinates() {
        let samples = vec![Sample { at: 0.0, rates: [(1, 0.0)].into() }];
        assert!(!svg(&Timeline { samples, ..Timeline::default() }).contains("NaN"));
    }
}
