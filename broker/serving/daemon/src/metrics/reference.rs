//! Generates `docs/reference/metrics.md` from the catalog, and checks that the committed page is current.

use std::collections::BTreeSet;
use std::fs;

use prometheus_client::metrics::MetricType;

use super::catalog::{REQUEST_SECONDS, SECTIONS, Section};
use super::encoder::Metric;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/metrics.md");
const REGENERATE: &str = "AQUIFER_REGENERATE=1 cargo test -p aquifer-daemon metrics::reference";

const INTRODUCTION: &str = "# Metrics reference

Every node serves these metrics at `/metrics` on its HTTP port (`http.listen`), in the Prometheus text format 0.0.4.
[Monitoring](../operate/monitoring.md) describes how to scrape them, and lists the alerts.

Counters start at 0 when the process starts. A histogram consists of the series `NAME_bucket`, `NAME_sum` and `NAME_count`.
Its bucket bounds start at 250 µs and double up to 65.536 s.
";

/// The section's metrics. The server's own counters are listed together with its request histogram.
fn metrics(section: &Section) -> Vec<Metric> {
    let mut metrics = Vec::new();
    if section.metrics.iter().any(|metric| metric.name == REQUEST_SECONDS.name) {
        metrics.extend(aquifer_server::Metrics::default().samples().iter().map(Metric::from));
    }
    metrics.extend(section.metrics);
    metrics
}

fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    page += &format!(
        "\nThis page is generated from the metric definitions. To regenerate it, run `{REGENERATE}`.\n"
    );
    for section in SECTIONS {
        page += &format!("\n## {}\n\n{}\n\n", section.title, section.introduction);
        page += "| metric | type | labels | meaning |\n|---|---|---|---|\n";
        for Metric { name, kind, labels, help } in metrics(section) {
            let labels: Vec<_> = labels.iter().map(|label| format!("`{label}`")).collect();
            page += &format!("| `{name}` | {} | {} | {help} |\n", kind.as_str(), labels.join(", "));
        }
    }
    page
}

#[test]
fn the_reference_page_matches_the_definitions() {
    if std::env::var_os("AQUIFER_REGENERATE").is_some() {
        fs::write(PAGE, page()).expect("docs/reference/metrics.md is writable");
    }
    let committed = fs::read_to_string(PAGE).unwrap_or_default();
    assert!(committed == page(), "docs/reference/metrics.md is stale; run: {REGENERATE}");
}

#[test]
fn names_are_unique_and_only_counters_end_in_total() {
    let mut names = BTreeSet::new();
    for Metric { name, kind, help, .. } in SECTIONS.iter().flat_map(metrics) {
        assert!(names.insert(name), "{name} is defined twice");
        assert_eq!(name.ends_with("_total"), matches!(kind, MetricType::Counter), "{name}");
        assert!(help.ends_with('.') && !help.contains('|'), "the help text of {name}");
    }
}
