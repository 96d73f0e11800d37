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
const ALLOWED: &str = "
    boxed:
    checksum:
    options:
    pki:
    runtime: boxed
    disk: runtime
    wal: checksum disk options runtime
    objects: checksum disk options pki runtime
    types:
    image: types
    controller: image types
    peer: pki runtime types
    quorum: image peer runtime types
    client: image peer quorum runtime types
    heartbeat: client controller image peer quorum runtime types
    rebalancing: client controller heartbeat image peer quorum runtime types
    record: checksum
    guard:
    messages:
    sasl:
    access: image sasl types
    tls: options pki runtime sasl
    oauth: options runtime sasl tls
    kerberos: options sasl
    audit: options runtime
    spool: checksum client controller disk image options peer runtime sizing types
    format: checksum
    sizing:
    tier: checksum client format image objects options runtime sizing spool types
    maintenance: client controller format image objects runtime spool tier types
    stream: client controller format image objects runtime sizing spool tier types wal
    mirror: client image peer runtime stream types wal
    recovery: client format image objects options runtime stream tier types
    partition: client image options record runtime stream types
    erasure: client format image maintenance partition runtime stream tier types wal
    ldap: options runtime sasl tls
    coordinator: client image partition record runtime types
    group-configs: image options types
    groups: coordinator group-configs image messages options peer record runtime share-state types
    share-state: client controller coordinator group-configs image messages partition peer record runtime types
    transactions: client coordinator image options partition peer record runtime types
    server: access audit client controller coordinator group-configs guard image ldap options partition record runtime sasl schemas share-state tls transactions types
    admin-apis: access client controller coordinator group-configs guard image options partition runtime sasl server share-state transactions types
    group-apis: access coordinator groups guard image partition record server share-state shares transactions types
    shares: controller coordinator group-configs image partition peer record runtime share-state types
    kafka-client: guard kerberos oauth options record runtime sasl tls types
    schemas:
    iceberg: schemas
    schema-registry: options runtime schemas tls
    console: kafka-client kerberos oauth options runtime schema-registry schemas types
    planner: sizing
    cli: kafka-client options planner record runtime sasl schema-registry schemas tls types
    lifecycle: client controller coordinator disk erasure groups heartbeat image maintenance mirror objects partition peer quorum rebalancing recovery restore runtime share-state shares spool stream tier transactions types wal
    settings: access audit disk group-configs groups image kerberos ldap lifecycle oauth objects options partition peer recovery sasl server sizing spool stream tables tls transactions types wal
    link: client controller coordinator group-configs groups image kafka-client partition peer record runtime stream types
    restore: client controller format image objects partition recovery runtime tier transactions types
    tables: client iceberg image objects options partition peer record runtime schema-registry schemas types
    admin: access admin-apis audit client console controller erasure groups heartbeat image kafka-client ldap lifecycle link mirror objects options partition peer quorum rebalancing recovery restore runtime sasl server settings stream tables tls types
    daemon: access admin admin-apis audit client console disk group-apis groups heartbeat image kafka-client kerberos ldap lifecycle link mirror oauth objects options partition peer quorum rebalancing runtime server settings share-state shares stream tables tls transactions types wal
    node: admin audit cli daemon disk image kafka-client link objects options partition peer quorum record recovery runtime settings stream tier tls types
    house:
    dependencies:
    services: runtime
    fixture: client disk image maintenance objects quorum runtime stream types wal
    harness: services
    compat: harness services
    deploy: harness services
    faults: harness image quorum runtime services types
    bench: checksum client controller disk format harness image maintenance objects peer quorum runtime services stream types wal
    model:
    fuzz: admin-apis group-apis guard link record server
    sim: access admin-apis client controller coordinator disk format group-apis group-configs groups heartbeat iceberg image kafka-client lifecycle link mirror objects partition peer quorum rebalancing record recovery restore runtime server share-state shares sizing spool stream tables tier transactions types wal
";

fn allowed_dependencies(name: &str) -> Option<Vec<&'static str>> {
    let row = ALLOWED.lines().find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(':'))?;
    Some(row.split_whitespace().collect())
}

#[test]
fn crates_have_only_their_allowed_dependencies() {
    let mut offences = Vec::new();
    for (name, dependencies) in crates() {
        let Some(allowed) = allowed_dependencies(&name) else {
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
