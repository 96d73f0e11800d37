//! The log level of each crate can be set separately while a node runs.

use std::fs;
use std::path::Path;

use aquifer_house::{expect_none, root};

use crate::arrows::metadata;

const LOG_LEVELS: &str = "broker/serving/daemon/src/log_levels.rs";

/// The first component of the targets of a package's log lines.
fn logger(package: &str) -> String {
    match package {
        // The crate of a binary is named after the binary.
        "aquifer-node" => "aquifer".to_owned(),
        // Its log lines set their targets explicitly.
        "aquifer-admin-apis" => "aquifer_server".to_owned(),
        _ => package.replace('-', "_"),
    }
}

#[test]
fn every_crate_that_logs_has_a_logger() {
    let source = fs::read_to_string(root().join(LOG_LEVELS)).expect("the file exists");
    let (_, rest) = source.split_once("const CRATES").expect("the list begins");
    let (listed, _) = rest.split_once("];").expect("the list ends");
    let metadata = metadata();
    let mut offences = Vec::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let manifest = Path::new(package["manifest_path"].as_str().expect("a path"));
        let dependencies = package["dependencies"].as_array().expect("dependencies");
        let logs = dependencies.iter().any(|it| it["name"] == "tracing" && it["kind"] != "dev");
        let logger = logger(package["name"].as_str().expect("a name"));
        if logs && !manifest.starts_with(root().join("tests")) && !listed.contains(&format!("\"{logger}\"")) {
            offences.push(logger);
        }
    }
    expect_none(&format!("loggers that are missing from CRATES in {LOG_LEVELS}"), &offences);
}
