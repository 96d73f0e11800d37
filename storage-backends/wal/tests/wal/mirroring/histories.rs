//! Property tests of recovery from mirrors, with random histories and crashes of the owner and the mirrors.
//!
//! Any sufficient set of copies must return a prefix of the appended records that contains all acknowledged
//! records.

use std::time::Duration;

use aquifer_wal::Lsn;
use proptest::prelude::*;
use tokio::time::{sleep, timeout};

use super::cluster::Cluster;
use crate::machine::has_records;

#[derive(Clone, Debug)]
enum Step {
    /// Appends `count` records of up to `bytes` bytes each, without waiting.
    Append {
        count: usize,
        bytes: usize,
    },
    Wait(u64),
    /// Waits a limited time for all acknowledgements, which may never arrive.
    Settle,
    Trim(u8),
    /// A mirror's connection ends, or gets stuck.
    Cut(usize),
    Stick(usize),
    /// A mirror's process or machine dies, and comes back.
    Kill(usize),
    PowerOff(usize),
    Start(usize),
    /// A mirror scrubs its log for a limited time.
    Scrub(usize),
    /// The owner continues in another segment, with the mirrors that are up.
    Roll,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1..8_usize, 0..9_000_usize).prop_map(|(count, bytes)| Step::Append { count, bytes }),
        1 => (1..3_usize, 50_000..200_000_usize).prop_map(|(count, bytes)| Step::Append { count, bytes }),
        5 => (0..12_u64).prop_map(Step::Wait),
        3 => Just(Step::Settle),
        2 => any::<u8>().prop_map(Step::Trim),
        1 => (0..2_usize).prop_map(Step::Cut),
        1 => (0..2_usize).prop_map(Step::Stick),
        1 => (0..2_usize).prop_map(Step::Kill),
        1 => (0..2_usize).prop_map(Step::PowerOff),
        2 => (0..2_usize).prop_map(Step::Start),
        1 => (0..2_usize).prop_map(Step::Scrub),
        3 => Just(Step::Roll),
    ]
}

async fn perform(cluster: &mut Cluster, step: &Step) {
    match *step {
        Step::Append { count, bytes } => {
            (1..=count).for_each(|part| cluster.append(bytes * part / count));
        }
        Step::Wait(time_ms) => sleep(Duration::from_millis(time_ms)).await,
        Step::Settle => {
            let appended = cluster.wal.usage().appended.0;
            if let Some(last) = appended.checked_sub(1) {
                let _ = timeout(Duration::from_millis(200), cluster.wal.committed(Lsn(last))).await;
            }
        }
        Step::Trim(part) => cluster.trim(part),
        Step::Cut(host) => cluster.hosts[host].wire.cut(),
        Step::Stick(host) => cluster.hosts[host].wire.stick(),
        Step::Kill(host) => cluster.hosts[host].strike(false),
        Step::PowerOff(host) => cluster.hosts[host].strike(true),
        Step::Start(host) => {
            if cluster.hosts[host].store.is_none() {
                cluster.hosts[host].start(host as u64).await.expect("nothing of this is corruption");
            }
        }
        Step::Scrub(host) => {
            if let Some(store) = &cluster.hosts[host].store {
                drop(timeout(Duration::from_millis(260), store.scrub()).await);
            }
        }
        Step::Roll => cluster.roll().await,
    }
}

/// Set `PROPTEST_CASES` to run more cases.
fn config() -> ProptestConfig {
    let asked = std::env::var_os("PROPTEST_CASES").is_some();
    let default = ProptestConfig::default();
    ProptestConfig { cases: if asked { default.cases } else { 24 }, max_shrink_iters: 2_000, ..default }
}

fn on_one_thread<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(future)
}

#[tokio::test(start_paused = true)]
async fn a_mirror_of_an_idle_owner_scrubs_only_trimmed_records() {
    let mut cluster = Cluster::new(1, 3, 2).await;
    let append = Step::Append { count: 5, bytes: 3_000 };
    for step in [&append, &Step::Settle] {
        perform(&mut cluster, step).await;
    }
    let store = cluster.hosts[0].store.clone().expect("it runs");
    assert!(timeout(Duration::from_secs(60), store.scrub()).await.is_err(), "the records are needed");
    assert!(has_records(&cluster.hosts[0].disk));

    cluster.trim(255);
    cluster.wal.announce_trim().await.expect("the owner runs");
    timeout(Duration::from_secs(60), store.scrub()).await.expect("it ends").expect("the disk works");
    assert!(!has_records(&cluster.hosts[0].disk));

    for step in [&append, &Step::Settle, &Step::PowerOff(0), &Step::Start(0)] {
        perform(&mut cluster, step).await;
    }
    cluster.note_acknowledged();
    assert_eq!(cluster.acknowledged, 10);
    let found = cluster.recover(&[0], 1_000).await.expect("one copy is enough");
    cluster.check(&found);
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn enough_mirrors_recover_every_acknowledged_record(
        seed in any::<u64>(),
        needed in 2..=3_usize,
        steps in prop::collection::vec(step(), 1..50),
        lost in 0..2_usize,
        zombie in any::<bool>(),
        power in any::<bool>(),
    ) {
        on_one_thread(async {
            let mut cluster = Cluster::new(seed, needed, 2).await;
            let mut synced = Lsn(0);
            for step in &steps {
                perform(&mut cluster, step).await;
                let usage = cluster.wal.usage();
                prop_assert!(usage.synced >= synced, "what our own disk has never gets less: {usage:?}");
                prop_assert!((usage.committed..=usage.appended).contains(&usage.synced), "{usage:?}");
                synced = usage.synced;
            }
            if !zombie {
                cluster.disk.crash();
            }
            for host in 0..2 {
                cluster.hosts[host].strike(power);
                cluster.hosts[host].start(0).await.expect("nothing of this is corruption");
            }
            cluster.note_acknowledged();
            // With A = W, one copy is enough. With A = W - 1, both mirrors must respond, because the owner's
            // copy is lost.
            let all_needed = cluster.segments.values().all(|listed| listed.needed == listed.members.len() + 1);
            let asked: &[usize] = if all_needed && cluster.segments.values().all(|listed| listed.members.len() == 2) {
                &[lost]
            } else {
                &[0, 1]
            };
            // Segments without mirrors are the owner's alone: nothing to recover here.
            let alone = cluster.segments.values().any(|listed| listed.members.len() + 1 < needed || listed.members.is_empty());
            if !alone {
                match cluster.recover(asked, 1_000_000).await {
                    Ok(found) => {
                        cluster.note_acknowledged();
                        cluster.check(&found);
                    }
                    Err(undecided) => prop_assert!(needed == 2, "{undecided}"),
                }
            }
            Ok(())
        })?;
    }
}
