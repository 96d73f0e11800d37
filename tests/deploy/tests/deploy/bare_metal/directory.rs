//! OpenLDAP for the secured cluster, and the rotation of its service account's password.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::Path;

use aquifer_deploy::{Hosts, play};
use aquifer_harness::{aquifer, until};
use aquifer_services::Artifact;
use tokio::process::{Child, Command};

use super::{played, starts};

pub(super) const VARIABLES: &str = "aquifer_ldap: { urls: ['ldaps://s3.example.com'], bind_dn: 'cn=aquifer,o=site', \
     user_base_dn: o=site, password_file: ldap/password, ca_file: ldap/certs/ca.pem }\n";
const CONFIG: &str = "include /etc/ldap/schema/core.schema\ninclude /etc/ldap/schema/cosine.schema\n\
     modulepath /usr/lib/ldap\nmoduleload back_mdb\n\
     TLSCertificateFile certs/host-s3.example.com/keystore.pem\nTLSCertificateKeyFile certs/host-s3.example.com/keystore.pem\n\
     database mdb\nsuffix o=site\ndirectory .\nrootdn cn=aquifer,o=site\n";
const ENTRIES: &str = "dn: o=site\nobjectClass: organization\n\ndn: uid=bea,o=site\nobjectClass: account\n\n\
     dn: cn=billing,o=site\nobjectClass: groupOfNames\nmember: uid=bea,o=site\n";

/// Starts the server with this password for the service account, and puts the password into the inventory's file.
pub(super) async fn start(dir: &Path, password: &str) -> Child {
    let dir = dir.join("ldap");
    let is_new = fs::create_dir(&dir).is_ok();
    for (name, text) in
        [("config", &*format!("{CONFIG}rootpw {password}\n")), ("entries", ENTRIES), ("password", password)]
    {
        fs::write(dir.join(name), text).expect("written");
    }
    let command = |program: &Path, line: &str| {
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(&dir).kill_on_drop(true);
        command
    };
    let slapd = Artifact::Slapd.path();
    if is_new {
        for mut step in [
            command(&aquifer(), "certs --host s3.example.com"),
            command(&slapd, "-T add -f config -l entries"),
        ] {
            assert!(step.status().await.expect("it starts").success(), "{step:?}");
        }
    }
    let mut server = command(&slapd, &format!("-d stats -f config -h ldaps://{}", Hosts::SERVICES));
    let server =
        server.stderr(File::create(dir.join("log")).expect("created")).spawn().expect("slapd starts");
    until("slapd listens", async || TcpStream::connect((Hosts::SERVICES, 636)).ok()).await;
    server
}

pub(super) async fn its_password_changes_without_a_restart(
    dir: &Path,
    mut server: Child,
    hosts: &Hosts,
    inventory: &Path,
) {
    let rejections =
        || fs::read_to_string(dir.join("ldap/log")).expect("readable").matches(" err=49 ").count();
    let before = starts(hosts);
    fs::write(dir.join("ldap/password"), "hush-mistyped").expect("written");
    let refused = play(inventory, "site", &[]).expect_err("the password is wrong");
    assert!(refused.contains("rejects the service account") && !refused.contains("hush-"), "{refused}");
    assert_eq!(rejections(), 1, "only one broker tries a wrong password");

    server.kill().await.expect("slapd ends");
    let _server = start(dir, "hush-rotated").await;
    until("each broker has tried its old password", async || (rejections() >= 3).then_some(())).await;
    played(inventory, "site", &[]);
    for host in hosts.iter() {
        let explained = || host.shell("aquifer acl explain --user bea --topic first 2>&1 || true");
        until("the broker reads the directory", async || explained().contains("billing").then_some(())).await;
    }
    assert_eq!((starts(hosts), rejections()), (before, 3));
}
