//! The example inventories on their stores, with mistakes and dead hosts, while clients keep running.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use aquifer_deploy::{Example, Hosts, in_own_namespaces};
use aquifer_harness::Script;
use aquifer_services::{Artifact, Hdfs, Kdc, Minio, PrivateCa, Protection};

use super::{LIMIT, LOAD, METRICS, each_host_writes_and_the_next_reads, starts, stripped};

const POLICY: &str = include_str!("../../../../../deploy/bare-metal/s3-policy.json");
const KEY: &str = "vault_store_secret_key";
const SECRET: &str = r#"hush"b\c$d`e'f"#;
const RESTORED: &str = "The previous files were restored, and the node is ready again";
const BRIEF_GATE: &str = "-eaquifer_gate_limit_seconds=3";

async fn on_minio(release: Artifact, dir: &Path, hosts: &Hosts) -> (Minio, Example) {
    let ca = PrivateCa::naming(&["s3.example.com", &Hosts::SERVICES.to_string()]);
    let minio = Minio::start_with_tls_at(Hosts::SERVICES, &ca).await.expect("MinIO starts");
    minio.create_bucket("aquifer");
    minio.add_user("aquifer", SECRET, POLICY);
    let example = Example::copy("inventory.example.yml", release, dir, hosts)
        .replacing(":9000", &format!(":{}", minio.port()))
        .with_secret(KEY, SECRET);
    example.write("files/store-ca.pem", &ca.ca);
    stripped(&dir.join("files"));
    (minio, example)
}

/// Clients that fail on any error, and on any lost or duplicated record.
async fn start_clients(hosts: &Hosts) -> Script {
    let mut clients = Script::start(LOAD, &[&hosts.bootstrap(), "load", "6", "0.02"]).await;
    clients.expect("going", LIMIT).await;
    clients
}

async fn verify_clients(mut clients: Script) {
    clients.tell("enough").await;
    clients.finish(LIMIT).await;
}

/// The checksums and modes of each host's installation.
fn installed(hosts: &Hosts) -> Vec<String> {
    let list = "find /etc/aquifer /etc/systemd/system/aquifer* /usr/bin/aquifer* -type f -printf '%m %g %p\\n' \
                -exec cksum {} + 2>/dev/null | sort";
    hosts.iter().map(|host| host.shell(list)).collect()
}

/// The numbers of the hosts whose node has started since `before`, in the order of the starts.
fn restarted(hosts: &Hosts, before: &[u64]) -> Vec<usize> {
    let now = starts(hosts);
    let mut numbers: Vec<_> =
        (1..=before.len()).filter(|number| now[number - 1] != before[number - 1]).collect();
    numbers.sort_by_key(|number| now[number - 1]);
    numbers
}

/// The numbers of the hosts for which a run has announced this action.
fn announced(output: &str, action: &str) -> Vec<usize> {
    (1..=9).filter(|number| output.contains(&format!("broker-{number}.example.com will {action}"))).collect()
}

