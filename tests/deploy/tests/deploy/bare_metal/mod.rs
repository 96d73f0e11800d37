//! The Ansible collection turns three empty Debian hosts into a cluster, which then survives routine
//! operations.

mod directory;
mod examples;
mod renewal;
mod sites;
mod unit;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use aquifer_deploy::{Host, Hosts, Recap, in_own_namespaces, lint, play};
use aquifer_harness::{Script, aquifer, kcat};
use aquifer_services::Artifact;

/// The script that runs and verifies the clients. It is shared with the compatibility tests.
const LOAD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../compat/scripts/moves.py");
/// Time limit for one exchange with the client script.
const LIMIT: Duration = Duration::from_secs(120);
const METRICS: &str = "python3 -c 'import urllib.request as r; print(r.urlopen(\"http://127.0.0.1:9644/metrics\").read().decode())'";
const SECRET: &str = r#"a"b\c$d`e'f"#;

/// The binary without debug symbols, because it is copied to three hosts.
fn stripped(dir: &Path) -> PathBuf {
    let copy = dir.join("aquifer");
    let strip = Command::new("strip").arg("-o").arg(&copy).arg(aquifer()).status().expect("strip starts");
    assert!(strip.success(), "strip: {strip}");
    copy
}

fn variables(binary: &Path) -> String {
    format!(
        "aquifer_binary: {}\n\
         aquifer_user_id: 900\n\
         aquifer_gate_limit_seconds: 60\n\
         aquifer_options:\n  \
           store.url: file:///srv/store/cluster\n  \
           store.offload.interval.ms: 500\n  \
           store.journal.interval.ms: 1000\n  \
           wal.size: 256MiB\n  \
           wal.mirror.size: 128MiB\n  \
           offsets.topic.num.partitions: 5\n  \
           group.initial.rebalance.delay.ms: 0\n\
         aquifer_secret_options:\n  \
           store.s3.secret.key: '{}'\n",
        binary.display(),
        SECRET.replace('\'', "''"),
    )
}

fn played(inventory: &Path, name: &str, arguments: &[&str]) -> String {
    let output = play(inventory, name, arguments).unwrap_or_else(|output| panic!("{name} failed:\n{output}"));
    assert!(
        !output.contains("PRIVATE KEY") && !output.contains(r"b\c$d"),
        "{name} shows a secret:\n{output}"
    );
    output
}

fn changed(output: &str) -> Vec<u32> {
    Recap::all(output).iter().filter(|recap| recap.host != "localhost").map(|recap| recap.changed).collect()
}

/// One record through each host, read from the next one.
async fn each_host_writes_and_the_next_reads(hosts: &Hosts, topic: &str) {
    let all: Vec<String> = hosts.iter().map(Host::kafka).collect();
    for (index, here) in all.iter().enumerate() {
        let text = format!("through {here}");
        let mut produce = kcat();
        produce.args(["-P", "-b", here, "-t", topic, "-X", "message.timeout.ms=30000"]);
        produce.stdin(Stdio::piped());
        let mut child = produce.spawn().expect("kcat starts");
        let mut input = child.stdin.take().expect("its input is piped");
        tokio::io::AsyncWriteExt::write_all(&mut input, format!("{text}\n").as_bytes())
            .await
            .expect("written");
        drop(input);
        assert!(child.wait().await.expect("it ends").success(), "kcat cannot write through {here}");
        let next = &all[(index + 1) % all.len()];
        let output =
            kcat().args(["-C", "-e", "-q", "-b", next, "-t", topic]).output().await.expect("kcat ends");
        let read = String::from_utf8_lossy(&output.stdout);
        assert!(read.contains(&text), "'{text}' is not read from {next}: {read}");
    }
}

/// When each host's node began, in microseconds of the one clock that all hosts share.
fn starts(hosts: &Hosts) -> Vec<u64> {
    let ask = "systemctl show --property=ExecMainStartTimestampMonotonic --value aquifer.service";
    hosts.iter().map(|host| host.shell(ask).parse().expect("a number")).collect()
}

/// All records of the topic `first` with their partitions and offsets, sorted.
async fn records(hosts: &Hosts) -> Vec<String> {
    records_at(&hosts.bootstrap()).await
}

async fn records_at(bootstrap: &str) -> Vec<String> {
    let mut consume = kcat();
    consume.args(["-C", "-e", "-q", "-f", "%p %o %s\n", "-t", "first", "-b", bootstrap]);
    let output =
        tokio::time::timeout(LIMIT, consume.output()).await.expect("kcat ends").expect("kcat starts");
    let mut records: Vec<_> = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
    records.sort();
    assert!(!records.is_empty(), "no record was read: {}", String::from_utf8_lossy(&output.stderr));
    records
}

