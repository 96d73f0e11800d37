//! Formats the results for a terminal and for a documentation page.

mod baseline;
mod goals;
mod page;
mod ratios;
mod summary;

use std::fmt::Write;

use crate::broker::System;
use crate::figures::{Figures, Metric};
use crate::layout::Layout;
use crate::outcome::Outcome;
use crate::scenario::Scenario;
use crate::table::{GROUPS, SCENARIOS};

pub(crate) use page::{write_page, write_summary};

/// Metrics that appear only in the JSON output.
const NOT_SHOWN: [Metric; 2] = [Metric::Counted, Metric::Records];

/// From this utilization on, the shared cores limit a measurement, and its latency is mostly the wait for a core.
const SATURATED_PERCENT: f64 = 90.0;

/// One measurement in one line.
pub(crate) fn line(figures: &Figures) -> String {
    let shown = figures.metrics().filter_map(|metric| {
        let value = figures.get(metric)?;
        Some(format!("{} {}", metric.heading(), metric.show(value)))
    });
    shown.collect::<Vec<_>>().join(", ")
}

/// The scenarios with their goals, by group.
pub(crate) fn list() -> String {
    let mut text = String::new();
    let mut group = "";
    for scenario in SCENARIOS {
        if group != scenario.group {
            group = scenario.group;
            let name = GROUPS.iter().find(|(_, title)| *title == group).map_or("", |(name, _)| *name);
            let _ = writeln!(text, "{name}: {group}");
        }
        let _ = writeln!(text, "  {:24} {}", scenario.name, scenario.what);
        if !scenario.goals.is_empty() {
            let goals: Vec<_> = scenario.goals.iter().map(ToString::to_string).collect();
            let _ = writeln!(text, "  {:24}   goals: {}", "", goals.join("; "));
        }
    }
    text
}

/// Tables of everything that was measured, for a terminal.
pub(crate) fn terminal(outcome: &Outcome) -> String {
    let machine = &outcome.conditions.machine;
    let mut text = format!(
        "\n{} × {}, {:.0} GB, Linux {}, {}\n",
        machine.processors,
        machine.processor,
        machine.memory_bytes as f64 / 1e9,
        machine.kernel,
        machine.disk
    );
    for (name, version) in &outcome.conditions.versions {
        let _ = writeln!(text, "{name}: {version}");
    }
    let goals = Some(("Goals", goals::table(outcome))).filter(|(_, rows)| rows.len() > 1);
    for (group, rows) in tables(outcome).into_iter().chain(baseline::table(outcome)).chain(goals) {
        let widths: Vec<usize> = (0..rows[0].len())
            .map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0))
            .collect();
        let _ = writeln!(text, "\n{group}");
        for row in &rows {
            let cells = row.iter().zip(&widths).enumerate().map(|(at, (cell, width))| {
                // Names to the left, figures to the right.
                if at < 2 { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
            });
            let _ = writeln!(text, "  {}", cells.collect::<Vec<_>>().join("  ").trim_end());
        }
    }
    for note in outcome.conditions.notes.iter().chain(&outcome.failures) {
        let _ = writeln!(text, "note: {note}");
    }
    text
}

/// One table for each group that has results: heading, then a row for each scenario and system.
fn tables(outcome: &Outcome) -> Vec<(&'static str, Vec<Vec<String>>)> {
    let mut groups: Vec<&'static str> = SCENARIOS.iter().map(|scenario| scenario.group).collect();
    // The groups that measure only a cluster of three nodes come first.
    groups.sort_by_cached_key(|group| {
        SCENARIOS.iter().any(|it| it.group == *group && it.layout != Layout::Three)
    });
    groups.dedup();
    groups.into_iter().filter_map(|group| Some((group, table(outcome, group)?))).collect()
}

