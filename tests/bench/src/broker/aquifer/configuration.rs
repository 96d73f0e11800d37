//! The configuration of the measured nodes.

use std::io;
use std::path::Path;

use aquifer_harness::{ClusterBuilder, NodeSpec, Role};

use crate::broker::{HEARTBEAT_BOUNDS, keys};

/// As for Kafka, deleted topics leave the disk soon and compaction begins immediately, so that a long benchmark fits on the disk.
const CLEANUP: [(&str, &str); 2] = [("store.delete.delay.ms", "10000"), ("log.cleaner.backoff.ms", "1000")];
/// Merges that would follow a load within half an hour begin after a second, so that a measurement can include them. They
/// then have fewer sources, and the smaller target size keeps their results from being merged again, as under a steady load.
const PROMPT_MERGES: [(&str, &str); 3] = [
    ("store.merge.age.ms", "1000"),
    ("store.merge.interval.ms", "500"),
    ("store.merge.object.bytes", "512MiB"),
];
/// An acknowledgement has the same meaning as in Kafka with `min.insync.replicas=2`.
const MIRRORED: [(&str, &str); 2] = [("wal.mode", "mirror"), ("min.insync.replicas", "2")];

/// Writes the configuration of one node for each `process.roles`. `set` has overrides of the form `NAME=VALUE`.
pub(super) fn configure(
    binary: &Path,
    roles: &[&str],
    directory: &Path,
    wal_size: Option<&str>,
    set: &[String],
) -> io::Result<Vec<NodeSpec>> {
    let mut builder =
        if roles.len() == 1 { standalone(directory) } else { cluster(binary, roles, directory)? };
    builder = builder.settings(&HEARTBEAT_BOUNDS).settings(&CLEANUP).settings(&PROMPT_MERGES);
    builder = builder.second_listener("TLS").settings(&[
        ("listener.name.tls.ssl.keystore.type", "PEM"),
        ("listener.name.tls.ssl.keystore.location", &keys::keystore(directory).display().to_string()),
    ]);
    if let Some(size) = wal_size {
        builder = builder.settings(&[("wal.size", size), ("wal.mirror.size", size)]);
    }
    let overrides = set.iter().map(|option| option.split_once('=').unwrap_or((option, "")));
    let overrides: Vec<_> = overrides.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    builder.specs().iter().try_for_each(|node| builder.write(node, &overrides))?;
    Ok(builder.specs().to_vec())
}

fn standalone(directory: &Path) -> ClusterBuilder {
    let mut builder = ClusterBuilder::with_product_defaults(directory);
    builder.add(1, Role::Standalone);
    builder.settings(&[("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,TLS:SSL")])
}

fn cluster(binary: &Path, roles: &[&str], directory: &Path) -> io::Result<ClusterBuilder> {
    let mut builder = ClusterBuilder::with_product_defaults(directory);
    for (id, roles) in (1..).zip(roles) {
        let role = match *roles {
            "broker" => Role::Broker,
            "controller" => Role::Controller,
            _ => Role::Both,
        };
        builder.add(id, role);
    }
    let protocols = ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,TLS:SSL,CONTROLLER:SSL");
    Ok(builder.settings(&MIRRORED).internal_tls(binary)?.settings(&[protocols]))
}
