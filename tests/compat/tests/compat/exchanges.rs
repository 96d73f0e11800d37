//! Replays scripted requests against Aquifer and compares the responses with those recorded from Apache Kafka.
//!
//! The scenarios, the transcripts and the lists of deliberate differences are in `tests/compat/exchanges`.

use std::path::Path;

use aquifer_compat::{Target, aquifer, python};
use aquifer_services::{Artifact, evidence, or_skip};

#[tokio::test]
async fn advertised_versions_and_scripted_responses_equal_kafkas() {
    // The script reads the message schemas from Kafka's client jar.
    if Target::chosen().is_kafka() || or_skip(Artifact::Kafka.find()).is_none() {
        return;
    }
    let Some(mut python) = python() else { return };
    python.env("AQUIFER_BROKER_LOGS", evidence::new_path("brokers"));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("exchanges/run.py");
    let output = python.arg(script).arg("replay").arg(aquifer()).output().await;
    let output = output.expect("Python starts");
    let report = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&report));
}
