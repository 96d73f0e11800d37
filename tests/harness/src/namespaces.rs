use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use aquifer_services::test_name;

/// Set, to the test's directory, inside the namespaces.
const INSIDE: &str = "AQUIFER_TEST_INSIDE";
/// The file by which the inner test shows that it ran.
const STARTED: &str = "started";
const NAMESPACES: &[&str] = &["--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"];

/// Reruns the current test in its own namespaces, so that the kernel cleans up its processes, mounts and
/// network.
///
/// Inside, returns a directory below `parent` for the test's files. Outside, waits for the inner test and
/// returns `None`.
///
/// # Panics
/// If namespaces are not permitted, or the test fails inside.
pub fn in_own_namespaces(parent: &Path) -> Option<PathBuf> {
    if let Some(dir) = env::var_os(INSIDE) {
        let dir = PathBuf::from(dir);
        fs::write(dir.join(STARTED), "").expect("the test's directory is writable");
        return Some(dir);
    }
    let probe =
        Command::new("unshare").args(NAMESPACES).args(["mount", "-t", "tmpfs", "none", "/mnt"]).output();
    let probe = probe.expect("unshare, from util-linux, starts");
    let refusal = String::from_utf8_lossy(&probe.stderr);
    assert!(probe.status.success(), "this test needs root and namespaces: {refusal}");
    let name = test_name().expect("this is the thread of a test");
    // Without the module, because a colon separates the paths in the options of an overlay mount.
    let dir = Directory::fresh(parent, name.rsplit(':').next().unwrap_or(&name));
    // If this process dies, so do unshare, process 1 of the namespaces, and all processes in them.
    let status = Command::new("setpriv")
        .args(["--pdeathsig", "KILL", "--", "unshare"])
        .args(NAMESPACES)
        .arg(env::current_exe().expect("a test knows its program"))
        .args(["--exact", &name, "--include-ignored", "--nocapture"])
        .env(INSIDE, &dir.0)
        .status()
        .expect("setpriv starts");
    assert!(status.success(), "{name} failed in its namespaces: {status}");
    // The test harness also exits with success if no test has that name.
    assert!(dir.0.join(STARTED).exists(), "there is no test named {name}");
    None
}

/// A directory that is removed after the test, unless [`KEEP`] is set.
struct Directory(PathBuf);

/// Set this variable to keep the tests' files for inspection.
const KEEP: &str = "AQUIFER_TEST_KEEP";

/// The prefix of the directory names. The owner's process id and the test's name follow.
const PREFIX: &str = "aquifer-run-";

impl Directory {
    /// Creates the directory, and removes the directories of killed tests.
    fn fresh(parent: &Path, test: &str) -> Self {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let owner = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
            let ended = owner.is_some_and(|process| !Path::new("/proc").join(process).exists());
            if ended && env::var_os(KEEP).is_none() {
                // What cannot be removed now is tried again next time.
                let _ = fs::remove_dir_all(entry.path());
            }
        }
        let dir = parent.join(format!("{PREFIX}{}-{test}", std::process::id()));
        fs::create_dir_all(&dir).expect("a directory for the test's files");
        Self(dir)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if env::var_os(KEEP).is_none() {
            let _ = fs::remove_dir_all(&self.0);
        }
    }
}
