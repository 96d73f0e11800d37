//! The modules of the crate for links form no cycle, so that each can be understood without those above it.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_house::{expect_none, rust_files};

const SOURCES: &str = "broker/services/link/src/";

/// The first segment of each path in the `use crate::…` declarations of a file.
fn imports(text: &str) -> BTreeSet<String> {
    let declarations = text.split("\nuse crate::").skip(1).filter_map(|rest| rest.split(';').next());
    let paths = declarations.flat_map(|declaration| match declaration.strip_prefix('{') {
        Some(list) => list.split([',', '}']).collect(),
        None => vec![declaration],
    });
    paths.filter_map(|path| path.trim().split("::").next()).map(str::to_owned).collect()
}

#[test]
fn the_modules_of_links_form_no_cycle() {
    let mut dependencies = BTreeMap::<String, BTreeSet<String>>::new();
    for file in rust_files() {
        let Some(path) = file.path.strip_prefix(SOURCES) else { continue };
        let module = path.split(['/', '.']).next().unwrap_or_default();
        let others = imports(&file.text).into_iter().filter(|other| other != module);
        dependencies.entry(module.to_owned()).or_default().extend(others);
    }
    assert!(dependencies["worker"].contains("copy"), "the imports were not recognised");

    let is_lowest = |used: &BTreeSet<String>, remaining: &BTreeMap<_, _>| {
        used.iter().all(|other| !remaining.contains_key(other))
    };
    while let Some((lowest, _)) = dependencies.iter().find(|(_, used)| is_lowest(used, &dependencies)) {
        let lowest = lowest.clone();
        dependencies.remove(&lowest);
    }
    expect_none("modules that are in a cycle, or depend on one", &Vec::from_iter(dependencies.into_keys()));
}