fn check_mode_plans_a_new_cluster(example: &Example, hosts: &Hosts, dir: &Path) {
    let plan =
        example.with_variable("aquifer_users: [{ name: ann, password: hush }]").played("site", &["--check"]);
    assert!(announced(&plan, "start") == [1, 2, 3] && plan.contains("+node.id=2"), "{plan}");
    assert_eq!(installed(hosts), ["", "", ""]);
    assert!(!dir.join("certs").exists());
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible, MinIO, kcat and librdkafka"]
async fn three_empty_hosts_become_a_cluster_that_restarts_only_as_announced() {
    let Some(dir) = in_own_namespaces() else { return };
    let mut hosts = Hosts::boot(&dir, 3).await;
    let (minio, example) = on_minio(Artifact::OldestAnsible, &dir, &hosts).await;
    check_mode_plans_a_new_cluster(&example, &hosts, &dir);
    example.refused("site", &["--limit", "broker-1*"], &["run site for all controllers together"]);
    let first = example.played("site", &[]);
    let servers = format!("Bootstrap servers (PLAINTEXT): {}", hosts.bootstrap());
    assert!(first.contains("3 of 3 checked nodes are ready") && first.contains(&servers), "{first}");
    let octal = example.replacing("room-b", "010").replacing("\"{{ vault_store_secret_key }}\"", "");
    octal.refused("site", &[], &["YAML reads broker.rack of", "key of aquifer_secret_options has no value"]);
    let modes =
        "cd /etc/aquifer && stat -c '%a %U %G' secrets.env keystore.pem store-ca.pem /var/lib/aquifer";
    assert_eq!(
        hosts.host(1).shell(modes),
        "600 root root\n640 root aquifer\n640 root aquifer\n750 aquifer aquifer"
    );
    let (clients, began) = (start_clients(&hosts).await, starts(&hosts));

    let reordered =
        example.replacing("aquifer:\n  hosts:\n", "aquifer:\n  hosts:\n    broker-[3:3].example.com:\n");
    let _ = hosts.host(1).shell("touch /etc/aquifer/notes /etc/aquifer/aquifer.properties");
    let again = reordered.played("site", &[]);
    assert!(!again.contains("changed: ["), "a second run changes nothing:\n{again}");

    let link =
        "aquifer_files:\n      - { dest: links/old.properties, content: 'bootstrap.servers=192.0.2.1:9' }\n";
    let changed = example
        .replacing("aquifer_files:\n", link)
        .replacing("room-b }", "room-b, http.listen: '{{ ansible_host }}:9645' }");
    let (files, plan) = (installed(&hosts), changed.played("site", &["--check"]));
    assert!(announced(&plan, "restart") == [2] && plan.contains("will restart: http.listen"), "{plan}");
    assert_eq!(installed(&hosts), files);
    changed.played("site", &[]);
    assert_eq!(restarted(&hosts, &began), [2]);
    assert!(TcpStream::connect((hosts.host(2).address(), 9645)).is_ok());
    assert!(installed(&hosts).iter().all(|files| files.contains("links/old.properties")));

    changed.replacing("192.0.2.1:9'", "192.0.2.1:7'").refused(
        "site",
        &["--limit", "broker-1*"],
        &["skip_checks=links"],
    );

    // The running nodes lose the store, which must not prevent the remedy.
    minio.add_user("aquifer", "hush-rotated", POLICY);
    let leads = |number: &usize| hosts.host(*number).shell(METRICS).contains("\naquifer_quorum_leader 1\n");
    let (leader, began) = ([1, 3].into_iter().find(leads).unwrap_or(2), starts(&hosts));
    example.with_secret(KEY, "hush-rotated").played("site", &[]);
    let order = restarted(&hosts, &began);
    assert!(order.len() == 3 && order[2] == leader, "node {leader} led the quorum: {order:?}");
    assert!(installed(&hosts).iter().all(|files| !files.contains("links/old.properties")));
    verify_clients(clients).await;
    each_host_writes_and_the_next_reads(&hosts, "first").await;
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible, MinIO and librdkafka"]
async fn a_mistake_is_rejected_or_rolled_back() {
    let Some(dir) = in_own_namespaces() else { return };
    let mut hosts = Hosts::boot(&dir, 3).await;
    let (_minio, example) = on_minio(Artifact::Ansible, &dir, &hosts).await;
    let example = example.replacing(
        "secret_options:\n",
        "secret_options:\n      store.journal.secret: hush-for-the-restore-points-of-this-test\n",
    );
    example.played("site", &[]);
    let (clients, began, files) = (start_clients(&hosts).await, starts(&hosts), installed(&hosts));

    let mistyped = example.with_secret(KEY, "hush-mistyped");
    mistyped.refused("site", &[], &["Nothing was installed", "store: "]);
    mistyped.refused("site", &["--check", "--limit", "broker-2*"], &["store: "]);
    example.with_variable("aquifer_acl: []").refused("access", &[], &["Did you mean aquifer_acls?"]);
    example.write_encrypted("host_vars/broker-1.example.com/vault.yml", "vault_pin: 01234567");
    let pinned = example.with_variable("aquifer_users: [{ name: ann, password: 'pin-{{ vault_pin }}' }]");
    pinned.refused("access", &["--limit", "broker-1*"], &["YAML reads vault_pin as a number"]);
    // The user can write to this directory, but the unit cannot. The other hosts have a valid change.
    let _ = hosts.host(3).shell("install -d -o aquifer /srv/audit");
    let audited =
        example.with_option("num.partitions: 2").replacing("room-c }", "room-c, audit.log: /srv/audit/log }");
    audited.refused("site", &[], &["Nothing was installed", "Read-only file system"]);
    let taken = example.with_option("http.listen: 127.0.0.1:22");
    taken.refused("site", &["--limit", "broker-1*"], &["port 22 is in use"]);
    let _ = hosts.host(1).shell("mkdir -p /srv/nvme0/kafka/logs");
    let moved = example.replacing("aquifer/wal", "kafka");
    moved.refused("site", &["--limit", "broker-1*"], &["the node's data has not moved"]);
    assert_eq!(hosts.host(1).shell("stat -c %U /srv/nvme0/kafka/logs"), "root");
    example.refused("uninstall", &["-eaquifer_host=broker-1*,broker-2*"], &["one at a time"]);
    assert_eq!((restarted(&hosts, &began), installed(&hosts)), (vec![], files.clone()));

    mistyped.refused("site", &["-eaquifer_skip_checks=store"], &["store-unavailable on node", RESTORED]);
    assert_eq!((restarted(&hosts, &began).len(), installed(&hosts)), (1, files.clone()));

    let misdirected = example.with_option("advertised.listeners: 'PLAINTEXT://{{ ansible_host }}:9029'");
    misdirected.refused("site", &["--limit", "broker-1*"], &["at its advertised address", RESTORED]);

    let began = starts(&hosts);
    example.write("files/broken", "#!/bin/sh\n[ $1 != serve ] || { echo a faulty release; exit 1; }\n");
    example.refused("upgrade", &["-eaquifer_binary=files/broken"], &["a faulty release", RESTORED]);
    assert_eq!((restarted(&hosts, &began).len(), installed(&hosts)), (1, files));

    example.replacing("hush-for", "hush-fro").refused(
        "site",
        &["--limit", "broker-1*"],
        &["skip_checks=journal-secret"],
    );

    let plan = example.played("site", &["--check"]);
    assert!(!plan.contains("changed: ["), "the nodes use the inventory's settings again:\n{plan}");
    verify_clients(clients).await;
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible, MinIO, kcat and librdkafka"]
async fn a_dead_first_host_is_replaced_by_a_new_one() {
    let Some(dir) = in_own_namespaces() else { return };
    let mut hosts = Hosts::boot(&dir, 4).await;
    let (_minio, example) = on_minio(Artifact::OldestAnsible, &dir, &hosts).await;
    let example = example.with_variable("aquifer_users: [{ name: leaver, password: \"hush\\n\" }]");
    assert!(example.played("site", &[]).contains("the password of leaver ends with a line break"));
    let clients = start_clients(&hosts).await;
    assert!(hosts.host(2).shell("aquifer user list").contains("leaver"));
    hosts.host(1).power_off().await;

    let example = example.replacing("password: \"hush\\n\"", "absent: true");
    example.played("access", &[]);
    assert!(!hosts.host(2).shell("aquifer user list").contains("leaver"));
    let (began, files) = (starts(&hosts), installed(&hosts));
    let majority = "needs a majority of 2";
    example.with_option("num.partitions: 2").refused("site", &[BRIEF_GATE], &[majority, "node 1 is down"]);
    example.refused("decommission", &["-eaquifer_host=broker-2.example.com"], &[majority]);
    example.refused("uninstall", &["-eaquifer_host=broker-2.example.com", BRIEF_GATE], &[majority]);
    example.refused("restore", &[], &["Unreachable or excluded by --limit: broker-1"]);
    example.refused("replace", &["-eaquifer_host=broker-9"], &["a host of the inventory"]);
    assert_eq!(installed(&hosts), files);

    // This node listens on all interfaces, because its own name resolves to 127.0.1.1.
    let example =
        example.replacing("  vars:\n", "    broker-4.example.com: { aquifer_node_id: 4 }\n  vars:\n");
    let added = example.played("site", &[]);
    assert!(added.contains("broker-1.example.com was left out, because it is down"), "{added}");
    example.played("decommission", &["-eaquifer_host=broker-1.example.com"]);
    assert_eq!(starts(&hosts)[..2], began[..2], "a new controller needs no restart of the others");

    let began = starts(&hosts);
    example.played("rolling_restart", &["--limit", "broker-2*"]);
    assert_eq!(restarted(&hosts, &began), [1], "the first of the remaining hosts");
    verify_clients(clients).await;
    each_host_writes_and_the_next_reads(&hosts, "first").await;
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible, HDFS, Kerberos, kcat and librdkafka"]
async fn the_inventory_alone_rebuilds_a_host_on_hdfs_with_kerberos() {
    let Some(dir) = in_own_namespaces() else { return };
    let mut hosts = Hosts::boot(&dir, 3).await;
    let kdc = Kdc::start_at(Hosts::SERVICES).await.expect("the KDC starts");
    let hdfs = Hdfs::start_with_kerberos(1, &kdc, Protection::Privacy).await.expect("HDFS starts");
    let example = Example::copy("inventory-hdfs.example.yml", Artifact::Ansible, &dir, &hosts)
        .replacing("# table.store.url", "table.store.url")
        .replacing("nameservice", &hdfs.address())
        .replacing("aquifer@EXAMPLE.COM", Kdc::USER);
    let read = |path: &Path| fs::read(path).expect("the service has written it");
    for name in ["core-site.xml", "hdfs-site.xml"] {
        example.write(&format!("files/hadoop/{name}"), read(&hdfs.config_dir().join(name)));
    }
    example.write("files/krb5.conf", read(kdc.config()));
    example.write_encrypted("files/aquifer.keytab", read(&kdc.keytab()));
    example.write("files/other.keytab", read(&kdc.add_service("other").expect("a keytab")));
    stripped(&dir.join("files"));

    check_mode_plans_a_new_cluster(&example, &hosts, &dir);
    example.played("site", &[]);
    let (clients, began, files) = (start_clients(&hosts).await, starts(&hosts), installed(&hosts));
    assert!(TcpStream::connect((hosts.host(1).address(), 9093)).is_err(), "mirroring has its own network");
    example.replacing("src: files/aquifer.keytab", "src: files/other.keytab").refused(
        "site",
        &[],
        &["store: ", "has no key of alice@", "correct store.hdfs.principal or store.hdfs.keytab"],
    );

    hosts.host(1).wipe().await;
    example.played("replace", &["-eaquifer_host=broker-1.example.com"]);
    assert_eq!((restarted(&hosts, &began), installed(&hosts)), (vec![1], files));
    verify_clients(clients).await;
    each_host_writes_and_the_next_reads(&hosts, "first").await;
    let _ = hosts.host(1).shell("aquifer store verify --checksums");
    let _ = hosts.host(1).shell(
        "aquifer config alter topic load --set table.enable=true && for attempt in $(seq 60); do \
         aquifer table status load | grep -E '^rows +[1-9]' && exit; sleep 1; done; aquifer table status load >&2; false",
    );
}
