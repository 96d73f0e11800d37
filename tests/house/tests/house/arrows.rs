//! Crates depend only downwards: broker -> metadata -> storage-backends, and on what their row allows.

use std::collections::BTreeMap;

use aquifer_house::{expect_none, root, run};
use serde_json::Value;

/// The folders in `broker/` and the other top-level folders, highest first. A crate depends only on its own layer and lower ones.
const LAYERS: &[&str] = &[
    "tests",
    "node",
    "serving",
    "tools",
    "services",
    "kafka-client",
    "coordination",
    "log",
    "security",
    "protocol",
    "metadata",
    "storage-backends",
];

/// The workspace crates that each crate may depend on. Every crate must be listed.
const ALLOWED: &[(&str, &[&str])] = &[
    ("boxed", &[]),
    ("checksum", &[]),
    ("options", &[]),
    ("pki", &[]),
    ("runtime", &["boxed"]),
    ("disk", &["runtime"]),
    ("wal", &["checksum", "options", "runtime", "disk"]),
    ("objects", &["checksum", "disk", "options", "pki", "runtime"]),
    ("types", &[]),
    ("image", &["types"]),
    ("controller", &["types", "image"]),
    ("peer", &["pki", "runtime", "types"]),
    ("quorum", &["runtime", "types", "image", "peer"]),
    ("client", &["runtime", "types", "image", "peer", "quorum"]),
    ("heartbeat", &["runtime", "types", "image", "controller", "peer", "quorum", "client"]),
    ("rebalancing", &["runtime", "types", "image", "controller", "peer", "quorum", "client", "heartbeat"]),
    ("record", &["checksum"]),
    ("guard", &[]),
    ("messages", &[]),
    ("sasl", &[]),
    ("access", &["types", "image", "sasl"]),
    ("tls", &["sasl", "options", "pki", "runtime"]),
    ("oauth", &["sasl", "options", "runtime", "tls"]),
    ("kerberos", &["sasl", "options"]),
    ("audit", &["options", "runtime"]),
    (
        "spool",
        &[
            "checksum",
            "options",
            "runtime",
            "disk",
            "types",
            "image",
            "controller",
            "peer",
            "client",
            "sizing",
        ],
    ),
    ("format", &["checksum"]),
    ("sizing", &[]),
    (
        "tier",
        &[
            "checksum", "client", "format", "image", "objects", "options", "runtime", "sizing", "spool",
            "types",
        ],
    ),
    (
        "maintenance",
        &["client", "controller", "format", "image", "objects", "runtime", "spool", "tier", "types"],
    ),
    (
        "stream",
        &[
            "client",
            "controller",
            "format",
            "image",
            "objects",
            "runtime",
            "sizing",
            "spool",
            "tier",
            "types",
            "wal",
        ],
    ),
    ("mirror", &["runtime", "wal", "types", "image", "peer", "client", "stream"]),
    ("recovery", &["options", "runtime", "objects", "types", "image", "client", "stream", "format", "tier"]),
    ("partition", &["options", "runtime", "types", "image", "client", "stream", "record"]),
    (
        "erasure",
        &[
            "runtime",
            "wal",
            "types",
            "image",
            "client",
            "format",
            "tier",
            "maintenance",
            "stream",
            "partition",
        ],
    ),
    ("ldap", &["options", "runtime", "sasl", "tls"]),
    ("coordinator", &["runtime", "types", "image", "client", "partition", "record"]),
    ("group-configs", &["options", "types", "image"]),
    (
        "groups",
        &[
            "messages",
            "group-configs",
            "options",
            "runtime",
            "types",
            "image",
            "peer",
            "coordinator",
            "share-state",
            "record",
        ],
    ),
    (
        "share-state",
        &[
            "group-configs",
            "runtime",
            "types",
            "image",
            "controller",
            "peer",
            "client",
            "record",
            "messages",
            "partition",
            "coordinator",
        ],
    ),
    (
        "transactions",
        &["options", "runtime", "types", "image", "peer", "client", "record", "partition", "coordinator"],
    ),
    (
        "server",
        &[
            "ldap",
            "messages",
            "group-configs",
            "options",
            "runtime",
            "types",
            "image",
            "controller",
            "client",
            "partition",
            "coordinator",
            "share-state",
            "transactions",
            "record",
            "guard",
            "sasl",
            "access",
            "tls",
            "audit",
        ],
    ),
    (
        "admin-apis",
        &[
            "access",
            "client",
            "controller",
            "coordinator",
            "group-configs",
            "guard",
            "image",
            "messages",
            "options",
            "partition",
            "runtime",
            "sasl",
            "server",
            "share-state",
            "transactions",
            "types",
        ],
    ),
    (
        "group-apis",
        &[
            "messages",
            "types",
            "image",
            "record",
            "guard",
            "access",
            "partition",
            "coordinator",
            "groups",
            "share-state",
            "shares",
            "transactions",
            "server",
        ],
    ),
    (
        "shares",
        &[
            "controller",
            "coordinator",
            "group-configs",
            "image",
            "partition",
            "peer",
            "record",
            "runtime",
            "share-state",
            "types",
        ],
    ),
    (
        "kafka-client",
        &["sasl", "guard", "kerberos", "messages", "oauth", "options", "record", "runtime", "tls", "types"],
    ),
    ("schemas", &[]),
    ("console", &["tls", "schemas", "kafka-client", "kerberos", "oauth", "options", "runtime", "types"]),
    ("planner", &["sizing"]),
    ("cli", &["sasl", "kafka-client", "options", "planner", "record", "runtime", "tls", "types"]),
    (
        "lifecycle",
        &[
            "erasure",
            "client",
            "controller",
            "coordinator",
            "disk",
            "groups",
            "heartbeat",
            "image",
            "mirror",
            "objects",
            "partition",
            "peer",
            "quorum",
            "rebalancing",
            "recovery",
            "runtime",
            "spool",
            "stream",
            "maintenance",
            "tier",
            "share-state",
            "transactions",
            "types",
            "wal",
            "shares",
        ],
    ),
    (
        "settings",
        &[
            "ldap",
            "sizing",
            "recovery",
            "group-configs",
            "sasl",
            "access",
            "audit",
            "disk",
            "groups",
            "image",
            "kerberos",
            "lifecycle",
            "oauth",
            "objects",
            "options",
            "partition",
            "peer",
            "server",
            "spool",
            "stream",
            "tls",
            "transactions",
            "types",
            "wal",
        ],
    ),
    (
        "link",
        &[
            "client",
            "controller",
            "coordinator",
            "group-configs",
            "groups",
            "image",
            "kafka-client",
            "partition",
            "peer",
            "record",
            "runtime",
            "stream",
            "types",
        ],
    ),
    (
        "admin",
        &[
            "ldap",
            "erasure",
            "link",
            "admin-apis",
            "access",
            "audit",
            "client",
            "console",
            "controller",
            "groups",
            "heartbeat",
            "image",
            "kafka-client",
            "lifecycle",
            "mirror",
            "objects",
            "options",
            "partition",
            "peer",
            "quorum",
            "rebalancing",
            "recovery",
            "runtime",
            "sasl",
            "server",
            "settings",
            "stream",
            "tls",
            "types",
        ],
    ),
    (
        "daemon",
        &[
            "ldap",
            "link",
            "admin",
            "access",
            "audit",
            "client",
            "console",
            "disk",
            "admin-apis",
            "group-apis",
            "groups",
            "heartbeat",
            "image",
            "kafka-client",
            "kerberos",
            "lifecycle",
            "mirror",
            "oauth",
            "objects",
            "options",
            "partition",
            "peer",
            "quorum",
            "rebalancing",
            "runtime",
            "server",
            "settings",
            "stream",
            "tls",
            "share-state",
            "transactions",
            "types",
            "wal",
            "shares",
        ],
    ),
    (
        "node",
        &[
            "audit",
            "link",
            "admin",
            "cli",
            "daemon",
            "disk",
            "image",
            "kafka-client",
            "objects",
            "options",
            "partition",
            "peer",
            "quorum",
            "record",
            "recovery",
            "runtime",
            "settings",
            "stream",
            "tier",
            "tls",
            "types",
        ],
    ),
    ("house", &[]),
    ("dependencies", &[]),
    ("services", &["runtime"]),
    ("harness", &["services"]),
    ("compat", &["harness", "services"]),
    ("deploy", &["harness", "services"]),
    ("faults", &["runtime", "types", "image", "quorum", "harness", "services"]),
    (
        "bench",
        &[
            "checksum",
            "runtime",
            "disk",
            "wal",
            "objects",
            "types",
            "image",
            "peer",
            "quorum",
            "client",
            "controller",
            "stream",
            "format",
            "maintenance",
            "harness",
            "services",
        ],
    ),
    ("model", &[]),
    ("fuzz", &["guard", "link", "record", "server", "admin-apis", "group-apis", "messages"]),
    (
        "sim",
        &[
            "runtime",
            "disk",
            "wal",
            "objects",
            "types",
            "image",
            "controller",
            "peer",
            "quorum",
            "client",
            "spool",
            "mirror",
            "heartbeat",
            "rebalancing",
            "record",
            "recovery",
            "stream",
            "format",
            "tier",
            "share-state",
            "transactions",
            "partition",
            "coordinator",
            "lifecycle",
            "group-configs",
            "groups",
            "shares",
            "access",
            "server",
            "admin-apis",
            "group-apis",
            "kafka-client",
            "link",
        ],
    ),
];

