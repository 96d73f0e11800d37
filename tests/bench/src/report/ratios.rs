//! The chart of the group `production`: Aquifer's medians relative to Kafka's, as horizontal bars.

use std::fmt::Write;

use crate::figures::Metric;
use crate::outcome::Outcome;
use crate::plot::{GREY, text};
use crate::scenario::{Goal, Scenario};
use crate::table::production;

pub(super) const FILE: &str = "production.svg";
pub(super) const TITLE: &str = "Aquifer relative to Apache Kafka: bars to the right of 1 are better";

const WIDTH: f64 = 860.0;
const TOP: f64 = 56.0;
const ROW: f64 = 20.0;
const BAR: f64 = 13.0;
/// The right edges of the two text columns.
const LABELS: f64 = 260.0;
const VALUES: f64 = 370.0;
/// The position of the ratio 1, and the width of a factor of two.
const CENTRE: f64 = 615.0;
const DOUBLING: f64 = 60.0;
/// Longer bars are cut off. Their labels still show the ratio.
const MAX_DOUBLINGS: i32 = 3;
/// Both colours have enough contrast on white and on dark pages, also for colour-blind readers.
const BETTER: &str = "#2f8fd6";
const WORSE: &str = "#d55e00";

/// The sections of the chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Section {
    Throughput,
    Cpu,
    Latency,
    Memory,
}

impl Section {
    const ALL: [Self; 4] = [Self::Throughput, Self::Cpu, Self::Latency, Self::Memory];

    fn heading(self) -> &'static str {
        match self {
            Self::Throughput => "Throughput, MB/s",
            Self::Cpu => "Broker CPU seconds per GB",
            Self::Latency => "Acknowledgement latency, ms",
            Self::Memory => "Peak memory of a node, MB",
        }
    }

    /// The figure that the section shows for a scenario, if it shows the scenario.
    fn metric(self, scenario: &Scenario) -> Option<Metric> {
        let is_bulk = scenario.about() == Metric::Throughput;
        let limits_memory = |goal: &Goal| goal.metric() == Metric::PeakMemory;
        match self {
            Self::Throughput => is_bulk.then_some(Metric::Throughput),
            Self::Cpu => is_bulk.then_some(Metric::BrokerCpu),
            Self::Latency => {
                Some(scenario.about()).filter(|it| matches!(it, Metric::LatencyP50 | Metric::LatencyP99))
            }
            Self::Memory => scenario.goals.iter().any(limits_memory).then_some(Metric::PeakMemory),
        }
    }
}

#[derive(Debug)]
struct Bar {
    label: &'static str,
    metric: Metric,
    aquifer: f64,
    kafka: f64,
}

impl Bar {
    /// Above 1 if Aquifer is better.
    fn ratio(&self) -> f64 {
        if self.metric.more_is_better() { self.aquifer / self.kafka } else { self.kafka / self.aquifer }
    }

    fn draw(&self, svg: &mut String, baseline: f64) {
        let quantile = match self.metric {
            Metric::LatencyP50 => ", p50",
            Metric::LatencyP99 => ", p99",
            _ => "",
        };
        text(svg, LABELS, baseline, "end", &format!("{}{quantile}", self.label));
        let values = format!("{} / {}", self.metric.show(self.aquifer), self.metric.show(self.kafka));
        text(svg, VALUES, baseline, "end", &values);
        let ratio = self.ratio();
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
}

/// The horizontal position of a ratio on the logarithmic axis.
fn position(ratio: f64) -> f64 {
    let limit = f64::from(MAX_DOUBLINGS);
    CENTRE + ratio.log2().clamp(-limit, limit) * DOUBLING
}

fn bars(outcome: &Outcome, section: Section) -> Vec<Bar> {
    let bar = |(scenario, label): (&Scenario, &'static str)| {
        let metric = section.metric(scenario)?;
        let median =
            |system| outcome.medians(scenario.name, system)?.get(metric).filter(|value| *value > 0.0);
        let (aquifer, kafka) = (median(scenario.layout.ours())?, median(scenario.layout.kafka())?);
        Some(Bar { label, metric, aquifer, kafka })
    };
    production::members().filter_map(bar).collect()
}

/// The chart, or `None` if the run measured no scenario of the group on both systems.
pub(super) fn svg(outcome: &Outcome) -> Option<String> {
    let (mut rows, mut baseline) = (String::new(), TOP);
    for section in Section::ALL {
        let bars = bars(outcome, section);
        if bars.is_empty() {
            continue;
        }
        baseline += ROW * 1.4;
        rows.push_str("<g font-weight=\"bold\">\n");
        text(&mut rows, LABELS, baseline, "end", section.heading());
        rows.push_str("</g>\n");
        for bar in bars {
            baseline += ROW;
            bar.draw(&mut rows, baseline);
        }
    }
    if rows.is_empty() {
        return None;
    }
    let height = baseline + 2.0 * ROW;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"13\" fill=\"{GREY}\">\n"
    );
    text(&mut svg, WIDTH / 2.0, 22.0, "middle", TITLE);
    text(&mut svg, VALUES, TOP, "end", "Aquifer / Kafka");
    axis(&mut svg, baseline + 8.0);
    Some(svg + &rows + "</svg>\n")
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

    #[test]
    fn better_is_to_the_right_for_every_metric() {
        let outcome = Outcome::of(&[
            ("produce-1", Aquifer, Metric::Throughput, 400.0),
            ("produce-1", Kafka, Metric::Throughput, 200.0),
            ("cluster-produce-16", AquiferMirrorMinio, Metric::BrokerCpu, 5.0),
            ("cluster-produce-16", KafkaRf3, Metric::BrokerCpu, 20.0),
            ("latency-1000", Aquifer, Metric::LatencyP99, 2.0),
            ("latency-1000", Kafka, Metric::LatencyP99, 1.0),
        ]);
        let ratios = Section::ALL.map(|section| bars(&outcome, section).first().map(Bar::ratio));
        assert_eq!(ratios, [Some(2.0), Some(4.0), Some(0.5), None]);
        let svg = svg(&outcome).unwrap();
        assert_eq!((svg.matches(BETTER).count(), svg.matches(WORSE).count()), (2, 1));
    }

    #[test]
    fn extreme_ratios_stay_inside_the_chart() {
        assert!(position(1e-4) > VALUES && position(1e4) < WIDTH);
    }

    #[test]
    fn a_run_without_kafka_has_no_chart() {
        assert_eq!(svg(&Outcome::of(&[("produce-1", Aquifer, Metric::Throughput, 400.0)])), None);
    }
}
