//! Tests that enforce the repository's rules.
//!
//! The rules read the working tree as text and `cargo metadata` as JSON; they know nothing of what the
//! code does. Each rule is a file under `tests/`.
//!
//! ```text
//!   source files ──> arrows | sizes | words | layout ──> a list of offences, empty or the test fails
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The files and folders in the workspace's root.
pub const TOP_LEVEL: &[&str] = &[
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

/// A file of the working tree.
#[derive(Debug)]
pub struct SourceFile {
    /// Path from the workspace's root, with `/`.
    pub path: String,
    /// Its text.
    pub text: String,
}

/// The workspace's root.
pub fn root() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    root.canonicalize().expect("the workspace exists")
}

/// Every text file of the project except the lock file. A tarball has no Git index, so the folders are searched.
pub fn files() -> Vec<SourceFile> {
    let (root, mut files) = (root(), Vec::new());
    let mut paths: Vec<_> = TOP_LEVEL.iter().map(ToString::to_string).collect();
    while let Some(path) = paths.pop() {
        let place = root.join(&path);
        if place.is_dir() && !place.is_symlink() {
            let entries = fs::read_dir(place).expect("the folder is readable").flatten();
            paths.extend(entries.map(|entry| format!("{path}/{}", entry.file_name().display())));
        } else if let Ok(text) = fs::read_to_string(place)
            && path != "Cargo.lock"
        {
            files.push(SourceFile { path, text });
        }
    }
    files
}

/// The Rust sources among [`files`].
pub fn rust_files() -> Vec<SourceFile> {
    files().into_iter().filter(|file| file.path.ends_with(".rs")).collect()
}

/// The part of a Rust file before its inline test module, with line numbers from 1; nothing for test files.
pub fn product_lines(file: &SourceFile) -> impl Iterator<Item = (usize, &str)> {
    let is_test = file.path.starts_with("tests/")
        || file.path.contains("/tests/")
        || file.path.ends_with("tests.rs")
        || file.path.contains("/benches/")
        || file.path.contains("/examples/");
    let lines = if is_test { "" } else { file.text.as_str() };
    lines
        .lines()
        .zip(1..)
        .map(|(line, number)| (number, line))
        .take_while(|(_, line)| !line.starts_with("#[cfg(test)]"))
}

/// Runs a command in the workspace's root and returns what it printed.
pub fn run(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(root())
        .output()
        .unwrap_or_else(|error| panic!("{program} does not run: {error}"));
    assert!(output.status.success(), "{program} failed: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("it prints UTF-8")
}

/// Fails the test if there are offences, listing them.
pub fn expect_none(rule: &str, offences: &[String]) {
    assert!(offences.is_empty(), "{rule}:\n  {}", offences.join("\n  "));
}
