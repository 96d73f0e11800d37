use serde::{Deserialize, Serialize};

use crate::broker::System;
use crate::figures::{Figures, Metric};
use crate::machine::Machine;

/// The results of one benchmark run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Outcome {
    /// The conditions of the run.
    pub conditions: Conditions,
    /// One for each scenario and system.
    pub rows: Vec<Row>,
    /// The same for the systems that ran the binary of `--baseline`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub baseline: Vec<Row>,
    /// Measurements that failed, with the reason.
    pub failures: Vec<String>,
}

/// The information needed to interpret or reproduce the figures.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Conditions {
    /// When it began, UTC.
    pub date: String,
    /// The command.
    pub command: String,
    /// The machine.
    pub machine: Machine,
    /// Names and versions of the software involved.
    pub versions: Vec<(String, String)>,
    /// Each system's name and its whole configuration.
    pub systems: Vec<(System, String)>,
    /// The load client's options.
    pub client: Vec<(String, String)>,
    /// How often each measurement was taken.
    pub repeats: usize,
    /// Seconds of each measurement.
    pub seconds: f64,
    /// Seconds of load on a single JVM before the first measurement.
    pub warm_up_seconds: f64,
    /// How often an event happens in one measurement of it; 0 where none was measured.
    #[serde(default)]
    pub rounds: usize,
    /// The most bytes that one load may write, if `--store-limit` was given.
    #[serde(default)]
    pub load_bytes: Option<u64>,
    /// Caveats of the run, such as a page cache that could not be dropped.
    pub notes: Vec<String>,
}

/// One scenario on one system.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Row {
    /// The scenario's name.
    pub scenario: String,
    /// The system.
    pub system: System,
    /// The figures of each repeat.
    pub runs: Vec<Figures>,
}

impl Outcome {
    /// A run without results.
    pub(crate) fn new(conditions: Conditions) -> Self {
        Self { conditions, rows: Vec::new(), baseline: Vec::new(), failures: Vec::new() }
    }

    /// The medians of one scenario on one system, if it was measured.
    pub fn medians(&self, scenario: &str, system: System) -> Option<Figures> {
        let row = self.rows.iter().find(|row| row.scenario == scenario && row.system == system)?;
        (!row.runs.is_empty()).then(|| Figures::medians(&row.runs))
    }

    /// The lowest and the highest value among the repeats, if there are at least two.
    pub fn range(&self, scenario: &str, system: System, metric: Metric) -> Option<(f64, f64)> {
        let row = self.rows.iter().find(|row| row.scenario == scenario && row.system == system)?;
        let mut values: Vec<f64> = row.runs.iter().filter_map(|run| run.get(metric)).collect();
        values.sort_by(f64::total_cmp);
        match values[..] {
            [lowest, .., highest] => Some((lowest, highest)),
            _ => None,
        }
    }

    /// A run with one repeat for each of the given figures.
    #[cfg(test)]
    pub(crate) fn of(figures: &[(&str, System, Metric, f64)]) -> Self {
        let conditions = Conditions {
            date: String::new(),
            command: String::new(),
            machine: Machine::here(std::path::Path::new("/"), None),
            versions: Vec::new(),
            systems: Vec::new(),
            client: Vec::new(),
            repeats: 1,
            seconds: 1.0,
            warm_up_seconds: 0.0,
            rounds: 0,
            load_bytes: None,
            notes: Vec::new(),
        };
        let mut outcome = Self::new(conditions);
        for (scenario, system, metric, value) in figures {
            outcome.add(scenario, *system, Figures::default().with(*metric, *value));
        }
        outcome
    }

    /// Adds a caveat, unless it is already present.
    pub fn note(&mut self, note: String) {
        if !self.conditions.notes.contains(&note) {
            self.conditions.notes.push(note);
        }
    }

    /// Adds the figures of one repeat.
    pub fn add(&mut self, scenario: &str, system: System, figures: Figures) {
        add_to(&mut self.rows, scenario, system, figures);
    }

    /// Adds the figures of one repeat with the binary of `--baseline`.
    pub fn add_baseline(&mut self, scenario: &str, system: System, figures: Figures) {
        add_to(&mut self.baseline, scenario, system, figures);
    }
}

fn add_to(rows: &mut Vec<Row>, scenario: &str, system: System, figures: Figures) {
    match rows.iter_mut().find(|row| row.scenario == scenario && row.system == system) {
        Some(row) => row.runs.push(figures),
        None => rows.push(Row { scenario: scenario.to_owned(), system, runs: vec![figures] }),
    }
}
