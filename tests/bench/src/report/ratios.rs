//! The chart of the summary: Aquifer's medians relative to Kafka's, as horizontal bars.

use std::fmt::Write;

use super::summary::{Comparison, Median};
use crate::plot::{GREY, text};

pub(super) const FILE: &str = "production.svg";
pub(super) const TITLE: &str = "Aquifer relative to Apache Kafka: bars to the right of 1 are better";

const WIDTH: f64 = 940.0;
const TOP: f64 = 56.0;
const ROW: f64 = 20.0;
const BAR: f64 = 13.0;
/// The right edges of the two text columns.
const LABELS: f64 = 340.0;
const VALUES: f64 = 450.0;
/// The position of the ratio 1, and the width of a factor of two.
const CENTRE: f64 = 695.0;
const DOUBLING: f64 = 60.0;
/// Longer bars are cut off. Their labels still show the ratio.
const MAX_DOUBLINGS: i32 = 3;
/// Both colours have enough contrast on white and on dark pages, also for colour-blind readers.
const BETTER: &str = "#2f8fd6";
const WORSE: &str = "#d55e00";

/// Above 1 if Aquifer's median is better than Kafka's.
fn advantage(row: &Comparison, kafka: Median) -> f64 {
    let ratio = row.aquifer.value / kafka.value;
    if row.metric.more_is_better() { ratio } else { ratio.recip() }
}

fn bar(svg: &mut String, row: &Comparison, kafka: Median, baseline: f64) {
    text(svg, LABELS, baseline, "end", row.label);
    let values = [row.aquifer, kafka].map(|median| row.metric.show(median.value));
    text(svg, VALUES, baseline, "end", &values.join(" / "));
    let ratio = advantage(row, kafka);
    let end = position(ratio);
    let (colour, anchor, gap) = if ratio >= 1.0 { (BETTER, "start", 5.0) } else { (WORSE, "end", -5.0) };
    let (x, y, width) = (end.min(CENTRE), baseline - BAR + 2.0, (end - CENTRE).abs().max(1.0));
    let _ = writeln!(
        svg,
        "<rect x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{BAR}\" fill=\"{colour}\"/>"
    );
    let digits = if ratio < 0.1 { 3 } else { 2 };
    text(svg, end + gap, baseline, anchor, &format!("{ratio:.digits$}"));
}

/// The horizontal position of a ratio on the logarithmic axis.
fn position(ratio: f64) -> f64 {
    let limit = f64::from(MAX_DOUBLINGS);
    CENTRE + ratio.log2().clamp(-limit, limit) * DOUBLING
}

pub(super) fn svg(comparisons: &[Comparison]) -> String {
    let (mut rows, mut baseline) = (String::new(), TOP + 8.0);
    for (row, kafka) in comparisons.iter().filter_map(|row| Some((row, row.kafka?))) {
        baseline += ROW;
        bar(&mut rows, row, kafka, baseline);
    }
    let height = baseline + 2.0 * ROW;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"13\" fill=\"{GREY}\">\n"
    );
    text(&mut svg, WIDTH / 2.0, 22.0, "middle", TITLE);
    text(&mut svg, VALUES, TOP, "end", "Aquifer / Kafka");
    axis(&mut svg, baseline + 8.0);
    svg + &rows + "</svg>\n"
}

/// A vertical line at each power of two, labelled at both ends.
fn axis(svg: &mut String, bottom: f64) {
    for doublings in -MAX_DOUBLINGS..=MAX_DOUBLINGS {
        let (x, top) = (position(2f64.powi(doublings)), TOP + 8.0);
        let opacity = if doublings == 0 { 1.0 } else { 0.25 };
        let _ = writeln!(
            svg,
            "<line x1=\"{x}\" y1=\"{top}\" x2=\"{x}\" y2=\"{bottom}\" stroke=\"{GREY}\" stroke-opacity=\"{opacity}\"/>"
        );
        let factor = 1 << doublings.abs();
        let label = if doublings < 0 { format!("1/{factor}") } else { factor.to_string() };
        for y in [TOP, bottom + 16.0] {
            text(svg, x, y, "middle", &label);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::System::{Aquifer, AquiferMirrorMinio, Kafka, KafkaRf3};
    use crate::figures::Metric;
    use crate::outcome::Outcome;
    use crate::report::summary::comparisons;

    #[test]
    fn better_is_to_the_right_for_every_metric() {
        let outcome = Outcome::of(&[
            ("produce-idempotent", Aquifer, Metric::Throughput, 400.0),
            ("produce-idempotent", Kafka, Metric::Throughput, 200.0),
            ("cluster-produce-36", AquiferMirrorMinio, Metric::BrokerCpu, 5.0),
            ("cluster-produce-36", KafkaRf3, Metric::BrokerCpu, 20.0),
            ("latency-1000", Aquifer, Metric::LatencyP99, 2.0),
            ("latency-1000", Kafka, Metric::LatencyP99, 1.0),
        ]);
        let rows = comparisons(&[outcome]);
        let advantages: Vec<_> = rows.iter().map(|row| advantage(row, row.kafka.unwrap())).collect();
        assert_eq!(advantages, [4.0, 2.0, 0.5]);
        let svg = svg(&rows);
        assert_eq!((svg.matches(BETTER).count(), svg.matches(WORSE).count()), (2, 1));
    }

    #[test]
    fn extreme_ratios_stay_inside_the_chart() {
        assert!(position(1e-4) > VALUES && position(1e4) < WIDTH);
    }

    #[test]
    fn a_run_without_kafka_has_no_bars() {
        let outcome = Outcome::of(&[("produce-idempotent", Aquifer, Metric::Throughput, 400.0)]);
        assert!(comparisons(&[outcome]).is_empty());
    }
}
