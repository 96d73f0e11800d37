//! Compares a broker's answers with those of Apache Kafka, which are stored in `tests/compat/recorded`.
//!
//! After a change of a test's calls or of the Kafka release, record the answers again:
//! `AQUIFER_COMPAT_TARGET=kafka AQUIFER_RECORD=1 cargo test -p aquifer-compat TEST -- --ignored`

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{env, fs};

use aquifer_harness::Target;

/// Checks lines of the form `CALL -> ANSWER` from the chosen [`Target`] against `recorded/NAME.txt`.
/// `on_purpose` lists the calls that Aquifer answers differently, each with the reason.
///
/// # Panics
/// If another answer differs, a listed one does not differ, or the calls are not the recorded ones.
pub fn assert_answers_as_kafka(name: &str, lines: &[&str], on_purpose: &[(&str, &str)]) {
    let is_kafka = Target::chosen().is_kafka();
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("recorded/{name}.txt"));
    let answers = lines.join("\n") + "\n";
    if env::var_os("AQUIFER_RECORD").is_some() {
        assert!(is_kafka, "only Kafka's answers are recorded: set AQUIFER_COMPAT_TARGET=kafka");
        fs::write(&file, &answers).expect("the recording is writable");
    }
    let recorded = fs::read_to_string(file).expect("Kafka's answers are recorded");
    let (ours, kafkas) = (by_call(&answers), by_call(&recorded));
    let listed: BTreeSet<_> = on_purpose.iter().filter(|_| !is_kafka).map(|(call, _)| *call).collect();
    let calls: BTreeSet<_> = ours.keys().chain(kafkas.keys()).chain(&listed).collect();
    let mut problems = Vec::new();
    for call in calls {
        let [our, their] = [&ours, &kafkas].map(|answers| answers.get(call).unwrap_or(&"(no such call)"));
        match (our == their, listed.contains(call)) {
            (false, false) => problems.push(format!("{call}\n    recorded {their}\n    received {our}")),
            (true, true) => problems.push(format!("{call}\n    no longer differs: remove it from the list")),
            _ => {}
        }
    }
    assert!(problems.is_empty(), "{} of {} calls:\n{}", problems.len(), kafkas.len(), problems.join("\n"));
}

fn by_call(text: &str) -> BTreeMap<&str, &str> {
    let mut answers = BTreeMap::new();
    for line in text.lines() {
        let (call, answer) = line.split_once(" ->").unwrap_or_else(|| panic!("not an answer: {line}"));
        assert!(answers.insert(call, answer.trim()).is_none(), "two calls have the name '{call}'");
    }
    answers
}
