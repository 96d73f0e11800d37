//! Passes the commit that the binary is built from to the compiler, as `AQUIFER_COMMIT`, and selects the C library to link against.
//!
//! Only the binary crate has this script, so a new commit or another C library rebuilds no other crate.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Overrides the commit, for example in a source tarball.
const OVERRIDE: &str = "AQUIFER_BUILD_COMMIT";
/// Names a directory with an older glibc. The binary is linked against that glibc, and so runs on hosts that have it.
const SYSROOT: &str = "AQUIFER_BUILD_SYSROOT";

fn main() {
    println!("cargo::rerun-if-env-changed={SYSROOT}");
    if let Some(sysroot) = env::var_os(SYSROOT).filter(|path| !path.is_empty()) {
        link_against(Path::new(&sysroot));
    }
    println!("cargo::rerun-if-env-changed={OVERRIDE}");
    let explicit = env::var(OVERRIDE).ok().filter(|commit| !commit.is_empty());
    let commit = explicit.or_else(checked_out_commit).unwrap_or_else(|| "unknown".to_owned());
    if !commit.chars().all(|letter| letter.is_ascii_graphic()) {
        println!("cargo::error={OVERRIDE} must be printable ASCII without spaces, but it is {commit:?}");
        return;
    }
    println!("cargo::rustc-env=AQUIFER_COMMIT={commit}");
}

fn link_against(sysroot: &Path) {
    let libraries = sysroot.join("usr/lib64");
    if !sysroot.is_absolute() || !libraries.join("libc.so").exists() {
        let path = sysroot.display();
        println!(
            "cargo::error={SYSROOT} must be an absolute path that contains usr/lib64/libc.so, but it is {path}"
        );
        return;
    }
    for argument in [
        format!("--sysroot={}", sysroot.display()),
        // Even with a sysroot, the compiler prefers the host's start files and libraries.
        format!("-B{}", libraries.display()),
        format!("-L{}", libraries.display()),
        // The host's libgcc_s needs the host's glibc. The binary does not inherit that requirement.
        "-Wl,--allow-shlib-undefined".to_owned(),
    ] {
        println!("cargo::rustc-link-arg-bins={argument}");
    }
}

fn checked_out_commit() -> Option<String> {
    let root = Path::new(&env::var_os("CARGO_MANIFEST_DIR")?).join("../..");
    // A tarball may be unpacked inside an unrelated repository. In a worktree, `.git` is a file.
    if !root.join(".git").exists() {
        return None;
    }
    let commit = git(&root, &["rev-parse", "--short=10", "HEAD"])?;
    for path in head_files(&root) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    Some(commit)
}

/// The paths that change when `HEAD` moves. All of them exist: Cargo reruns the script on every build for a missing path.
fn head_files(root: &Path) -> Vec<PathBuf> {
    let locate = |name: &str| git(root, &["rev-parse", "--git-path", name]).map(|path| root.join(path));
    // A packed branch has no file until its next commit creates one, so watch its directory until then.
    let branch = git(root, &["symbolic-ref", "--quiet", "HEAD"]).and_then(|name| locate(&name));
    let branch = branch.and_then(|file| file.ancestors().find(|path| path.exists()).map(Path::to_owned));
    // The reftable format keeps branches in the common directory, and a worktree's `HEAD` in its own.
    let common = git(root, &["rev-parse", "--git-common-dir"]).map(|dir| root.join(dir).join("reftable"));
    [locate("HEAD"), branch, locate("reftable"), common]
        .into_iter()
        .flatten()
        .filter(|path| path.exists())
        .collect()
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").current_dir(root).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(text.trim_end().to_owned())
}
