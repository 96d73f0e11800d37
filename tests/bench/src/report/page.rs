use std::fmt::Write;
use std::fs;
use std::path::Path;

use super::{baseline, ratios, summary, tables};
use crate::BenchError;
use crate::broker::System;
use crate::outcome::{Conditions, Outcome};
use crate::plot::{Line, Plot};
use crate::scenario::Curve;
use crate::station::warm_up;
use crate::table::SCENARIOS;

/// The benchmark rewrites only the text between these markers.
const BEGIN: &str = "<!-- measured: begin (written by tests/bench/run, not by hand) -->";
const END: &str = "<!-- measured: end -->";

/// Writes the tables of each run and `appendix` into the page at `path`, and the plots into the same directory.
pub(crate) fn write_page(runs: &[Outcome], appendix: &str, path: &Path) -> Result<(), BenchError> {
    let mut text = String::new();
    if let Some(first) = runs.first() {
        environment(&mut text, &first.conditions);
    }
    for run in runs {
        text += &measured(run, &draw(run, path.parent().unwrap_or(Path::new(".")))?);
    }
    replace_measured(path, &(text + appendix))
}

/// Writes the comparison with Kafka into the page at `path`, and its chart into the same directory.
pub(crate) fn write_summary(runs: &[Outcome], path: &Path) -> Result<(), BenchError> {
    let (rows, chart) = (summary::comparisons(runs), path.with_file_name(ratios::FILE));
    fs::write(&chart, ratios::svg(&rows)).map_err(BenchError::io(format!("write {}", chart.display())))?;
    replace_measured(
        path,
        &format!("\n{}\n![{}]({})\n\n", summary::table(&rows), ratios::TITLE, ratios::FILE),
    )
}

fn replace_measured(path: &Path, measured: &str) -> Result<(), BenchError> {
    let old = fs::read_to_string(path).unwrap_or_else(|_| "# Performance\n".to_owned());
    let page = match (old.split_once(BEGIN), old.split_once(END)) {
        (Some((before, _)), Some((_, after))) => format!("{before}{BEGIN}\n{measured}{END}{after}"),
        _ => format!("{old}\n{BEGIN}\n{measured}{END}\n"),
    };
    fs::write(path, page).map_err(BenchError::io(format!("write {}", path.display())))
}

/// Appends a table whose first row is the heading, and whose first two columns hold names.
fn markdown(text: &mut String, rows: &[Vec<String>]) {
    let _ = writeln!(text, "\n| {} |", rows[0].join(" | "));
    let _ = writeln!(text, "|---|---|{}", "---:|".repeat(rows[0].len() - 2));
    for row in &rows[1..] {
        let _ = writeln!(text, "| {} |", row.join(" | "));
    }
}

fn measured(outcome: &Outcome, plots: &[Curve]) -> String {
    let mut text = String::new();
    for (group, rows) in tables(outcome) {
        let _ = writeln!(text, "\n## {group}\n");
        for scenario in SCENARIOS.iter().filter(|scenario| scenario.group == group) {
            if outcome.rows.iter().any(|row| row.scenario == scenario.name) {
                let _ = writeln!(text, "- `{}`: {}", scenario.name, scenario.what);
            }
        }
        markdown(&mut text, &rows);
        let curves = plots.iter().filter(|curve| curve.group() == group);
        for curve in curves {
            let _ = writeln!(text, "\n![{}]({})", curve.titles()[0], curve.file());
        }
    }
    if let Some((title, rows)) = baseline::table(outcome) {
        let _ = writeln!(text, "\n### {title}");
        markdown(&mut text, &rows);
    }
    for failure in &outcome.failures {
        let _ = writeln!(text, "\nFailed: {failure}.");
    }
    method(&mut text, &outcome.conditions);
    text
}

/// The machine and the software. The JSON results also hold the configuration of each system.
fn environment(text: &mut String, run: &Conditions) {
    let machine = &run.machine;
    let _ = writeln!(
        text,
        "\n## Conditions\n\n| | |\n|---|---|\n| machine | {} × {}, {:.1} GB, Linux {} |\n| disk | {} |",
        machine.processors,
        machine.processor,
        machine.memory_bytes as f64 / 1e9,
        machine.kernel,
        machine.disk,
    );
    let store_disk = machine.store_disk.as_deref().unwrap_or("the same disk");
    let _ = writeln!(text, "| disk of Aquifer's `file://` stores | {store_disk} |");
    for (name, value) in run.versions.iter().chain(&run.client) {
        let _ = writeln!(text, "| {name} | {value} |");
    }
    let _ = writeln!(text, "| warm-up | {} |", warm_up::describe(run.warm_up_seconds));
}

fn method(text: &mut String, run: &Conditions) {
    let Conditions { command, repeats, date, notes, .. } = run;
    let _ = match repeats {
        1 => writeln!(text, "\nOne measurement from {date}."),
        _ => {
            writeln!(text, "\nMedians of {repeats} measurements from {date}, with the ranges in parentheses.")
        }
    };
    if let Some(bytes) = run.load_bytes {
        let _ = writeln!(text, "A load ends early after {:.1} GB, including its ramp.", bytes as f64 / 1e9);
    }
    let _ = writeln!(text, "\n```sh\n{command}\n```");
    for note in notes {
        let _ = writeln!(text, "\nNote: {note}.");
    }
}

/// Draws each curve that has two points on some system; gives those that were drawn.
fn draw(outcome: &Outcome, directory: &Path) -> Result<Vec<Curve>, BenchError> {
    let mut drawn = Vec::new();
    for curve in Curve::ALL {
        let lines: Vec<Line> =
            System::ALL.iter().filter_map(|system| points(outcome, curve, *system)).collect();
        if lines.is_empty() {
            continue;
        }
        let path = directory.join(curve.file());
        let svg = Plot { titles: curve.titles(), lines }.svg();
        fs::write(&path, svg).map_err(BenchError::io(format!("write {}", path.display())))?;
        drawn.push(curve);
    }
    Ok(drawn)
}

fn points(outcome: &Outcome, curve: Curve, system: System) -> Option<Line> {
    let mut points: Vec<(f64, f64)> = SCENARIOS
        .iter()
        .filter_map(|scenario| {
            let (of, x) = scenario.point?;
            let y = outcome.medians(scenario.name, system)?.get(curve.metric())?;
            (of == curve).then_some((x, y))
        })
        .collect();
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    (points.len() > 1).then(|| Line { name: system.name().to_owned(), points })
}
