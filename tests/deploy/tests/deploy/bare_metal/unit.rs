//! The systemd unit.

use std::fs;
use std::process::Command;

use aquifer_deploy::{Hosts, in_own_namespaces, play};

use super::{played, stripped, variables};

#[test]
#[ignore = "needs systemd-analyze"]
fn the_unit_passes_the_verification_and_the_security_analysis_of_systemd() {
    let unit = aquifer_deploy::collection().join("roles/install/files/aquifer.service");
    let scratch = tempfile::tempdir().expect("a temporary directory");
    // The program need not be installed here.
    let text = fs::read_to_string(&unit).expect("the unit").replace("/usr/bin/aquifer", "/bin/true");
    let copy = scratch.path().join("aquifer.service");
    fs::write(&copy, text).expect("written");
    let analyze = |arguments: &[&str]| Command::new("systemd-analyze").args(arguments).arg(&copy).output();
    let verified = analyze(&["verify"]).expect("systemd-analyze is installed");
    // Unknown keys are only warnings, so any output is a failure.
    let said = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success() && said.is_empty(), "{said}");
    let secure = analyze(&["security", "--offline=true", "--threshold=15"]).expect("as before");
    assert!(secure.status.success(), "exposure is over 1.5:\n{}", String::from_utf8_lossy(&secure.stdout));
}

#[tokio::test]
#[ignore = "needs root, systemd-nspawn and Ansible"]
async fn the_unit_outlasts_a_late_disk_and_late_dns_but_not_an_invalid_option() {
    let Some(dir) = in_own_namespaces() else { return };
    let mut hosts = Hosts::boot(&dir, 1).await;
    let inventory = hosts.inventory(
        &(variables(&stripped(&dir))
            + "aquifer_address: late.example.com\naquifer_wal_mount: /var/lib/aquifer\n"),
    );
    let host = hosts.host(1);
    let until =
        |condition: &str| host.shell(&format!("timeout 120 sh -c 'until {condition}; do sleep 0.2; done'"));
    let name = format!("echo {} late.example.com >>/etc/hosts", host.address());
    let mount = "echo /srv/nvme0 /var/lib/aquifer none bind,nofail >/etc/fstab && systemctl daemon-reload";
    let _ = host.shell(&format!("{name} && {mount} && systemctl start /var/lib/aquifer"));
    played(&inventory, "site", &[]);

    let _ = host.shell(
        "systemctl stop /var/lib/aquifer && ! systemctl is-active aquifer && sed -i /late/d /etc/hosts \
         && echo absent /var/lib/aquifer ext4 nofail >/etc/fstab && systemctl daemon-reload \
         && systemctl start --no-block aquifer",
    );
    until("[ $(systemctl show -P NRestarts aquifer) -gt 30 ]");
    assert_eq!(host.shell("ls /var/lib/aquifer"), "", "the node has written to the root file system");
    let _ = host.shell(mount);
    until("journalctl -u aquifer -p err | grep -q late.example.com");
    let _ = host.shell(&name);
    until("systemctl -q is-active aquifer");
    assert!(!host.shell("journalctl -u aquifer -p warning").contains("INFO"));

    let _ = host
        .shell("echo wal.sise=1 >>/etc/aquifer/aquifer.properties && systemctl restart --no-block aquifer");
    until("systemctl -q is-failed aquifer");

    let before = host.shell("cksum /usr/bin/aquifer /etc/aquifer/*");
    fs::write(dir.join("stuck"), "#!/bin/sh\n[ $1 != serve ] || exec sleep 600\n").expect("written");
    let stuck = play(&inventory, "upgrade", &["-eaquifer_binary=stuck", "-eaquifer_start_limit_seconds=2"]);
    assert!(stuck.expect_err("the node is never ready").contains("The previous files were restored"));
    assert_eq!(host.shell("cksum /usr/bin/aquifer /etc/aquifer/*"), before);

    let moved = ["-e", r#"{"aquifer_host_options": {"wal.dir": "/var/lib/aquifer/new"}}"#];
    let _ = host.shell("cd /var/lib/aquifer && mkdir new && mv wal new");
    assert!(play(&inventory, "site", &moved).expect_err("the WAL is in new/wal").contains("data-location"));
    let _ = host.shell("cd /var/lib/aquifer && mv new/wal . && mv -T wal new");

    // After a new installation of the system, the data has another owner, the name is a loopback address, and IPv6 is disabled.
    let _ = host.shell(
        "chown -R 4711 /var/lib/aquifer && sed -i 's/.* late/127.0.1.1 late/' /etc/hosts \
         && printf '[Service]\\nRestrictAddressFamilies=~AF_INET6' >/etc/systemd/system/aquifer.service.d/ipv4.conf",
    );
    played(&inventory, "site", &moved);
    assert!(std::net::TcpStream::connect(host.kafka()).is_ok());

    let cache = "/var/lib/aquifer/new/cache";
    let with_cache = [&moved[..], &["-e", r#"{"aquifer_wal_submounts": ["cache"]}"#]].concat();
    assert!(
        play(&inventory, "site", &with_cache).expect_err("no mount").contains("no disk is mounted on cache")
    );
    let _ = host.shell(&format!(
        "mkdir -p {cache} && echo tmpfs {cache} tmpfs size=8G,mode=0700 >>/etc/fstab && systemctl daemon-reload \
         && systemctl start {cache}"
    ));
    played(&inventory, "site", &with_cache);
    let _ = host.shell(&format!(
        "systemctl stop {cache} && ! systemctl is-active aquifer && systemctl start aquifer"
    ));
    assert_eq!(
        host.shell(&format!("mountpoint -q {cache} && touch {cache}/file && echo mounted")).trim(),
        "mounted"
    );
    played(
        &inventory,
        "uninstall",
        &[&with_cache[..], &["-eaquifer_host=h1", "-eaquifer_remove_data=true"]].concat(),
    );
    assert_eq!(host.shell("find /var/lib/aquifer -mindepth 2").trim(), cache);
}
