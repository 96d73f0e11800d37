//! A single node whose real files are damaged.

use std::fs::{self, File};

use crate::fixture::{Process, aquifer, configure, free_address};

#[tokio::test]
async fn a_disk_id_is_restored_and_a_truncated_wal_needs_the_advised_option() {
    let (dir, http) = (tempfile::tempdir().expect("a directory"), free_address());
    let config =
        configure(dir.path(), &format!("listeners=PLAINTEXT://{}\nhttp.listen={http}", free_address()));
    let serve = |options: &str| aquifer(&format!("serve {config} {options}"));
    Process::spawn(&mut serve("")).until_ready(&http).await;
    let path = |name: &str| dir.path().join("wal").join(name);
    let id = fs::read(path("disk.id")).expect("readable");
    fs::write(path("disk.id"), [0xff; 5]).expect("written");
    let file = File::options().write(true).open(path("ring-00000001.wal")).expect("the first file");
    file.set_len(5_000).expect("truncated within a block");

    let log = Process::spawn(&mut serve("")).until_refused().await;
    assert!(log.contains("was truncated") && log.contains("No acknowledged record is known"), "{log}");
    assert_eq!(fs::read(path("disk.id")).expect("readable"), id);
    let advice = log.split_whitespace().rfind(|word| word.starts_with("wal.accept.loss=")).expect("advice");
    Process::spawn(&mut serve(&format!("--set {advice}"))).until_ready(&http).await;
    Process::spawn(&mut serve("")).until_ready(&http).await;
    let report = fs::read_to_string(path("damaged/report.txt")).expect("the disk is reported");
    assert!(report.contains("disk.id"), "{report}");
}
