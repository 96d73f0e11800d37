//! Two sites with one host each: a standby is set up, becomes the primary, and hands the role back.

use std::fs;
use std::path::{Path, PathBuf};

use aquifer_deploy::{Host, Hosts, in_own_namespaces, play};
use aquifer_harness::until;

use super::{PASSWORD, changed, played, starts, stripped, variables};

const SECURITY: &str = "aquifer_listeners: [{ protocol: SASL_SSL, port: 9092 }]\n\
     aquifer_host_options:\n  \
       authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer\n  \
       super.users: User:admin\n";
const CLIENT: &str = "security.protocol=SASL_SSL\nsasl.mechanisms=SCRAM-SHA-512\nsasl.username=admin\n\
     ssl.ca.location=/etc/aquifer/truststore.pem";
const CONFIRMED: [&str; 2] = ["-e", "aquifer_confirm_switch=true"];

/// Writes the inventory of the site that consists of host 1 or 2.
fn inventory(dir: &Path, hosts: &Hosts, number: usize, admin: &str, is_paired: bool) -> PathBuf {
    let other = 3 - number;
    let mut text = variables(&dir.join("aquifer")).replace("/cluster", &format!("/site-{number}"));
    text += &format!(
        "{SECURITY}aquifer_certs_dir: certs-{number}\naquifer_users: [{{ name: admin, password: {admin} }}]\n"
    );
    if is_paired {
        text += &format!(
            "aquifer_other_site:\n  bootstrap_servers: ['192.0.2.1{other}:9092']\n  \
             ca_file: certs-{other}/ca.pem\n  password: '{}'\n  rate: 50MiB\n  exclude_topics: [local-*]\n",
            PASSWORD.replace('\'', "''")
        );
    }
    let both = fs::read_to_string(hosts.inventory(&text)).expect("readable");
    let own = both.lines().filter(|line| !line.trim().starts_with(&format!("h{other}:")));
    let path = dir.join(format!("site-{number}.yml"));
    fs::write(&path, own.collect::<Vec<_>>().join("\n")).expect("written");
    path
}

/// The output of a command of the user admin, or its error.
fn as_admin(host: &Host, password: &str, command: &str) -> String {
    let client = format!("{CLIENT}\nsasl.password={password}\nbootstrap.servers={}", host.kafka());
    host.shell(&format!("umask 077; echo '{client}' >client; {command} --command-config client 2>&1 || true"))
}

fn refused(inventory: &Path, name: &str, text: &str) {
    let output = play(inventory, name, &[]).expect_err(text);
    assert!(output.split_whitespace().collect::<Vec<_>>().join(" ").contains(text), "{output}");
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn and Ansible"]
async fn a_standby_is_set_up_and_the_sites_switch_there_and_back() {
    let Some(dir) = in_own_namespaces() else { return };
    let hosts = Hosts::boot(&dir, 2).await;
    let [first, second] = hosts.iter().collect::<Vec<_>>()[..] else { panic!("there are two hosts") };
    stripped(&dir);
    played(&inventory(&dir, &hosts, 2, "revoked", false), "site", &[]);
    // The other site does not have the link's user yet.
    let east = inventory(&dir, &hosts, 1, "current", true);
    played(&east, "site", &[]);
    let (west, began) = (inventory(&dir, &hosts, 2, "revoked", true), starts(&hosts));
    played(&west, "site", &[]);
    as_admin(first, "current", "aquifer topic create orders");
    as_admin(first, "current", "echo one | aquifer produce orders");

    refused(&east, "standby", "it may be the primary");
    assert!(played(&west, "standby", &[]).contains("following"));
    assert_eq!(changed(&played(&west, "standby", &[])), [0]);
    refused(&east, "standby", "This cluster is the primary");
    let read = |host| as_admin(host, "current", "aquifer consume orders --from-beginning --until-end");
    until("the password follows the primary", async || (read(second) == "one").then_some(())).await;
    let outdated = played(&west, "site", &[]);
    assert!(changed(&outdated) == [0] && outdated.contains("This cluster is a standby"), "{outdated}");

    assert_eq!(changed(&played(&west, "switch", &[])), [0]);
    assert!(played(&west, "switch", &CONFIRMED).contains(&second.kafka()));
    as_admin(second, "current", "echo two | aquifer produce orders");
    assert_eq!(changed(&played(&east, "standby", &[])), [0], "the link has the same settings");
    assert!(played(&east, "switch", &CONFIRMED).contains(&first.kafka()));
    as_admin(first, "current", "echo three | aquifer produce orders");

    for site in [&east, &west] {
        let again = played(site, "site", &[]);
        assert!(changed(&again) == [0] && again.contains("Status: healthy"), "{again}");
    }
    assert_eq!([read(first), read(second)], ["one\ntwo\nthree"; 2]);
    assert_eq!(starts(&hosts), began);
}
