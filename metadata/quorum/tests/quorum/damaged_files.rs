//! Damage to each file of a real directory.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use aquifer_image::{Command, TrimStreams};
use aquifer_quorum::{QuorumConfig, StartError, Storage, Survivor, has_begun};
use aquifer_runtime::{DamageReport, Random};
use aquifer_types::{BrokerEpoch, NodeId, StreamId};

use crate::site::Site;
use crate::support::{Lab, commit, get, set, single, until};

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn read_files(dir: &Path) -> Files {
    let mut files = Files::new();
    for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), PathBuf::from(entry.file_name()));
        match path.is_dir() {
            true => {
                files.extend(read_files(&path).into_iter().map(|(below, bytes)| (name.join(below), bytes)));
            }
            false => drop(files.insert(name, fs::read(path).unwrap())),
        }
    }
    files
}

fn write_files(dir: &Path, files: &Files) {
    for (name, bytes) in files {
        fs::create_dir_all(dir.join(name).parent().unwrap()).unwrap();
        fs::write(dir.join(name), bytes).unwrap();
    }
}

/// Flips a bit of the entry that contains `text`, which sled takes for a torn write.
fn shorten_log(dir: &Path, text: &str) {
    let mut bytes = fs::read(dir.join("log/db")).unwrap();
    let at = bytes.windows(text.len()).position(|window| window == text.as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(dir.join("log/db"), bytes).unwrap();
}

/// Runs the only voter, which leaves a snapshot, a purged log and a large entry. Returns its metadata files.
async fn use_directory(lab: &Lab, dir: &Path, round: &str) -> Files {
    let quorum = lab.start(QuorumConfig { snapshot_every: 40, log_keep: 5, ..single(dir) }).await.unwrap();
    for number in 0..45 {
        commit(&quorum, set(&number.to_string(), round)).await;
    }
    until("a purge", || quorum.status().purged.is_some()).await;
    let trims = vec![(StreamId(1), 1); 2_000];
    let large = TrimStreams { node: NodeId(1), broker_epoch: BrokerEpoch(1), now_ms: 0, trims };
    drop(quorum.propose(Command::from(large)).await.unwrap());
    commit(&quorum, set("45", round)).await;
    quorum.shutdown().await;
    let mut files = read_files(dir);
    files.retain(|name, _| !name.ends_with("lock") && !name.ends_with("meta.properties"));
    files
}

/// The damaged versions of a file. `None` is a deleted file.
fn damaged_versions(good: &[u8], older: Option<&Vec<u8>>, random: &Random) -> Vec<(String, Option<Vec<u8>>)> {
    let used = good.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    let mut versions = vec![("deleted".to_owned(), None), ("older".to_owned(), older.cloned())];
    for at in [0, random.below(used as u64) as usize] {
        let (mut flipped, mut zeroed) = (good.to_vec(), good.to_vec());
        flipped[at] ^= 2;
        zeroed[at..used.min(at + 8_192)].fill(0);
        let kinds = [("flipped", flipped), ("zeroed", zeroed), ("truncated", good[..at].to_vec())];
        versions.extend(kinds.map(|(kind, bytes)| (format!("{kind} at {at}"), Some(bytes))));
    }
    versions
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_with_a_damaged_file_has_every_entry_or_reports_the_damage() {
    let (lab, dir) = (Lab::new(), tempfile::tempdir().unwrap());
    let (older, good) =
        (use_directory(&lab, dir.path(), "old").await, use_directory(&lab, dir.path(), "new").await);
    assert!(good.keys().any(|name| name.starts_with("log/large")));
    let random = Random::seeded(std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap()));
    for (name, bytes) in &good {
        for (kind, version) in damaged_versions(bytes, older.get(name), &random) {
            let (dir, mut files) = (tempfile::tempdir().unwrap(), good.clone());
            files.remove(name);
            files.extend(version.map(|bytes| (name.clone(), bytes)));
            write_files(dir.path(), &files);
            assert!(has_begun(dir.path()));
            match lab.start(single(dir.path())).await {
                Ok(quorum) => {
                    let has =
                        |number: u32| get(&quorum, &number.to_string()).is_some_and(|round| round == "new");
                    assert!((0..=45).all(has), "{name:?} {kind}: entries are lost");
                    quorum.shutdown().await;
                }
                Err(StartError::Damaged { reason, .. }) => {
                    let report = DamageReport::of(dir.path()).latest().unwrap();
                    assert!(!report.contains("does not finish"), "{name:?} {kind}: {reason}");
                }
                Err(error) => panic!("{name:?} {kind}: {error}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_value_in_the_identity_is_not_taken_for_a_configuration_error() {
    let (lab, dir) = (Lab::new(), tempfile::tempdir().unwrap());
    lab.start(single(dir.path())).await.unwrap().shutdown().await;
    let path = dir.path().join("identity.json");
    let good = fs::read_to_string(&path).unwrap();
    for (end, _) in good.match_indices(",\n") {
        let mut bytes = good.clone().into_bytes();
        bytes[end - 1] ^= 2;
        fs::write(&path, bytes).unwrap();
        let error = lab.start(single(dir.path())).await.unwrap_err();
        assert!(matches!(error, StartError::Damaged { .. }), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_voter_continues_with_a_shortened_log_only_after_it_was_forced() {
    let (lab, dir) = (Lab::new(), tempfile::tempdir().unwrap());
    let quorum = lab.start(single(dir.path())).await.unwrap();
    commit(&quorum, set("kept", "1")).await;
    commit(&quorum, set("payment", "1")).await;
    quorum.shutdown().await;
    shorten_log(dir.path(), "payment");
    for _ in 0..2 {
        assert!(matches!(lab.start(single(dir.path())).await, Err(StartError::Damaged { .. })));
    }
    let mut survivor = Survivor::open(dir.path(), NodeId(1)).unwrap();
    assert!(survivor.damage.is_some());
    survivor.image.survive(None);
    survivor.force("").unwrap();
    let quorum = lab.start(single(dir.path())).await.unwrap();
    assert!(get(&quorum, "kept").is_some());
    quorum.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_voter_sets_its_files_aside_and_rejoins_also_after_an_interrupted_repair() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut site = Site::form(1, dirs.iter().map(|dir| Storage::Directory(dir.path().to_owned()))).await;
    commit(&site.member(0).await, set("payment", "1")).await;
    let mut previous = site.settle(&[0, 1, 2]).await[1].directory();
    let (dir, aside) = (dirs[1].path(), dirs[1].path().join("damaged"));
    let interrupt = || {
        fs::write(dir.join("excluded.json"), r#"{"Damaged": "its repair was interrupted"}"#).unwrap();
        fs::rename(dir.join("log"), aside.join("log")).unwrap();
        ["identity.json", "witness"].iter().for_each(|name| fs::remove_file(dir.join(name)).unwrap());
    };
    let damages: [(&dyn Fn(), _, _); 3] = [
        (&|| shorten_log(dir, "payment"), "had been synced", true),
        (&|| fs::remove_dir_all(dir.join("log")).unwrap(), "is missing", false),
        (&interrupt, "interrupted", true),
    ];
    for (damage, finding, has_log) in damages {
        site.kill(&[1]).await;
        damage();
        assert!(has_begun(dir));
        site.start(&[1]);
        let member = site.settle(&[0, 1, 2]).await.remove(1);
        assert_ne!(std::mem::replace(&mut previous, member.directory()), member.directory());
        assert!(get(&member, "payment").is_some() && member.members().len() == 3);
        assert!(DamageReport::of(dir).latest().unwrap().contains(finding));
        assert_eq!(aside.join("log/db").exists(), has_log);
    }
    site.kill(&[0, 1, 2]).await;
}
