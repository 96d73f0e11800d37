//! The definition of every condition. The table in `docs/operate/monitoring.md` is generated from these.
//!
//! A released name never changes, because scripts and alerts match it.

use std::time::Duration;

/// A problem that makes a cluster unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Its name in JSON and in the metric.
    pub name: &'static str,
    /// `critical` if clients, records or a deadline are affected, and otherwise `warning`.
    pub severity: &'static str,
    /// How long a node observes it before reporting it. `None` if only a tool can observe it.
    pub delay: Option<Duration>,
    /// The section of the manual with the remedy.
    pub manual: &'static str,
    /// Its meaning. Unlike the message of a finding, it reveals nothing about the cluster.
    pub summary: &'static str,
}

macro_rules! conditions {
    ($($constant:ident $name:literal: $severity:ident, $delay:tt, $manual:literal, $summary:literal;)+) => {
        impl Condition {
            $(
                #[doc = $summary]
                pub const $constant: Self = Self {
                    name: $name,
                    severity: conditions!(@severity $severity),
                    delay: conditions!(@delay $delay),
                    manual: $manual,
                    summary: $summary,
                };
            )+

            /// All conditions of this release.
            pub const ALL: &[Self] = &[$(Self::$constant),+];
        }
    };
    (@severity critical) => { "critical" };
    (@severity warning) => { "warning" };
    (@delay tools) => { None };
    (@delay $seconds:literal) => { Some(Duration::from_secs($seconds)) };
}

