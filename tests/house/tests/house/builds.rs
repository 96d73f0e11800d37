//! Rules that keep the build short.

use std::collections::BTreeSet;

use aquifer_house::{expect_none, run};
use serde_json::Value;

use crate::arrows::metadata;

const UNIFIER: &str = "aquifer-dependencies";

/// The names of the crates that break a rule.
fn offenders(breaks_rule: impl Fn(&Value) -> bool) -> Vec<String> {
    items(&metadata()["packages"])
        .filter(|package| breaks_rule(package))
        .map(|package| package["name"].to_string())
        .collect()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().expect("an array").iter()
}

#[test]
fn a_crate_has_at_most_one_integration_test_program() {
    let offences = offenders(|package| {
        items(&package["targets"]).filter(|target| target["kind"][0] == "test").count() > 1
    });
    expect_none("make the test files modules of tests/NAME/main.rs", &offences);
}

#[test]
fn the_tests_of_every_crate_use_the_unified_features() {
    let is_unifier = |dependency: &Value| dependency["name"] == UNIFIER && dependency["kind"] == "dev";
    // The dependencies of a procedural macro are compiled a second time, with the settings for build scripts.
    let is_exempt =
        |package: &Value| package["name"] == UNIFIER || package["targets"][0]["kind"][0] == "proc-macro";
    let offences =
        offenders(|package| !is_exempt(package) && !items(&package["dependencies"]).any(is_unifier));
    expect_none("add aquifer-dependencies to the dev-dependencies", &offences);
}

#[test]
fn no_crate_enables_a_feature_beyond_the_unified_ones() {
    let crates = |selection: &str| -> BTreeSet<String> {
        let tree = run(env!("CARGO"), &["tree", "--locked", "--prefix=none", "--format={p} {f}", selection]);
        tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let (unified, all) = (crates(&format!("--package={UNIFIER}")), crates("--workspace"));
    let offences: Vec<_> = unified.difference(&all).cloned().collect();
    expect_none("enable the other features of these crates in tests/dependencies/Cargo.toml", &offences);
}
