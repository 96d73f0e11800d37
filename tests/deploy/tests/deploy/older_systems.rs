//! The binary on systems that are older or more restricted than the build host: glibc 2.28, and no io_uring.

use std::fs;
use std::path::Path;
use std::process::Command;

use aquifer_harness::{Node, aquifer, in_own_namespaces, script};
use aquifer_services::Artifact;

const AS_LINUX_4_18: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/as_linux_4_18.py");
const FALLBACK: &str = "falling back to the threads I/O engine";

/// Runs a command that must succeed, and returns its standard output and standard error.
fn run(command: &mut Command) -> String {
    let output = command.output().expect("the command starts");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{command:?}: {}:\n{text}", output.status);
    text
}

/// Creates a root file system that holds the binary, glibc 2.28 and libgcc, and no library of the build host.
fn create_root(root: &Path, sysroot: &Path) {
    for directory in ["etc", "proc", "dev", "tmp"] {
        fs::create_dir_all(root.join(directory)).expect("a new directory");
    }
    run(Command::new("cp").arg("--archive").args([sysroot.join("lib64"), sysroot.join("lib")]).arg(root));
    fs::copy(sysroot.join("../../lib/libgcc_s.so.1"), root.join("lib64/libgcc_s.so.1")).expect("libgcc");
    fs::copy(aquifer(), root.join("aquifer")).expect("the binary is copied");
    fs::write(root.join("etc/nsswitch.conf"), "hosts: files\n").expect("written");
    fs::write(root.join("etc/hosts"), "127.0.0.1 localhost\n127.0.0.8 broker.test\n").expect("written");
    run(Command::new("mount").args(["-t", "proc", "proc"]).arg(root.join("proc")));
    run(Command::new("mount").args(["--bind", "/dev"]).arg(root.join("dev")));
}

#[test]
#[ignore = "needs root, Python and glibc 2.28"]
fn the_demo_passes_with_the_glibc_and_the_system_calls_of_rhel_8() {
    let sysroot = Artifact::Glibc.path();
    let Some(dir) = in_own_namespaces(&sysroot.join("../..")) else { return };
    let root = dir.join("root");
    create_root(&root, &sysroot);
    run(Command::new("ip").args(["link", "set", "lo", "up"]));
    let inside =
        |words: &[&str]| run(Command::new("python3").args([AS_LINUX_4_18, "chroot"]).arg(&root).args(words));

    let glibc = inside(&["/lib64/libc.so.6"]);
    assert!(glibc.contains("release version 2.28"), "{glibc}");
    // Only glibc's resolver knows this host name, and it loads another library to read the file.
    let demo = inside(&["/aquifer", "quickstart", "--demo", "--listen", "broker.test:9092"]);
    assert!(demo.contains("broker.test:9092"), "{demo}");
    assert!(demo.contains(FALLBACK) && demo.contains("Function not implemented"), "{demo}");
}

#[tokio::test]
#[ignore = "needs the aquifer binary, io_uring and Python"]
async fn the_log_the_metrics_and_the_doctor_report_a_fallback_from_io_uring() {
    let filter = script("without_io_uring.py");
    let doctor = |mut command: Command, node: &Node| {
        let output = command.args(["doctor", "--skip-store", "--config"]).arg(node.properties()).output();
        let report = String::from_utf8_lossy(&output.expect("the doctor starts").stdout).into_owned();
        let line = report.lines().find(|line| line.contains("I/O engine"));
        line.unwrap_or_else(|| panic!("{report}")).to_owned()
    };
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut node = Node::start(dir.path(), &[]).await;
    let metrics = node.metrics().await.expect("the node responds");
    assert!(metrics.contains("aquifer_wal_io_engine{engine=\"io_uring\",fallback=\"false\"} 1"), "{metrics}");
    assert!(!node.log().contains(FALLBACK), "{}", node.log());
    let finding = doctor(Command::new(aquifer()), &node);
    assert!(finding.starts_with("ok") && finding.ends_with("io_uring"), "{finding}");
    node.stop().await;

    node.start_through(&["python3", filter.to_str().expect("a UTF-8 path")]);
    node.start_again().await;
    let metrics = node.metrics().await.expect("the node responds");
    assert!(metrics.contains("aquifer_wal_io_engine{engine=\"threads\",fallback=\"true\"} 1"), "{metrics}");
    let log = node.log();
    assert!(log.contains(FALLBACK) && log.contains("Operation not permitted"), "{log}");
    let mut filtered = Command::new("python3");
    filtered.arg(&filter).arg(aquifer());
    let finding = doctor(filtered, &node);
    assert!(finding.starts_with("WARNING") && finding.contains("falls back to threads"), "{finding}");
    node.stop().await;
}
