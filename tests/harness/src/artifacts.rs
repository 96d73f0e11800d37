use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use aquifer_services::{Artifact, QUICK_JVM, target_directory};

/// The path of a script in the crate under test, or else of the shared script with that name.
///
/// # Panics
/// Outside of cargo's tests.
#[must_use]
pub fn script(name: &str) -> PathBuf {
    let krate = env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the tests");
    let own = Path::new(&krate).join("scripts").join(name);
    if own.exists() { own } else { shared_scripts().join(name) }
}

/// The directory of the scripts and modules that all test crates share.
pub(crate) fn shared_scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts")
}

/// The logging of Kafka's programs, as an argument of a JVM.
#[must_use]
pub fn log_configuration() -> String {
    format!("-Dlog4j2.configurationFile={}", shared_scripts().join("log4j2.properties").display())
}

/// The `aquifer` binary: `AQUIFER_BIN`, or `target/debug/aquifer`.
///
/// # Panics
/// If there is none, saying how to get it.
#[must_use]
pub fn aquifer() -> PathBuf {
    if let Some(path) = env::var_os("AQUIFER_BIN") {
        let path = PathBuf::from(path);
        assert!(path.is_file(), "AQUIFER_BIN names {}, which is not a file", path.display());
        return path;
    }
    let path = target_directory().join("debug/aquifer");
    assert!(
        path.is_file(),
        "no binary to test: run `tests/run build` or set AQUIFER_BIN ({} does not exist)",
        path.display()
    );
    path
}

/// The class path of Kafka's broker and tools.
#[must_use]
pub fn kafka_classes() -> String {
    format!("{}/*", Artifact::Kafka.path().display())
}

/// The words of a command that runs a [`script`] in Java with Kafka's jars.
#[must_use]
pub fn java_program(name: &str) -> Vec<String> {
    java(&kafka_classes(), name)
}

/// The same for Kafka's own applications: a script that uses Kafka Streams, or a main class of Connect or MirrorMaker.
#[must_use]
pub fn java_application(program: &str) -> Vec<String> {
    let jars = if program.ends_with(".java") { Artifact::Streams } else { Artifact::Applications };
    java(&format!("{}/*", jars.path().display()), program)
}

/// `program` is a main class, or the name of a [`script`].
fn java(jars: &str, program: &str) -> Vec<String> {
    let (classes, main) = match program.strip_suffix(".java") {
        Some(main) => (format!("{}:{jars}", compile(jars, &script(program)).display()), main),
        None => (jars.to_owned(), program),
    };
    let logging = log_configuration();
    let words = ["java", "-Xmx384m"].into_iter().chain(QUICK_JVM).chain(["-cp", &classes, &logging, main]);
    words.map(str::to_owned).collect()
}

/// Returns the directory with the classes of a source file. All tests share it, because compiling costs more than most runs.
fn compile(jars: &str, source: &Path) -> PathBuf {
    let mut hasher = DefaultHasher::new();
    (jars, fs::read(source).expect("the source is readable")).hash(&mut hasher);
    let cache = target_directory().join("java");
    let classes = cache.join(format!("{:016x}", hasher.finish()));
    if classes.exists() {
        return classes;
    }
    let staged = fs::create_dir_all(&cache).and_then(|()| tempfile::tempdir_in(&cache));
    let staged = staged.expect("the build directory is writable");
    // Debian's Java runtime has the compiler's module, but no `javac`.
    let mut javac = Command::new("java");
    javac.args(QUICK_JVM).args(["com.sun.tools.javac.Main", "-proc:none", "-encoding", "UTF-8"]);
    // Only the launchers expand the wildcard in a class path.
    let entries = fs::read_dir(jars.trim_end_matches('*')).expect("the jars are installed").flatten();
    javac.arg("-cp").arg(env::join_paths(entries.map(|entry| entry.path())).expect("no path has a colon"));
    let output = javac.arg("-d").arg(staged.path()).arg(source).output().expect("java starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    // The rename fails if a concurrent test was faster.
    let renamed = fs::rename(staged.path(), &classes);
    assert!(classes.exists(), "cannot create {}: {renamed:?}", classes.display());
    classes
}

/// The `aquifer` binary of a released commit.
#[must_use]
pub fn released(commit: &'static str) -> PathBuf {
    Artifact::Released(commit).path()
}
