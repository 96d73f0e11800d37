//! A full disk, on a small file system of its own.

use std::fs;
use std::path::Path;
use std::process::Command;

use aquifer_quorum::{DISK_RESERVE_BYTES, ProposeError, Role, StartError, Storage};

use crate::support::{Lab, commit, get, leader_of, set, single, transfer_leadership_to, until};

/// A tmpfs, unmounted when dropped.
struct Small(tempfile::TempDir);

impl Small {
    fn mount(megabytes: u64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let size = format!("size={megabytes}m");
        let mount =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir.path()).output();
        assert!(
            mount.as_ref().is_ok_and(|output| output.status.success()),
            "mounting a tmpfs needs root: {mount:?}"
        );
        Self(dir)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Small {
    fn drop(&mut self) {
        let _ = Command::new("umount").args(["-l"]).arg(self.0.path()).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and mount"]
async fn a_disk_without_enough_free_space_is_refused_at_the_start() {
    let small = Small::mount(4);
    let error = Lab::new().start(single(&small.path().join("metadata"))).await.unwrap_err();
    assert!(matches!(error, StartError::DiskFull { needed: DISK_RESERVE_BYTES, .. }), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and mount"]
async fn changes_are_refused_while_the_disk_is_full() {
    let small = Small::mount(64);
    let lab = Lab::new();
    let quorum = lab.start(single(&small.path().join("metadata"))).await.unwrap();
    quorum.propose(set("a", "1")).await.unwrap().1.unwrap();

    let filler = small.path().join("filler");
    fs::write(&filler, vec![0; 50 << 20]).unwrap();
    let error = quorum.propose(set("a", "2")).await.unwrap_err();
    assert!(matches!(error, ProposeError::DiskFull { .. }), "{error}");
    assert!(error.to_string().contains("changes are rejected until space is freed"), "{error}");
    assert!(quorum.status().free_bytes.unwrap() < DISK_RESERVE_BYTES);
    assert_eq!(get(&quorum, "a").as_deref(), Some("1"));

    fs::remove_file(&filler).unwrap();
    quorum.propose(set("a", "3")).await.unwrap().1.unwrap();
    assert_eq!(get(&quorum, "a").as_deref(), Some("3"));
    quorum.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and mount"]
async fn a_completely_full_disk_loses_no_acknowledged_change() {
    let small = Small::mount(64);
    let lab = Lab::new();
    let dir = small.path().join("metadata");
    let quorum = lab.start(single(&dir)).await.unwrap();
    for n in 1..=200 {
        quorum.propose(set("a", &n.to_string())).await.unwrap().1.unwrap();
    }
    let filler = small.path().join("filler");
    // The write is expected to fail once the disk is full.
    let _ = fs::write(&filler, vec![0; 80 << 20]);
    assert!(quorum.propose(set("a", "x")).await.is_err());
    quorum.shutdown().await;
    let error = lab.start(single(&dir)).await.unwrap_err();
    assert!(matches!(error, StartError::DiskFull { .. }), "{error}");

    fs::remove_file(&filler).unwrap();
    let again = lab.start(single(&dir)).await.unwrap();
    assert_eq!(get(&again, "a").as_deref(), Some("200"));
    again.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and mount"]
async fn a_leader_whose_disk_is_full_transfers_the_leadership() {
    let small = Small::mount(64);
    let (lab, others) = (Lab::new(), [(); 2].map(|()| tempfile::tempdir().unwrap()));
    let dirs = [small.path().join("metadata"), others[0].path().to_owned(), others[1].path().to_owned()];
    let mut members = Vec::new();
    for (node, dir) in (1..).zip(dirs) {
        members.push(lab.start(Lab::one_of_three(node, Storage::Directory(dir))).await.unwrap());
    }
    let leader = leader_of(&members).await;
    commit(&leader, set("a", "1")).await;
    transfer_leadership_to(&members[0], &members).await;

    fs::write(small.path().join("filler"), vec![0; 50 << 20]).unwrap();
    until("another one leads", || members[1..].iter().any(|member| member.role() == Role::Leader)).await;
    commit(&leader_of(&members[1..]).await, set("a", "2")).await;
    for member in members {
        member.shutdown().await;
    }
}
