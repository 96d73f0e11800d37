//! The results of a probe, and their text.

use std::fmt;
use std::time::Duration;

/// What a store can and cannot do, and how fast it is from here.
#[derive(Clone, Debug)]
pub struct ProbeReport {
    /// The store's URL.
    pub url: String,
    /// The checks, in order. If the first check fails, the others are skipped.
    pub checks: Vec<Check>,
    /// What was measured.
    pub measurements: Vec<Measurement>,
}

/// One property of a store.
#[derive(Clone, Debug)]
pub struct Check {
    /// What was tried.
    pub name: String,
    /// The result.
    pub outcome: Outcome,
}

impl Check {
    /// Turns a failure into a warning.
    pub(super) fn tolerated(self) -> Self {
        match self.outcome {
            Outcome::Fails(reason) => Self { outcome: Outcome::Limited(reason), ..self },
            _ => self,
        }
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The store behaves as expected.
    Works,
    /// An optional capability is missing. The text explains the consequence.
    Limited(String),
    /// Aquifer cannot use this store; with the reason.
    Fails(String),
}

/// The speed of one workload.
#[derive(Clone, Debug)]
pub struct Measurement {
    /// The workload: `put` or `get`, size and concurrency.
    pub name: String,
    /// How many requests.
    pub requests: usize,
    /// The median latency.
    pub p50: Duration,
    /// The maximum latency.
    pub max: Duration,
    /// The combined throughput, in millions of bytes per second.
    pub megabytes_per_second: f64,
}

impl ProbeReport {
    /// Whether Aquifer can keep its objects here.
    pub fn usable(&self) -> bool {
        !self.checks.iter().any(|check| matches!(check.outcome, Outcome::Fails(_)))
    }
}

impl fmt::Display for ProbeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Store {}\n", self.url)?;
        for check in &self.checks {
            let (mark, detail) = match &check.outcome {
                Outcome::Works => ("ok     ", ""),
                Outcome::Limited(detail) => ("limited", detail.as_str()),
                Outcome::Fails(detail) => ("FAILS  ", detail.as_str()),
            };
            writeln!(f, "  {mark}  {}", check.name)?;
            if !detail.is_empty() {
                writeln!(f, "           {detail}")?;
            }
        }
        if !self.measurements.is_empty() {
            writeln!(f, "\n  {:<28}{:>9}{:>12}{:>12}{:>10}", "", "requests", "p50", "max", "MB/s")?;
        }
        for m in &self.measurements {
            let (p50, max) = (milliseconds(m.p50), milliseconds(m.max));
            writeln!(
                f,
                "  {:<28}{:>9}{p50:>12}{max:>12}{:>10.1}",
                m.name, m.requests, m.megabytes_per_second
            )?;
        }
        match self.usable() {
            true => write!(f, "\nAquifer can use this store."),
            false => write!(f, "\nAquifer cannot use this store: see the checks marked FAILS above."),
        }
    }
}

fn milliseconds(duration: Duration) -> String {
    format!("{:.1} ms", duration.as_secs_f64() * 1e3)
}
