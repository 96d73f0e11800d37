//! Checks the repository's top-level layout, and the accuracy of its documents.

use std::collections::BTreeSet;

use aquifer_house::{expect_none, files, root};

const TOP_LEVEL: &[&str] = &[
    "Cargo.toml",
    "Cargo.lock",
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "LICENSE",
    "broker",
    "metadata",
    "storage-backends",
    "deploy",
    "tests",
    "docs",
    ".ci",
    ".cargo",
    ".config",
    ".gitignore",
    "clippy.toml",
    "deny.toml",
    "rustfmt.toml",
    "rust-toolchain.toml",
];

#[test]
fn the_top_level_is_as_agreed() {
    let names: BTreeSet<_> =
        files().iter().map(|file| file.path.split('/').next().unwrap_or_default().to_owned()).collect();
    let offences: Vec<_> = names.into_iter().filter(|name| !TOP_LEVEL.contains(&name.as_str())).collect();
    expect_none("not part of the agreed top level", &offences);
}

#[test]
fn ci_runs_the_test_command_of_the_readme() {
    let read = |path: &str| {
        std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
    };
    let (readme, ci) = (read("README.md"), read(".ci/run"));
    assert!(readme.contains("\ntests/run\n"), "README shows the command tests/run on a line of its own");
    assert!(ci.contains("tests/run"), ".ci/run calls the README's test command");
}
