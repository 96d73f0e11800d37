use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::thread;

/// Reports that the running test runs in a reduced form, on standard error and in the file `$AQUIFER_SKIP_LOG`.
/// `tests/run` counts the lines of that file, and fails unless `tests/allowed-skips.txt` lists each of them.
#[expect(clippy::print_stderr, reason = "the output of a test")]
pub fn skip(reason: &str) {
    let test = test_name().unwrap_or_else(|| "a test".to_owned());
    let line = format!("SKIPPED: {test}: {reason}\n");
    eprint!("{line}");
    let Some(path) = env::var_os("AQUIFER_SKIP_LOG") else { return };
    // One write in append mode: lines of concurrent tests do not interleave.
    let written = OpenOptions::new()
        .create(true)
        .append(true)
        .open(&path)
        .and_then(|mut log| log.write_all(line.as_bytes()));
    if let Err(error) = written {
        panic!("cannot count a skipped test in {}: {error}", path.to_string_lossy());
    }
}

/// The name of the running test, with its modules. `None` in a program that no test has started.
pub fn test_name() -> Option<String> {
    // `cargo test` gives the thread of each test the test's name.
    let of_thread = || thread::current().name().filter(|name| *name != "main").map(str::to_owned);
    env::var("NEXTEST_TEST_NAME").ok().filter(|name| !name.is_empty()).or_else(of_thread)
}
