//! The data that earlier releases wrote, in `stored/RELEASE/`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The directory that has one subdirectory for each release.
#[must_use]
pub fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("stored")
}

/// The release whose data the tests write instead of checking them: `AQUIFER_STORED_BY`.
#[must_use]
pub fn release_to_store() -> Option<String> {
    std::env::var("AQUIFER_STORED_BY").ok()
}

/// Archives the files of a node or cluster that is not running.
///
/// # Panics
/// If the archive cannot be written.
pub fn pack(dir: &Path, archive: &Path) {
    fs::create_dir_all(archive.parent().expect("a file has a directory")).expect("a directory");
    // quickstart.json would report that all nodes are ready.
    let options = ["--exclude=*.sock", "--exclude=*.log", "--exclude=quickstart.json", "--sparse", "-cz"];
    tar(&options, archive, dir);
}

/// Extracts an archive into an existing directory.
///
/// # Panics
/// If the archive cannot be read.
pub fn unpack(archive: &Path, dir: &Path) {
    tar(&["-xz"], archive, dir);
}

fn tar(arguments: &[&str], archive: &Path, dir: &Path) {
    let mut command = Command::new("tar");
    let status = command.args(arguments).arg("-f").arg(archive).arg("-C").arg(dir).arg(".").status();
    assert!(status.is_ok_and(|status| status.success()), "{command:?}");
}
