//! A wrong and a right renewal of the certificate from a site's own CA, while clients run and connect.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use aquifer_deploy::{Host, Hosts, play};
use aquifer_harness::{kcat, until};
use tokio::io::AsyncWriteExt;
use tokio::process::{ChildStdin, Command};

use super::{ann, starts};

/// The playbook cannot read a PKCS12 file, so only a handshake with the node shows a fault.
pub(super) const VARIABLES: &str = "aquifer_keystore: site/keystore.p12\n\
     aquifer_files: [{ src: site/root.pem, dest: root.pem }]\n";
pub(super) const OPTIONS: [&str; 2] =
    ["ssl.truststore.location: /etc/aquifer/root.pem", "ssl.truststore.type: PEM"];
pub(super) const SECRET: &str = "ssl.keystore.password: hush";
pub(super) const WHOLE_CHAIN: &str = "-certfile root-middle.pem";
const SITE_CA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/site-ca");
const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Writes the inventory's keystore, with a new certificate for all hosts.
pub(super) async fn issue(dir: &Path, hosts: &Hosts, name: &str, chain: &str) {
    let names: Vec<_> = hosts.iter().map(|host| format!("IP:{}", host.address())).collect();
    let script = format!(
        "mkdir -p site && cd site && \"$0\" {name} root {} && \
         openssl pkcs12 -export -in {name}.pem -inkey {name}.key {chain} -passout pass:hush -out keystore.p12",
        names.join(",")
    );
    let output = Command::new("sh").args(["-c", &script, SITE_CA]).current_dir(dir).output().await;
    assert!(output.as_ref().expect("sh starts").status.success(), "{output:?}");
}

/// The subject of the certificate that a new client accepts.
async fn accepted(dir: &Path, host: &Host) -> Option<String> {
    let line = format!(
        "s_client -CAfile site/root.pem -verify_return_error -verify_ip {0} -connect {0}:9094",
        host.address()
    );
    let mut client = Command::new("openssl");
    client.args(line.split(' ')).current_dir(dir).stdin(Stdio::null());
    let output = client.output().await.expect("openssl starts");
    let text = String::from_utf8_lossy(&output.stdout);
    let subject = text.lines().find(|line| line.starts_with("subject=")).map(|line| line.replace(' ', ""));
    if output.status.success() { subject } else { None }
}

async fn assert_all_present(dir: &Path, hosts: &Hosts, name: &str) {
    for host in hosts.iter() {
        assert_eq!(accepted(dir, host).await, Some(format!("subject=CN={name}")), "{}", host.address());
    }
}

/// A producer's input, and the number of its records.
struct Load(ChildStdin, usize);

/// Runs `site` under load. Also returns the hosts at which a new connection has failed.
async fn site(
    dir: &Path,
    hosts: &Hosts,
    inventory: &Path,
    load: &mut Load,
) -> (Result<String, String>, BTreeSet<String>) {
    let inventory = inventory.to_owned();
    #[expect(clippy::disallowed_methods, reason = "the playbook blocks its thread, and is joined below")]
    let run = std::thread::spawn(move || play(&inventory, "site", &[]));
    let mut rejected = BTreeSet::new();
    while !run.is_finished() {
        for host in hosts.iter() {
            if accepted(dir, host).await.is_none() {
                rejected.insert(host.address());
            }
        }
        // kcat reads its input in blocks of 1 KiB.
        load.0.write_all(format!("renewal {:<1024}\n", load.1).as_bytes()).await.expect("the producer runs");
        load.1 += 1;
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    (run.join().expect("the playbook runs"), rejected)
}

pub(super) async fn a_wrong_one_is_undone_and_a_right_one_is_unnoticed(
    dir: &Path,
    hosts: &Hosts,
    inventory: &Path,
) {
    let bootstrap: Vec<_> = hosts.iter().map(|host| format!("{}:9094", host.address())).collect();
    let client = ann(dir, &bootstrap.join(","));
    let mut producer = kcat().arg("-P").args(&client).stdin(Stdio::piped()).spawn().expect("kcat starts");
    let mut load = Load(producer.stdin.take().expect("its input is piped"), 0);
    let consumed = dir.join("consumed");
    let mut consumer = kcat();
    consumer.args(["-C", "-u", "-q"]).args(&client).stdout(File::create(&consumed).expect("created"));
    let _consumer = consumer.kill_on_drop(true).spawn().expect("kcat starts");
    let keystores = || Vec::from_iter(hosts.iter().map(|it| it.shell("cksum /etc/aquifer/*.p12")));
    let (began, installed) = (starts(hosts), keystores());

    issue(dir, hosts, "chainless", "").await;
    let (result, rejected) = site(dir, hosts, inventory, &mut load).await;
    let refused = result.expect_err("the keystore lacks the intermediate CA");
    assert!(refused.contains("The previous files were restored, and the node has kept running"), "{refused}");
    assert!(rejected.len() <= 1, "the certificate has reached {rejected:?}");
    assert_eq!(keystores(), installed);
    assert_all_present(dir, hosts, "first").await;

    issue(dir, hosts, "renewed", WHOLE_CHAIN).await;
    let (result, rejected) = site(dir, hosts, inventory, &mut load).await;
    result.unwrap_or_else(|output| panic!("site failed:\n{output}"));
    assert_eq!((rejected, starts(hosts)), (BTreeSet::new(), began));
    assert_all_present(dir, hosts, "renewed").await;

    let Load(input, produced) = load;
    drop(input);
    assert!(producer.wait().await.expect("it ends").success(), "the producer has failed");
    until("the consumer has read every record", async || {
        let text = fs::read_to_string(&consumed).expect("readable");
        (text.matches("renewal ").count() == produced).then_some(())
    })
    .await;
}