fn table(outcome: &Outcome, group: &str) -> Option<Vec<Vec<String>>> {
    let scenarios: Vec<&Scenario> = SCENARIOS.iter().filter(|scenario| scenario.group == group).collect();
    let measured: Vec<(&Scenario, System, Figures)> = scenarios
        .into_iter()
        .flat_map(|scenario| System::ALL.map(|system| (scenario, system)))
        .filter_map(|(scenario, system)| Some((scenario, system, outcome.medians(scenario.name, system)?)))
        .collect();
    let mut metrics: Vec<Metric> = measured.iter().flat_map(|(_, _, figures)| figures.metrics()).collect();
    metrics.sort();
    metrics.dedup();
    metrics.retain(|metric| !NOT_SHOWN.contains(metric));
    if metrics.is_empty() {
        return None;
    }
    let mut head = vec!["scenario".to_owned(), "system".to_owned()];
    head.extend(metrics.iter().map(|metric| metric.heading().to_owned()));
    let first_ratio = head.len();
    head.extend(["ratio to Kafka", "ratio to Kafka with TLS"].map(str::to_owned));
    let mut rows = vec![head];
    for (scenario, system, figures) in &measured {
        let mut row = vec![scenario.name.to_owned(), system.name().to_owned()];
        row.extend(metrics.iter().map(|metric| cell(outcome, scenario, *system, figures, *metric)));
        for kafka in [scenario.layout.kafka(), System::KafkaRf3Tls] {
            row.push(throughput_ratio(outcome, scenario, *system, kafka).unwrap_or_default());
        }
        rows.push(row);
    }
    for column in (first_ratio..rows[0].len()).rev() {
        if rows[1..].iter().all(|row| row[column].is_empty()) {
            rows.iter_mut().for_each(|row| _ = row.remove(column));
        }
    }
    Some(rows)
}

/// A median. The scenario's main figure and the total CPU time also show the range of the repeats.
fn cell(outcome: &Outcome, scenario: &Scenario, system: System, medians: &Figures, metric: Metric) -> String {
    let Some(median) = medians.get(metric).map(|median| metric.show(median)) else { return "–".to_owned() };
    if metric == Metric::Busy && medians.get(metric) >= Some(SATURATED_PERCENT) {
        return format!("{median} (saturated)");
    }
    let has_range = metric == scenario.about() || metric == Metric::TotalCpu;
    match outcome.range(scenario.name, system, metric).filter(|_| has_range) {
        Some((lowest, highest)) => format!("{median} ({}–{})", metric.show(lowest), metric.show(highest)),
        None => median,
    }
}

/// The throughput of `system` divided by Kafka's. Times get no ratio: that of an overloaded system grows with the length of the run.
fn throughput_ratio(outcome: &Outcome, scenario: &Scenario, system: System, kafka: System) -> Option<String> {
    let metric = Some(scenario.about()).filter(|metric| metric.more_is_better() && system != kafka)?;
    let median = |system| outcome.medians(scenario.name, system)?.get(metric);
    Some(format!("{:.2}", median(system)? / median(kafka)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_measured_kafka_has_a_column_of_ratios() {
        let outcome = Outcome::of(&[
            ("cluster-produce-16", System::AquiferMirrorHdfs, Metric::Throughput, 60.0),
            ("cluster-produce-16", System::KafkaRf3Tls, Metric::Throughput, 40.0),
        ]);
        let rows = &tables(&outcome)[0].1;
        assert_eq!(rows[0][3..], ["ratio to Kafka with TLS"]);
        assert_eq!(rows[1][3..], ["1.50"]);
    }

    #[test]
    fn only_the_main_figure_shows_its_range() {
        let outcome = Outcome::of(&[
            ("produce-1", System::Aquifer, Metric::Throughput, 300.0),
            ("produce-1", System::Aquifer, Metric::Throughput, 120.0),
            ("produce-1", System::Aquifer, Metric::Throughput, 250.0),
            ("produce-1", System::Aquifer, Metric::BrokerCpu, 1.0),
            ("produce-1", System::Aquifer, Metric::BrokerCpu, 2.0),
            ("produce-1", System::Kafka, Metric::Throughput, 125.0),
        ]);
        let rows = &tables(&outcome)[0].1;
        assert_eq!(rows[1], ["produce-1", "aquifer", "250 (120–300)", "1.50", "2.00"]);
        assert_eq!(rows[2], ["produce-1", "kafka", "125", "–", ""]);
    }
}
