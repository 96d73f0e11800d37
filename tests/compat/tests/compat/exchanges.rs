//! Replays scripted requests against Aquifer and compares the responses with those recorded from Apache Kafka.
//!
//! The scenarios, the transcripts and the lists of deliberate differences are in `tests/compat/exchanges`.

use std::path::Path;

use aquifer_compat::{aquifer, python};
use aquifer_services::{Artifact, evidence};

#[tokio::test]
#[ignore = "needs Python and Kafka's jars"]
async fn advertised_versions_and_scripted_responses_equal_kafkas() {
    // The script reads the message schemas from Kafka's client jar.
    assert!(Artifact::Kafka.path().exists());
    let mut python = python();
    python.env("AQUIFER_BROKER_LOGS", evidence::new_path("brokers"));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("exchanges/run.py");
    let output = python.arg(script).arg("replay").arg(aquifer()).output().await;
    let output = output.expect("Python starts");
    let report = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&report));
}
