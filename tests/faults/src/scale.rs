use std::env;
use std::fs::OpenOptions;
use std::io::Write;
use std::time::Duration;

use aquifer_services::evidence;

/// How much of a fault test is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// What fits into CI.
    Short,
    /// What `tests/faults/README.md` states.
    Full,
}

impl Scale {
    /// The scale that `AQUIFER_FAULTS` selects: `short`, which is the default, or `full`.
    ///
    /// # Panics
    /// If it is another word.
    #[must_use]
    pub fn chosen() -> Self {
        match env::var("AQUIFER_FAULTS").as_deref() {
            Err(_) | Ok("" | "short") => Self::Short,
            Ok("full") => Self::Full,
            Ok(other) => panic!("AQUIFER_FAULTS is '{other}', expected 'short' or 'full'"),
        }
    }

    /// Selects the value for this scale.
    #[must_use]
    pub fn of<T>(self, short: T, full: T) -> T {
        match self {
            Self::Short => short,
            Self::Full => full,
        }
    }

    /// Selects the duration for this scale, from values in seconds.
    #[must_use]
    pub fn seconds(self, short: u64, full: u64) -> Duration {
        Duration::from_secs(self.of(short, full))
    }
}

/// The number in an environment variable.
///
/// # Panics
/// If the value is not a number, so that it is not silently ignored.
#[must_use]
pub fn asked(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    let number = text.parse().unwrap_or_else(|_| panic!("{variable} is '{text}', expected a number"));
    Some(number)
}

/// The value of `AQUIFER_FAULTS_SEED`, by default 1. The seed is kept in the test's evidence.
#[must_use]
pub fn seed() -> u64 {
    let seed = asked("AQUIFER_FAULTS_SEED").unwrap_or(1);
    evidence::write("seed", &format!("AQUIFER_FAULTS_SEED={seed}\n"));
    seed
}

/// The number of rounds for this scale. `AQUIFER_FAULTS_ROUNDS` overrides it.
///
/// # Panics
/// If the override is 0, which would test nothing.
#[must_use]
pub fn rounds(short: u32, full: u32) -> u32 {
    let asked = asked("AQUIFER_FAULTS_ROUNDS").map(|number| u32::try_from(number).expect("some rounds"));
    let rounds = asked.unwrap_or_else(|| Scale::chosen().of(short, full));
    assert!(rounds > 0, "without a round nothing is shown");
    rounds
}

/// Reports a measurement on standard error, and in the file that `AQUIFER_FAULTS_LOG` names, which
/// `tests/run faults` shows at its end. Nothing is asserted on it.
///
/// # Panics
/// If the file cannot be written.
#[expect(clippy::print_stderr, reason = "a test's way to tell a person")]
pub fn measured(what: &str) {
    eprintln!("measured: {what}");
    let Some(path) = env::var_os("AQUIFER_FAULTS_LOG") else { return };
    let log = OpenOptions::new().create(true).append(true).open(&path);
    let written = log.and_then(|mut log| log.write_all(format!("{what}\n").as_bytes()));
    written.unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
}