#[test]
fn crates_depend_only_on_what_they_may_know() {
    let mut offences = Vec::new();
    for (name, dependencies) in crates() {
        let Some((_, allowed)) = ALLOWED.iter().find(|(of, _)| *of == name) else {
            offences.push(format!("{name} is not in the table of tests/house/tests/house/arrows.rs"));
            continue;
        };
        for dependency in dependencies.iter().filter(|dependency| !allowed.contains(&dependency.as_str())) {
            offences.push(format!("{name} must not know {dependency}"));
        }
    }
    expect_none("forbidden arrows", &offences);
}

#[test]
fn no_dependency_points_to_a_higher_layer() {
    let metadata = metadata();
    let root = root().display().to_string();
    let layer = |path: &str| {
        let folder = path.trim_start_matches(&root).trim_start_matches('/').trim_start_matches("broker/");
        let position = LAYERS.iter().position(|layer| folder.split('/').next() == Some(layer));
        position.unwrap_or_else(|| panic!("{path} is in none of the LAYERS of arrows.rs"))
    };
    let mut offences = Vec::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let own = layer(package["manifest_path"].as_str().expect("a path"));
        for dependency in package["dependencies"].as_array().expect("dependencies") {
            if dependency["kind"] != "dev"
                && dependency["path"].as_str().is_some_and(|path| layer(path) < own)
            {
                offences.push(format!("{} depends on {}", package["name"], dependency["name"]));
            }
        }
    }
    expect_none("dependencies on a higher layer", &offences);
}