// constant, name: severity, delay in seconds (or `tools`), section of the manual, summary
conditions! {
    QUORUM_LOST "quorum-lost": critical, tools, "docs/operate/troubleshooting.md#the-metadata-quorum-has-no-leader",
        "No majority of the controllers is available.";
    NODE_ISOLATED "node-isolated": warning, tools, "docs/operate/operations.md#failure-handling",
        "A node has no contact with the metadata quorum.";
    VOTER_LAGGING "voter-lagging": warning, tools, "docs/operate/troubleshooting.md#the-metadata-quorum-has-no-leader",
        "A voter has not caught up with the metadata log for 30 s.";
    METADATA_DIFFERS "metadata-differs": critical, 0, "docs/operate/recovery.md#metadata-that-differs",
        "A controller has committed metadata that the quorum lacks.";
    NODE_DOWN "node-down": warning, tools, "docs/operate/operations.md#replacing-a-dead-node",
        "A node was stopped or has failed.";
    NODE_UNREACHABLE "node-unreachable": warning, tools, "docs/operate/troubleshooting.md#a-client-cannot-connect",
        "A node does not respond to the health check.";
    NODE_STARTING "node-starting": warning, 0, "docs/operate/troubleshooting.md#a-node-does-not-start",
        "A node is running, but is still starting or repairing itself.";
    NODE_NOT_READY "node-not-ready": warning, 0, "docs/operate/troubleshooting.md#producers-are-slow-or-time-out",
        "A node has started, but cannot serve.";
    BROKER_DEGRADED "broker-degraded": warning, 0, "docs/operate/troubleshooting.md#a-broker-is-degraded",
        "A broker is much slower than the other brokers, or cannot work while they can.";
    NAME_RESOLUTION_DEGRADED "name-resolution-degraded": warning, 0, "docs/operate/network.md#name-resolution",
        "A node's name lookups take more than a second, or fail for a name that had an address.";
    CONNECTIONS_NEAR_LIMIT "connections-near-limit": warning, 0, "docs/operate/network.md#client-connections",
        "The client connections of a broker or a listener exceed 80 % of `max.connections`.";
    PARTITIONS_OFFLINE "partitions-offline": critical, 5, "docs/operate/operations.md#failure-handling",
        "Partitions have no leader.";
    REPLICAS_OUT_OF_SYNC "replicas-out-of-sync": warning, tools, "docs/operate/operations.md#failure-handling",
        "Partitions have replicas on brokers that do not serve.";
    TAKEOVER_BLOCKED "takeover-blocked": critical, 0, "docs/operate/recovery.md#recovering-from-a-blocked-takeover",
        "The WAL of a failed broker cannot be recovered yet.";
    WAL_COPIES_REDUCED "wal-copies-reduced": warning, 8, "docs/operate/monitoring.md#reduced-copies",
        "A broker writes fewer copies of its WAL than the cluster can hold.";
    BELOW_MIN_INSYNC "below-min-insync-replicas": critical, 5, "docs/operate/monitoring.md#reduced-copies",
        "Partitions have fewer WAL copies than `min.insync.replicas`, and reject writes.";
    SPOOL_COPIES_REDUCED "spool-copies-reduced": warning, 8, "docs/operate/monitoring.md#reduced-copies",
        "Spooled objects have fewer replicas than the cluster can hold.";
    SPOOL_UNREADABLE "spool-unreadable": critical, 0, "docs/operate/recovery.md#disk-loss-during-an-outage",
        "Spooled objects have no replica on a live broker.";
    DISK_SUSPECT "disk-suspect": warning, 0, "docs/operate/monitoring.md#a-suspect-disk",
        "A disk of a node has damaged or outdated files, has returned errors, has hung, or is not mounted.";
    CLOCK_SKEW "clock-skew": warning, 0, "docs/operate/monitoring.md#clock-skew",
        "The clock of a host has jumped, or differs from the other nodes, by more than 30 s.";
    STORE_UNAVAILABLE "store-unavailable": warning, 0, "docs/operate/stores.md#object-store-outages",
        "A broker cannot use the object store.";
    STORE_SERVER_AVOIDED "store-server-avoided": warning, 10, "docs/operate/stores.md#several-servers",
        "A broker avoids a server of the S3 store, because it has failed or belongs to another store.";
    STORE_REJECTED "store-rejected": warning, 0, "docs/operate/stores.md#rejected-requests",
        "HDFS is running, but denies a broker access, or lacks the required redundancy or protection.";
    STORE_MISMATCH "store-mismatch": critical, 0, "docs/operate/stores.md#store-identity-checks",
        "The object store is empty, outdated, or belongs to another cluster.";
    UPLOADS_BEHIND "uploads-behind": warning, 60, "docs/operate/troubleshooting.md#producers-are-slow-or-time-out",
        "The upload backlog of a broker exceeds half of its limit.";
    MERGES_BEHIND "merges-behind": critical, 0, "docs/operate/monitoring.md#merge-backlog-and-metadata-size",
        "The merge backlog throttles producers.";
    OBJECT_DAMAGED "object-damaged": critical, 0, "docs/operate/recovery.md#verifying-the-store",
        "A read or a verification has found a damaged object in the store.";
    OBJECT_MISSING "object-missing": critical, 0, "docs/operate/recovery.md#verifying-the-store",
        "A read, a listing or a verification has found that the store lacks a needed object.";
    RESTORE_POINT_BROKEN "restore-point-broken": critical, 0, "docs/operate/stores.md#a-full-store",
        "The store lacks objects that the newest restore point needs, usually because it was full.";
    RESTORE_POINT_OVERDUE "restore-point-overdue": warning, 10, "docs/operate/recovery.md#restore-points",
        "No restore point has been written for three intervals.";
    LINK_STOPPED "link-stopped": critical, 0, "docs/start/migration.md#problems",
        "A link has stopped copying partitions.";
    STANDBY_BEHIND "standby-behind": warning, 10, "docs/operate/standby.md#monitoring",
        "A standby link may lack the records of the last 30 s or more, or cannot copy some topics, positions, ACLs or users.";
    SOURCE_NOT_FENCED "source-not-fenced": warning, 10, "docs/operate/standby.md#the-old-primary",
        "The source of a link that has failed over responds again, and cannot be fenced.";
    SWITCH_UNFINISHED "switch-unfinished": warning, 30, "docs/operate/standby.md#an-interrupted-switch",
        "A planned switch has not ended, so the old primary may be read-only, or the new primary may have no standby.";
    LINK_SOURCE_BEHIND "link-source-behind": warning, 10, "docs/start/migration.md#returning-to-the-source",
        "The source of promoted topics has lacked records for 10 s, although a link should keep it current.";
    DIRECTORY_DEGRADED "directory-degraded": warning, 0, "docs/operate/compliance.md#when-the-directory-is-unavailable",
        "A broker can use the LDAP directory, but a server fails, the service password is outdated, or a file cannot be reloaded.";
    DIRECTORY_UNAVAILABLE "directory-unavailable": critical, 0, "docs/operate/compliance.md#when-the-directory-is-unavailable",
        "A broker cannot use the LDAP directory.";
    CERTIFICATE_REFUSED "certificate-refused": warning, 0, "docs/operate/security.md#refused-certificates",
        "A node keeps its previous TLS certificates, because the changed files are unusable or clients may reject them.";
    CRL_UNUSABLE "crl-unusable": warning, 0, "docs/operate/compliance.md#revoking-certificates",
        "A certificate revocation list has expired, is not valid yet, or cannot be reloaded.";
    IDENTITY_PROVIDER_UNAVAILABLE "identity-provider-unavailable": critical, 10, "docs/operate/security.md#oauth",
        "A broker cannot load the signing keys of the OAuth identity provider.";
    ERASURE_LATE "erasure-late": critical, 0, "docs/operate/compliance.md#erasure-deadlines",
        "An erasure has taken more than three quarters of the time until its deadline.";
    COMPACTION_LATE "compaction-late": warning, 300, "docs/operate/compliance.md#compacted-topics",
        "Compaction has not removed deleted keys or replaced values by their erasure deadline.";
    TABLE_PAUSED "table-paused": warning, 60, "docs/operate/tables.md#problems",
        "An error stops a topic's table, or some of its partitions.";
    TABLE_DEGRADED "table-degraded": warning, 60, "docs/operate/tables.md#problems",
        "A topic's table is far behind, has recently missed deleted records, or cannot be maintained.";
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operate/monitoring.md");
    const HEADER: &str =
        "| Condition and remedy | Severity | Meaning | Nodes report it |\n|---|---|---|---|\n";

    fn row(Condition { name, severity, delay, manual, summary }: &Condition) -> String {
        let link = manual.replace("docs/", "../").replace("../operate/", "").replace("monitoring.md", "");
        let delay = match delay.map(|delay| delay.as_secs()) {
            None => "no".to_owned(),
            Some(0) => "immediately".to_owned(),
            Some(seconds) => format!("after {seconds} s"),
        };
        format!("| [`{name}`]({link}) | {severity} | {summary} | {delay} |")
    }

    #[test]
    fn the_table_in_the_manual_matches_the_list() {
        let page = fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(HEADER).expect("the page has the table");
        let (table, after) = rest.split_once("\n\n").expect("text follows the table");
        let rows = Condition::ALL.iter().map(row).collect::<Vec<_>>().join("\n");
        if std::env::var_os("AQUIFER_REGENERATE").is_some() {
            return fs::write(PAGE, format!("{before}{HEADER}{rows}\n\n{after}")).unwrap();
        }
        assert_eq!(table, rows, "run: AQUIFER_REGENERATE=1 cargo test -p aquifer-kafka-client conditions");
    }

    #[test]
    fn names_are_unique() {
        let names: BTreeSet<_> = Condition::ALL.iter().map(|condition| condition.name).collect();
        assert_eq!(names.len(), Condition::ALL.len());
    }
}
