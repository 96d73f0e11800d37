//! The image without the chart.

use std::fs;
use std::net::Ipv4Addr;
use std::os::unix::fs::chown;
use std::process::Command;

use aquifer_harness::aquifer;
use serde_json::Value;

use super::image::{Container, Image};
use super::network::{Namespace, publish};
use super::{assert_fails_with, isolated, run, until};

const USER: u32 = 10001;
const MAX_ARCHIVE_BYTES: u64 = 80_000_000;

#[test]
#[ignore = "needs root and the container tools"]
fn the_image_runs_the_demo_and_the_quickstart_without_privileges() {
    let Some(directories) = isolated() else { return };
    let dir = &directories.test;
    let image = Image::build(&directories);
    check_archive(&image);
    let network = Namespace::create(10);
    let volume = dir.join("volume");
    fs::create_dir(&volume).expect("a directory");
    chown(&volume, Some(USER), Some(USER)).expect("the test is root");
    let mut spec = image.spec(&network);
    spec.mount(&volume, "/var/lib/aquifer", false);

    let mut demo = spec.clone();
    demo.set_arguments(&["quickstart", "--demo"]);
    let mut demo = demo.start(&dir.join("demo"));
    assert!(demo.wait().success(), "the demo failed");

    let mut node = spec.start(&dir.join("quickstart"));
    publish((Ipv4Addr::LOCALHOST, 9092).into(), (network.address, 9092).into());
    until("the quickstart", || {
        node.assert_running();
        node.log().contains("127.0.0.1:9092")
    });
    fs::write(dir.join("records"), "through the published port\n").expect("written");
    run(Command::new(aquifer()).args(["topic", "create", "greetings"]));
    run(Command::new(aquifer()).args(["produce", "greetings"]).arg(dir.join("records")));
    let consumed =
        run(&mut node.exec(&["aquifer", "consume", "greetings", "--from-beginning", "--until-end"]));
    assert_eq!(consumed, "through the published port\n");
    let log = run(&mut node.exec(&["cat", "aquifer-quickstart/log"]));
    assert!(log.contains("falling back to the threads I/O engine"), "{log}");
    check_contents(&node);
    node.stop();
}

/// Both formats of the archive describe the same image.
fn check_archive(image: &Image) {
    let size = fs::metadata(&image.archive).expect("it was built").len();
    assert!(size < MAX_ARCHIVE_BYTES, "the archive has {size} bytes");
    let version = run(Command::new(aquifer()).arg("--version"));
    for format in ["oci-archive", "docker-archive"] {
        let source = format!("{format}:{}", image.archive.display());
        let inspected = run(Command::new("skopeo").args(["inspect", "--config", &source]));
        let inspected: Value = serde_json::from_str(&inspected).expect("it is JSON");
        assert_eq!(inspected["config"]["User"], format!("{USER}:{USER}"));
        let label = &inspected["config"]["Labels"]["org.opencontainers.image.version"];
        assert_eq!(label.as_str(), version.split_whitespace().nth(1));
    }
}

fn check_contents(node: &Container) {
    let shell = |script: &str| node.exec(&["sh", "-ec", script]);
    assert_eq!(run(&mut shell("stat -c %u /proc/1")), format!("{USER}\n"));
    assert_fails_with(&mut shell("touch /tmp/file"), "Read-only file system");
    let authorities = run(&mut shell("grep -c 'BEGIN CERTIFICATE' /etc/ssl/certs/ca-certificates.crt"));
    assert!(authorities.trim().parse::<u32>().expect("a number") > 100, "{authorities}");
    // The loader fails if a library that the GSSAPI library needs is missing.
    let libraries = run(&mut shell("/usr/lib/*/ld-linux*.so.* --list /usr/lib/*/libgssapi_krb5.so.2"));
    assert!(libraries.contains("libkrb5.so.3 => /"), "{libraries}");
}
