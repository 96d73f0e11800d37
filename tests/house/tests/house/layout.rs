//! The agreed top level, and documents that tell the truth about commands.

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

#[test]
fn every_page_is_linked_from_the_readme() {
    let readme = std::fs::read_to_string(root().join("README.md")).expect("README.md");
    let offences: Vec<_> = files()
        .into_iter()
        .map(|file| file.path)
        .filter(|path| {
            path.ends_with(".md") && path.starts_with("docs/") && !path.starts_with("docs/decisions/")
        })
        .chain(["docs/decisions".to_owned(), "CHANGELOG.md".to_owned(), "CONTRIBUTING.md".to_owned()])
        .filter(|path| !readme.contains(path))
        .collect();
    expect_none("not linked from README.md", &offences);
}

#[test]
fn links_between_documents_lead_somewhere() {
    let mut offences = Vec::new();
    for page in files().iter().filter(|file| file.path.ends_with(".md")) {
        let folder = root().join(&page.path).parent().expect("a file has a folder").to_path_buf();
        for target in page.text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
            if target.contains("://") {
                continue;
            }
            let file = if path.is_empty() { root().join(&page.path) } else { folder.join(path) };
            let there = match std::fs::read_to_string(&file) {
                Ok(text) => anchor.is_empty() || headings(&text).any(|heading| heading == anchor),
                Err(_) => file.exists() && anchor.is_empty(),
            };
            if !there {
                offences.push(format!("{}: {target}", page.path));
            }
        }
    }
    expect_none("links that lead nowhere", &offences);
}

/// The anchors that a page's headings get.
fn headings(text: &str) -> impl Iterator<Item = String> {
    text.lines().filter(|line| line.starts_with('#')).map(|line| {
        let kept = |letter: char| letter.is_alphanumeric() || letter == ' ' || letter == '-' || letter == '_';
        let title = line.trim_start_matches('#').trim().to_lowercase();
        title.chars().filter(|letter| kept(*letter)).collect::<String>().replace(' ', "-")
    })
}
