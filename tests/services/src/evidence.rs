//! Keeps the logs and the configuration of a test's processes in `$AQUIFER_EVIDENCE/TEST`, by default below `target/evidence`.
//!
//! The files are written while the test runs, so they remain even if the test is killed. They are numbered in the order of their
//! creation. `tests/run` deletes the directories of the tests that pass. Every function panics if the directory is not writable.

use std::collections::BTreeMap;
use std::env;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;

use crate::{Process, target_directory, test_name};

/// Returns the path for a new file in the test's directory. The first call deletes the files of an earlier run.
pub fn new_path(name: &str) -> PathBuf {
    // `cargo test` runs many tests in one process.
    static FILES_BY_TEST: Mutex<BTreeMap<String, u32>> = Mutex::new(BTreeMap::new());
    let test = test_name().map_or_else(|| "unnamed".to_owned(), |test| test.replace("::", "."));
    let root =
        env::var_os("AQUIFER_EVIDENCE").map_or_else(|| target_directory().join("evidence"), PathBuf::from);
    let directory = path::absolute(root.join(&test)).expect("the working directory exists");
    let mut files = FILES_BY_TEST.lock();
    let count = files.entry(test).or_default();
    if *count == 0 {
        // Usually there is no earlier run.
        let _ = fs::remove_dir_all(&directory);
    }
    fs::create_dir_all(&directory).expect("the evidence directory can be created");
    *count += 1;
    directory.join(format!("{count:03}-{}", name.replace(['/', ' '], "-")))
}

/// Creates a file, for example for the standard error of a client.
pub fn create(name: &str) -> File {
    File::create(new_path(name)).expect("the evidence directory is writable")
}

/// Keeps a text.
pub fn write(name: &str, text: &str) {
    create(name).write_all(text.as_bytes()).expect("the evidence directory is writable");
}

/// Keeps the current content of a file, if the file exists and a test is running.
pub fn copy(path: &Path) {
    if test_name().is_some() && path.is_file() {
        fs::copy(path, new_path(&name_of(path))).expect("the evidence directory is writable");
    }
}

/// Replaces a log with a link into the test's directory, if a test is running. The log need not exist yet.
pub fn redirect(log: &Path) {
    if test_name().is_none() || log.is_symlink() {
        return;
    }
    let kept = new_path(&name_of(log));
    if log.exists() {
        fs::copy(log, &kept).and_then(|_| fs::remove_file(log)).expect("the log can be moved");
    }
    symlink(kept, log).expect("the directory of the log is writable");
}

/// Keeps the log, the command line and the properties files of a process that is about to start.
pub(crate) fn record_start(command: &Command, log: &Path) {
    if test_name().is_some() {
        redirect(log);
        write(&name_of(&log.with_extension("command")), &format!("{command:?}\n"));
        let is_configuration = |path: &&Path| path.extension().is_some_and(|kind| kind == "properties");
        command.get_args().map(Path::new).filter(is_configuration).for_each(copy);
    }
}

/// Includes the directory, which distinguishes the nodes of a cluster.
fn name_of(path: &Path) -> String {
    let directory = path.parent().and_then(Path::file_name).unwrap_or_default();
    format!("{}-{}", directory.display(), path.file_name().unwrap_or_default().display())
}

/// Copies a growing file that cannot be redirected, because another program creates it or its directory.
#[derive(Debug)]
pub struct Follower {
    source: PathBuf,
    tail: Process,
}

impl Follower {
    /// Follows the file until the result is dropped. The file need not exist yet.
    #[must_use]
    pub fn start(source: PathBuf) -> Self {
        let mut command = Command::new("tail");
        command.args(["-c", "+1", "-F"]).arg(&source);
        let tail = Process::spawn("tail", &command, &new_path(&name_of(&source))).expect("tail starts");
        Self { source, tail }
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.tail.kill();
        // `tail` may lag by a second. If the source has been deleted, the output of `tail` remains.
        let _ = fs::copy(&self.source, self.tail.log());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs setpriv and tail"]
    fn redirected_and_followed_logs_outlive_their_directory() {
        let directory = tempfile::tempdir().expect("a directory");
        let logs = ["redirected", "followed"].map(|name| directory.path().join(name));
        redirect(&logs[0]);
        let follower = Follower::start(logs[1].clone());
        let kept = [fs::read_link(&logs[0]).expect("a link"), follower.tail.log().to_owned()];
        logs.iter().for_each(|log| fs::write(log, "text").expect("written"));
        drop((follower, directory));
        assert_eq!(kept.map(|path| fs::read_to_string(path).expect("kept")), ["text"; 2]);
    }
}
