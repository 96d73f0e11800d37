//! The files of a table, and the work of a commit, do not grow with the number of commits.

use super::rig::Rig;

/// What a table has at the end of some commits, and what each of them has cost, including the maintenance.
#[derive(Debug)]
struct Period {
    data_files: u64,
    /// All files in the warehouse.
    objects: usize,
    requests: u64,
    /// Those that were read or written. The time of a commit consists of its requests and of handling these bytes.
    bytes: u64,
}

/// The wall clock advances by ten minutes for each commit, so a day has 144 commits.
async fn commit(rig: &Rig, commits: u64) -> Period {
    let totals = || {
        let it = rig.warehouse.traffic();
        (it.gets + it.puts + it.deletes + it.lists + it.others, it.read_bytes + it.written_bytes)
    };
    let (before, rows) = (totals(), rig.until(|status| status.content.is_some()).await.content.unwrap().rows);
    for _ in 0..commits {
        rig.fixture.hand.advance(599_000);
        rig.write(&["a"]).await;
        rig.pass(1).await;
    }
    let (content, after) = (rig.until_rows(rows + commits).await, totals());
    assert!(content.version > rows + commits);
    Period {
        data_files: content.files,
        objects: rig.keys("").len(),
        requests: (after.0 - before.0) / commits,
        bytes: (after.1 - before.1) / commits,
    }
}

async fn stays_bounded(commits: u64, period: u64) {
    // A sweep runs after every tenth commit.
    let rig = Rig::new(&[("table.enable", "true"), ("table.history.ms", "120000")]).await;
    let first = commit(&rig, period).await;
    commit(&rig, commits - 2 * period).await;
    let last = commit(&rig, period).await;
    let (days, facts) = (commits.div_ceil(144) + 1, format!("{first:?}, and then {last:?}"));
    // A past day has one data file and one manifest.
    assert!(last.data_files <= days + 20 && last.objects as u64 <= 2 * days + 120, "{facts}");
    assert!(last.requests <= first.requests + 1 && last.bytes <= 2 * first.bytes, "{facts}");
}

#[tokio::test(start_paused = true)]
async fn a_table_stays_small_for_450_commits() {
    stays_bounded(450, 150).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "needs two minutes"]
async fn a_table_stays_small_for_10_000_commits() {
    stays_bounded(10_000, 1_000).await;
}