/// Waits for a restore point that contains all writes so far.
async fn until_restore_point(host: &Host) {
    let began = tokio::time::Instant::now();
    loop {
        let (waited, metrics) = (began.elapsed(), host.shell(METRICS));
        let age = metrics.lines().find_map(|line| line.strip_prefix("aquifer_restore_point_age_seconds "));
        // The age may be rounded down to whole seconds.
        if age.is_some_and(|age| age.parse::<f64>().expect("a number") + 1.0 < waited.as_secs_f64()) {
            return;
        }
        assert!(waited < LIMIT, "there is no new restore point; the age is {age:?}");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// The number of directories into which the playbooks have moved the old contents of `dir`, on each host.
fn moved_aside(hosts: &Hosts, dir: &str) -> Vec<usize> {
    let find = format!("find /var/lib/aquifer -maxdepth 1 -name '{dir}.old-*' -not -empty");
    hosts.iter().map(|host| host.shell(&find).lines().count()).collect()
}

/// h2 loses its metadata but keeps its WAL, and h3 is replaced by an empty host.
async fn a_lost_majority_is_recovered(hosts: &mut Hosts, inventory: &Path) {
    let before = records(hosts).await;
    let _ = hosts.host(2).shell(
        "systemctl stop --no-block aquifer; systemctl kill --signal=KILL aquifer; systemctl stop aquifer \
         && rm -r /var/lib/aquifer/metadata/*",
    );
    hosts.host(3).wipe().await;

    let without_h3 = r#"{"ansible_port": "{{ 1 if inventory_hostname == 'h3' else 22 }}"}"#;
    let shown = played(inventory, "force_quorum", &["-e", without_h3]);
    assert!(shown.contains("What may be lost") && shown.contains("Unreachable hosts: h3"), "{shown}");
    assert_eq!(changed(&shown), [0, 0, 0], "a dry run changes nothing:\n{shown}");
    let _ = hosts.host(1).shell("test ! -e /var/lib/aquifer/metadata/before-force");

    played(inventory, "force_quorum", &["-e", "aquifer_confirm_force=true"]);
    assert_eq!(records(hosts).await, before);
    assert_eq!(moved_aside(hosts, "wal"), [0, 0, 0], "the WALs stay in place");
}

/// The old cluster still runs, so the playbook has to stop it and to move its data aside.
async fn the_cluster_is_restored_from_the_store(hosts: &mut Hosts, inventory: &Path) {
    let (before, began) = (records(hosts).await, starts(hosts));
    until_restore_point(hosts.host(1)).await;
    let shown = played(inventory, "restore", &[]);
    assert!(shown.contains("aquifer_confirm_restore=true") && shown.contains("1,2,3"), "{shown}");
    assert_eq!(starts(hosts), began, "a dry run stops no node");

    let confirmed = "aquifer_confirm_restore=true aquifer_discard_metadata=true";
    let refused = play(inventory, "restore", &["-e", confirmed]).expect_err("the cluster is running");
    assert!(refused.contains("The broker on this host belongs to a running cluster"), "{refused}");
    assert_eq!(starts(hosts), began, "a refused run stops no node");

    let _ = hosts.host(1).shell("cd /var/lib/aquifer/wal && install -d -o aquifer cache && touch cache/left");
    played(inventory, "restore", &["-e", confirmed, "-e", "aquifer_fence_running=true"]);
    assert_eq!(moved_aside(hosts, "wal"), [1, 1, 1]);
    let _ = hosts.host(1).shell("test ! -e /var/lib/aquifer/wal.old-*/cache/left");
    assert_eq!(records(hosts).await, before);
    each_host_writes_and_the_next_reads(hosts, "restored").await;
}

/// h3 is a spare host, and h1 and h2 are production. The operator first forgets to copy the store, and then runs `site` too early.
async fn a_restore_is_rehearsed_on_a_spare_host(hosts: &mut Hosts, inventory: &Path) {
    let (production, spare) = (hosts.host(1).kafka(), hosts.host(3).kafka());
    let before = records_at(&production).await;
    let began = starts(hosts)[..2].to_vec();
    let text = fs::read_to_string(inventory).expect("readable");
    let lines = text.lines().filter(|line| !["h1:", "h2:"].iter().any(|host| line.trim().starts_with(host)));
    let text = lines.collect::<Vec<_>>().join("\n") + "\n    aquifer_certs_dir: drill-certs\n";
    let drill = inventory.with_file_name("drill.yml");
    let confirmed = ["-e", "aquifer_confirm_restore=true"];

    fs::write(&drill, &text).expect("written");
    let refused = play(&drill, "restore", &confirmed).expect_err("this is the store of production");
    assert!(refused.contains("A cluster is still writing to the object store"), "{refused}");

    // Files vanish while the cluster runs, which makes `cp` fail.
    let copy = "cp --archive --no-clobber --no-target-directory /srv/store/cluster /srv/store/copy";
    let _ = hosts.host(3).shell(&format!("{copy}; {copy}; test -d /srv/store/copy/data"));
    fs::write(&drill, text.replace("/srv/store/cluster", "/srv/store/copy")).expect("written");
    let refused = play(&drill, "site", &[]).expect_err("the copy belongs to a cluster");
    assert!(refused.contains("run the playbook restore"), "{refused}");
    let _ = hosts.host(3).shell("test -e /var/lib/aquifer/metadata/log");
    played(&drill, "restore", &confirmed);

    let _ = hosts.host(3).shell("aquifer store verify --checksums");
    assert_eq!(records_at(&spare).await, before);
    assert_eq!(records_at(&production).await, before);
    assert_eq!(starts(hosts)[..2], began, "production keeps running");
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible and kcat"]
async fn a_deployed_cluster_is_recovered_restored_and_uninstalled() {
    let Some(dir) = in_own_namespaces() else { return };
    let mut hosts = Hosts::boot(&dir, 3).await;
    let inventory = hosts.inventory(&variables(&stripped(&dir)));
    played(&inventory, "site", &[]);
    each_host_writes_and_the_next_reads(&hosts, "first").await;

    a_lost_majority_is_recovered(&mut hosts, &inventory).await;
    the_cluster_is_restored_from_the_store(&mut hosts, &inventory).await;

    let with_data = ["-e", "aquifer_host=h3", "-e", "aquifer_remove_data=true"];
    let spooled = "/var/lib/aquifer/wal/spool/00000000009999999999.object";
    let _ = hosts.host(3).shell(&format!("touch {spooled}"));
    let refused =
        play(&inventory, "uninstall", &with_data).expect_err("a spooled object may be the only copy");
    assert!(refused.contains("the spool holds"), "{refused}");
    let _ = hosts.host(3).shell(&format!("rm {spooled} && systemctl start aquifer"));
    played(&inventory, "uninstall", &with_data);
    let left =
        hosts.host(3).shell("ls -d /var/lib/aquifer /etc/aquifer /usr/bin/aquifer 2>/dev/null || true");
    assert_eq!(left, "");
    let again = play(&inventory, "uninstall", &with_data);
    let refused = again.expect_err("what the WAL of a node has that does not run may be nowhere else");
    assert!(refused.contains("the node is not running"), "{refused}");

    a_restore_is_rehearsed_on_a_spare_host(&mut hosts, &inventory).await;
}

/// The password for clients of the secured listener.
const PASSWORD: &str = r#"p"a$s\w'd"#;

/// What an operator adds to the inventory on the way to a secured cluster.
fn secured(binary: &Path, listeners: &str, options: &[&str]) -> String {
    let options: String = options.iter().chain(&renewal::OPTIONS).map(|line| format!("  {line}\n")).collect();
    variables(binary).replace("aquifer_options:\n", &format!("aquifer_options:\n{options}"))
        + &format!("  {}\n", renewal::SECRET)
        + &format!(
            "  http.password: '{secret}'\n\
             aquifer_listeners: {listeners}\n\
             aquifer_users:\n  \
               - {{ name: ann, password: '{secret}' }}\n\
             aquifer_acls:\n  \
               - {{ principal: 'User:ann', operations: [Read, Write, Create], topic: first }}\n",
            secret = PASSWORD.replace('\'', "''"),
        )
        + renewal::VARIABLES
}

/// The arguments with which kcat uses the topic `first` as ann.
fn ann(dir: &Path, bootstrap: &str) -> Vec<String> {
    let ca = format!("ssl.ca.location={}", dir.join("site/root.pem").display());
    let password = format!("sasl.password={PASSWORD}");
    let settings =
        ["security.protocol=SASL_SSL", "sasl.mechanism=SCRAM-SHA-256", "sasl.username=ann", &password, &ca];
    let settings = settings.into_iter().flat_map(|set| ["-X", set]);
    ["-b", bootstrap, "-t", "first"].into_iter().chain(settings).map(str::to_owned).collect()
}

/// What ann reads through the secured port of the first host, after she has written `text` there.
async fn written_and_read_by_ann(dir: &Path, address: &str, text: &str) -> String {
    let common = ann(dir, address);
    let mut produce = kcat();
    produce.args(["-P", "-X", "message.timeout.ms=30000"]).args(&common).stdin(Stdio::piped());
    let mut child = produce.spawn().expect("kcat starts");
    let mut input = child.stdin.take().expect("its input is piped");
    tokio::io::AsyncWriteExt::write_all(&mut input, format!("{text}\n").as_bytes()).await.expect("written");
    drop(input);
    assert!(child.wait().await.expect("it ends").success(), "ann cannot write through {address}");
    let output = kcat().args(["-C", "-e", "-q"]).args(&common).output().await.expect("kcat ends");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn, Ansible, OpenLDAP, kcat and librdkafka"]
async fn a_running_cluster_is_secured_listener_by_listener() {
    let Some(dir) = in_own_namespaces() else { return };
    let hosts = Hosts::boot(&dir, 3).await;
    let binary = stripped(&dir);
    let inventory = hosts.inventory(&variables(&binary));
    played(&inventory, "site", &[]);
    let bootstrap = hosts.bootstrap();
    let mut load = Script::start(LOAD, &[&bootstrap, "load", "6", "0.005"]).await;
    load.expect("going", LIMIT).await;

    // The new listener beside the old one, and a protected HTTP port, which the collection itself queries.
    let both = "[{ protocol: PLAINTEXT, port: 9092 }, { protocol: SASL_SSL, port: 9094 }]";
    let http = "http.security.protocol: SSL";
    renewal::issue(&dir, &hosts, "first", renewal::WHOLE_CHAIN).await;
    let _ = hosts.inventory(&secured(&binary, both, &[http]));
    let output = played(&inventory, "site", &[]);
    assert!(!output.contains("p\"a$s") && !output.contains("p\\\"a$s"), "site shows a password:\n{output}");
    assert!(output.contains("ACL added: User:ann may Write topic first"), "it tells what it did:\n{output}");
    let again = played(&inventory, "site", &[]);
    assert_eq!(changed(&again), [0, 0, 0], "a second run changes nothing:\n{again}");
    let address = format!("{}:9094", hosts.iter().next().expect("there are three").address());
    let read = written_and_read_by_ann(&dir, &address, "beside").await;
    assert!(read.contains("beside"), "{read}");
    renewal::a_wrong_one_is_undone_and_a_right_one_is_unnoticed(&dir, &hosts, &inventory).await;

    // Clients of the old listener keep working until they switch, and none of their records is lost.
    load.tell("enough").await;
    load.finish(LIMIT).await;
    let alone = "[{ protocol: SASL_SSL, port: 9094 }]";
    let rules = "authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let revoke = std::process::Command::new(&binary).args(["certs", "revoke"]).current_dir(&dir).status();
    assert!(revoke.expect("it runs").success());
    let regulated = "aquifer_audit: { logins: true, topics: [first] }\n\
                     aquifer_crl_files: ['{{ aquifer_certs_dir }}/crl.pem']\n\
                     aquifer_erase_delay_ms: 86400000\n";
    let slapd = directory::start(&dir, "hush-first").await;
    let _ = hosts.inventory(&(secured(&binary, alone, &[http, rules]) + regulated + directory::VARIABLES));
    played(&inventory, "site", &[]);
    let read = written_and_read_by_ann(&dir, &address, "alone").await;
    assert!(read.contains("beside") && read.contains("alone"), "{read}");
    for host in hosts.iter() {
        assert!(std::net::TcpStream::connect(host.kafka()).is_err(), "{} is still open", host.kafka());
        let status = host.shell("aquifer erase status first");
        assert!(status.contains("erased within 1day"), "{status}");
    }
    directory::its_password_changes_without_a_restart(&dir, slapd, &hosts, &inventory).await;
}

#[test]
#[ignore = "needs ansible-lint"]
fn the_collection_passes_ansible_lint() {
    let scratch = tempfile::tempdir().expect("a temporary directory");
    if let Err(findings) = lint(scratch.path()) {
        panic!("{findings}");
    }
}

#[test]
#[ignore = "needs Ansible and OpenSSL"]
fn the_collection_passes_its_unit_tests() {
    let mut python = Command::new(Artifact::Ansible.path());
    python.args(["-B", concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/collection_tests.py")]);
    let output = python.env("PYTHONPATH", aquifer_deploy::collection()).output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
