//! Directories of earlier releases open without loss, and accept new entries. Each release's own
//! `examples/stored.rs` wrote them.

use std::fs::{self, File};
use std::path::Path;

use aquifer_quorum::{Quorum, QuorumConfig, Storage};
use aquifer_types::LogIndex;
use futures::future::join_all;
use tempfile::TempDir;

use crate::support::{Lab, agree, commit, get, leader_of, set, single};

/// One directory for each release that changed what is stored.
const RELEASES: [&str; 1] = ["0.1.0"];
/// sled's file ends with a whole segment, of which only the used part is kept here.
const SEGMENT: u64 = 512 << 10;

/// A copy of what a member stored.
fn stored(release: &str, member: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored").join(release).join(member), dir.path());
    let pages = File::options().write(true).open(dir.path().join("log/db")).unwrap();
    pages.set_len(pages.metadata().unwrap().len().next_multiple_of(SEGMENT)).unwrap();
    dir
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

/// Checks that each of the ten names has its last written value.
fn check(member: &Quorum, values: u64) {
    for n in 0..10 {
        assert_eq!(get(member, &format!("name-{n}")), Some((values - 10 + n).to_string()), "name-{n}");
    }
    assert!(member.status().snapshot > Some(LogIndex(values - 25)), "{:?}", member.status());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_voter_starts_from_the_directory_of_an_earlier_release() {
    for release in RELEASES {
        let (lab, dir) = (Lab::new(), stored(release, "alone/node-1"));
        for life in 0..2 {
            let member = lab.start(single(dir.path())).await.unwrap();
            check(&member, 300);
            assert!(member.status().purged > Some(LogIndex(250)), "{:?}", member.status());
            assert_eq!(get(&member, "life"), (life > 0).then(|| "0".to_owned()));
            commit(&member, set("life", &life.to_string())).await;
            member.shutdown().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn three_voters_start_from_the_directories_of_an_earlier_release() {
    for release in RELEASES {
        let lab = Lab::new();
        let dirs = [1, 2, 3].map(|node| stored(release, &format!("three/node-{node}")));
        let starts = (1..=3).zip(&dirs).map(|(node, dir)| {
            let config: QuorumConfig = Lab::one_of_three(node, Storage::Directory(dir.path().to_owned()));
            lab.start(config)
        });
        let members: Vec<Quorum> = join_all(starts).await.into_iter().map(Result::unwrap).collect();
        let leader = leader_of(&members).await;
        commit(&leader, set("again", "x")).await;
        agree(&members).await;
        for member in &members {
            check(member, 60);
            assert_eq!(member.status().voters.len(), 3);
            member.shutdown().await;
        }
    }
}
