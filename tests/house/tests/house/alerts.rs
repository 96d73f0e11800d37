//! The alerts in the manual, in the rules file and in its tests are the same, and use metrics that the node exports.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_house::{expect_none, root};

const RULES: &str = "deploy/bare-metal/monitoring/alerts.yml";
const RULE_TESTS: &str = "deploy/bare-metal/monitoring/alerts.test.yml";
const METRICS: &str = "docs/reference/metrics.md";
const MANUAL: &str = "docs/operate/monitoring.md";

/// The metrics of each alert, by the alert's name.
type Alerts = BTreeMap<String, BTreeSet<String>>;

fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

fn metrics(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    words
        .filter(|word| word.starts_with("aquifer_") || word.starts_with("process_"))
        .map(str::to_owned)
        .collect()
}

fn rules() -> Alerts {
    let rule = |text: &str| {
        let (name, rest) = text.split_once('\n').expect("a rule has several lines");
        let (condition, _) = rest.split_once("labels:").expect("a rule has a severity");
        (name.to_owned(), metrics(condition))
    };
    read(RULES).split("- alert: ").skip(1).map(rule).collect()
}

fn documented() -> Alerts {
    let manual = read(MANUAL);
    let table = manual.lines().skip_while(|line| !line.starts_with("| alert |")).skip(2);
    let row = |line: &str| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        (cells[1].trim_matches('`').to_owned(), metrics(cells[2]))
    };
    table.take_while(|line| line.starts_with('|')).map(row).collect()
}

#[test]
fn the_manual_and_the_rules_file_have_the_same_alerts() {
    let (rules, documented) = (rules(), documented());
    assert!(rules.len() > 10, "{rules:?}");
    let names: BTreeSet<_> = rules.keys().chain(documented.keys()).collect();
    let offences: Vec<_> = names
        .into_iter()
        .map(|name| (name, rules.get(name), documented.get(name)))
        .filter(|(_, rule, row)| rule != row)
        .map(|(name, rule, row)| format!("{name}: {rule:?} in {RULES}, {row:?} in {MANUAL}"))
        .collect();
    expect_none("each alert has a rule and a row in the manual, with the same metrics", &offences);
}

#[test]
fn every_alert_fires_in_a_test() {
    let tests = read(RULE_TESTS);
    let untested: Vec<_> =
        rules().into_keys().filter(|name| !tests.contains(&format!("alertname=\"{name}\""))).collect();
    expect_none("alerts that no test expects to fire", &untested);
}

#[test]
fn alerts_use_metrics_that_the_node_exports() {
    // A test of aquifer-daemon keeps this page equal to the definitions of the metrics.
    let exported = metrics(&read(METRICS));
    let unknown: Vec<_> =
        rules().into_values().flatten().filter(|metric| !exported.contains(metric)).collect();
    expect_none("metrics in alerts that no code exports", &unknown);
}
