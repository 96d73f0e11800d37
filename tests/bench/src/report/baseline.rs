//! The comparison with the binary of `--baseline`.

use std::collections::BTreeSet;

use super::NOT_SHOWN;
use crate::figures::{Figures, Metric};
use crate::outcome::{Outcome, Row};

const TITLE: &str = "Ratio to the baseline, and the baseline's median";

/// One row for each scenario and system that both binaries have run. `None` if there is no such row.
pub(super) fn table(outcome: &Outcome) -> Option<(&'static str, Vec<Vec<String>>)> {
    let pair = |row: &Row| Some((outcome.medians(&row.scenario, row.system)?, Figures::medians(&row.runs)));
    let pairs: Vec<_> = outcome.baseline.iter().filter_map(|row| Some((row, pair(row)?))).collect();
    let metrics = pairs.iter().flat_map(|(_, (_, baseline))| baseline.metrics());
    let metrics: BTreeSet<Metric> = metrics.filter(|metric| !NOT_SHOWN.contains(metric)).collect();
    let headings = ["scenario", "system"].into_iter().chain(metrics.iter().map(|metric| metric.heading()));
    let mut rows = vec![headings.map(str::to_owned).collect()];
    for (row, (measured, baseline)) in &pairs {
        let cell = |metric: &Metric| match measured.get(*metric).zip(baseline.get(*metric)) {
            Some((measured, baseline)) if baseline > 0.0 => {
                format!("{:.2} ({})", measured / baseline, metric.show(baseline))
            }
            _ => "–".to_owned(),
        };
        let names = [row.scenario.clone(), row.system.to_string()];
        rows.push(names.into_iter().chain(metrics.iter().map(cell)).collect());
    }
    (!pairs.is_empty()).then_some((TITLE, rows))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::System;

    #[test]
    fn a_figure_is_divided_by_that_of_the_same_system_with_the_baseline() {
        let mut outcome = Outcome::of(&[
            ("produce-1", System::Aquifer, Metric::BrokerCpu, 1.5),
            ("produce-1", System::AquiferMinio, Metric::BrokerCpu, 9.0),
        ]);
        assert!(table(&outcome).is_none());
        outcome.add_baseline("produce-1", System::Aquifer, Figures::default().with(Metric::BrokerCpu, 2.0));
        let (_, rows) = table(&outcome).unwrap();
        assert_eq!(rows[1..], [["produce-1", "aquifer", "0.75 (2.00)"]]);
    }
}