#[test]
fn crates_are_named_like_their_folders() {
    let metadata = metadata();
    let root = root().display().to_string();
    let mut offences = Vec::new();
    for package in metadata["packages"].as_array().expect("packages") {
        let manifest = package["manifest_path"].as_str().expect("a path");
        let folder =
            manifest.trim_start_matches(&root).trim_start_matches('/').trim_end_matches("/Cargo.toml");
        let last = folder.rsplit('/').next().unwrap_or_default();
        let depth = if folder.starts_with("broker/") && !LAYERS.contains(&last) { 3 } else { 2 };
        if package["name"] != format!("aquifer-{last}") || folder.split('/').count() != depth {
            offences.push(format!("{} is in {folder}", package["name"]));
        }
    }
    expect_none("the crate aquifer-NAME belongs in AREA/NAME or broker/GROUP/NAME", &offences);
}

pub(crate) fn metadata() -> Value {
    let json = run(env!("CARGO"), &["metadata", "--no-deps", "--format-version", "1", "--offline"]);
    serde_json::from_str(&json).expect("cargo prints JSON")
}

/// Each workspace crate with its workspace dependencies, excluding dev-dependencies.
fn crates() -> BTreeMap<String, Vec<String>> {
    let ours = |name: &str| name.strip_prefix("aquifer-").map(str::to_owned);
    let metadata = metadata();
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .filter_map(|package| {
            let name = ours(package["name"].as_str()?)?;
            let dependencies = package["dependencies"].as_array()?;
            let needed = dependencies
                .iter()
                .filter(|dependency| dependency["kind"] != "dev")
                .filter_map(|dependency| ours(dependency["name"].as_str()?))
                .collect();
            Some((name, needed))
        })
        .collect()
}
