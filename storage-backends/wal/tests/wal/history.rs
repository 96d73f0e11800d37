//! Property tests of recovery, with random histories, crash times and torn writes.
//!
//! Recovery must return a prefix of the appended records that contains all acknowledged records, and must
//! distinguish corruption from a torn tail.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_disk::SimulatedFaults;
use aquifer_wal::{Lsn, OpenError, Record, Recovered};

use crate::machine::{Machine, Node, flat, has_records, record, tag};
use proptest::prelude::*;
use tokio::time::{sleep, timeout};

#[derive(Clone, Debug)]
enum Step {
    /// Appends `count` records of up to `bytes` bytes each, without waiting.
    Append { count: usize, bytes: usize },
    /// Lets time pass: frames land, the idle frame goes out, files are zeroed.
    Wait(u64),
    /// Waits until everything appended is durable.
    Settle,
    /// Trims this fraction, in 255ths, of the durable untrimmed records.
    Trim(u8),
    /// Begins a scrub, which continues during the following steps.
    Scrub,
    /// A power cut.
    Crash,
    /// A power cut, and another one this many ms into the recovery.
    CrashInOpen(u64),
    /// The process dies, the machine lives.
    Kill,
    /// A graceful stop and start.
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1..12_usize, 0..6_000_usize).prop_map(|(count, bytes)| Step::Append { count, bytes }),
        1 => (1..3_usize, 50_000..250_000_usize).prop_map(|(count, bytes)| Step::Append { count, bytes }),
        4 => (0..12_u64).prop_map(Step::Wait),
        2 => Just(Step::Settle),
        3 => any::<u8>().prop_map(Step::Trim),
        2 => Just(Step::Scrub),
        2 => Just(Step::Crash),
        1 => (0..30_u64).prop_map(Step::CrashInOpen),
        1 => Just(Step::Kill),
        1 => Just(Step::Restart),
    ]
}

/// The expected state of the log.
struct Model {
    machine: Machine,
    node: Option<Node>,
    /// The appended records that may still be in the log, by LSN.
    records: BTreeMap<u64, Record>,
    next_tag: u64,
    /// The LSN after the last record that was reported to the sink as durable.
    acknowledged: u64,
    trimmed: u64,
}

impl Model {
    async fn new(machine: Machine) -> Self {
        let mut machine = machine;
        let (_, node) = machine.start().await;
        Self { machine, node: Some(node), records: BTreeMap::new(), next_tag: 0, acknowledged: 0, trimmed: 0 }
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("it runs")
    }

    fn note_acknowledged(&mut self) {
        let tags = std::mem::take(&mut *self.node().durable.lock().expect("whole"));
        for durable in tags {
            let lsn = self.records.iter().find(|(_, record)| tag(record) == durable);
            let (lsn, _) = lsn.expect("only what was appended becomes durable");
            assert_eq!(*lsn, self.acknowledged, "in LSN order, each once");
            self.acknowledged += 1;
        }
        assert_eq!(self.node().wal.usage().committed, Lsn(self.acknowledged));
    }

    async fn run(&mut self, steps: &[Step]) {
        for step in steps {
            self.step(step).await;
        }
    }

    async fn step(&mut self, step: &Step) {
        match *step {
            Step::Append { count, bytes } => {
                for index in 0..count {
                    let wanted = record(self.next_tag, bytes * (index + 1) / count);
                    // The log may be full.
                    if let Ok(lsn) = self.node().wal.append(wanted.clone(), self.next_tag) {
                        self.records.insert(lsn.0, wanted);
                    }
                    self.next_tag += 1;
                }
            }
            Step::Wait(time_ms) => sleep(Duration::from_millis(time_ms)).await,
            Step::Settle => {
                let appended = self.node().wal.usage().appended;
                if appended > Lsn(0) {
                    // A record that takes longer than this is stuck.
                    let wait =
                        timeout(Duration::from_secs(600), self.node().wal.committed(Lsn(appended.0 - 1)));
                    wait.await.expect("it is written in the end").expect("the disk works");
                }
            }
            Step::Trim(part) => {
                self.note_acknowledged();
                self.trimmed += (self.acknowledged - self.trimmed) * u64::from(part) / 255;
                self.node().wal.trim(Lsn(self.trimmed));
            }
            Step::Scrub => drop(timeout(Duration::from_millis(1), self.node().wal.scrub()).await),
            Step::Crash => self.restart(|machine| machine.disk.crash()).await,
            Step::CrashInOpen(time_ms) => {
                self.note_acknowledged();
                self.machine.disk.crash();
                self.node = None;
                let _ = timeout(Duration::from_millis(time_ms), self.machine.open()).await;
                self.restart(|machine| machine.disk.crash()).await;
            }
            Step::Kill => self.restart(|machine| machine.disk.kill()).await,
            Step::Restart => {
                self.note_acknowledged_after_close().await;
                self.restart(|_| {}).await;
            }
        }
    }

    async fn note_acknowledged_after_close(&mut self) {
        self.node().wal.close().await.expect("closes");
        self.note_acknowledged();
        assert_eq!(
            self.acknowledged,
            self.node().wal.usage().appended.0,
            "a graceful stop writes everything"
        );
        self.node.take().expect("it runs").close().await;
    }

    async fn restart(&mut self, strike: impl FnOnce(&Machine)) {
        if self.node.is_some() {
            self.note_acknowledged();
        }
        strike(&self.machine);
        self.node = None;
        let opened = self.machine.open().await.expect("nothing of this is corruption");
        self.check(&opened.recovered);
        let (_, node) = self.machine.start_opened(opened).await;
        self.node = Some(node);
    }

    /// Checks that the recovered records match the appended ones, from the trim point or earlier to at least
    /// the acknowledged end.
    fn check(&mut self, recovered: &Recovered) {
        let found = flat(recovered);
        let end = found.last().map_or(self.trimmed, |(lsn, _)| lsn.0 + 1);
        assert!(end >= self.acknowledged, "acknowledged up to {}, recovered up to {end}", self.acknowledged);
        if let Some((first, _)) = found.first() {
            assert!(first.0 <= self.trimmed, "trimmed up to {}, recovered from {first}", self.trimmed);
        }
        for (lsn, record) in &found {
            assert_eq!(Some(record), self.records.get(&lsn.0), "LSN {lsn}");
        }
        self.records.split_off(&end);
        self.acknowledged = end;
    }
}

fn on_one_thread<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime").block_on(future)
}

fn machine(seed: u64, frames_in_flight: usize) -> Machine {
    let mut machine = Machine::new(seed);
    machine.config.frames_in_flight = frames_in_flight;
    machine
}

/// The names and the contents of the files that begin with a frame.
fn used_files(Machine { disk, .. }: &Machine) -> Vec<(String, Vec<u8>)> {
    let files = disk.files().into_iter().filter(|file| disk.bytes(&file.name, 0, 4) == b"AqWF");
    files.map(|file| (file.name.clone(), disk.bytes(&file.name, 0, file.length as usize))).collect()
}

/// Set `PROPTEST_CASES` to run more cases.
fn config() -> ProptestConfig {
    let asked = std::env::var_os("PROPTEST_CASES").is_some();
    let default = ProptestConfig::default();
    ProptestConfig { cases: if asked { default.cases } else { 32 }, max_shrink_iters: 2_000, ..default }
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn recovery_gives_a_prefix_with_everything_acknowledged(
        seed in any::<u64>(),
        frames_in_flight in 1..=8_usize,
        steps in prop::collection::vec(step(), 1..60),
    ) {
        on_one_thread(async {
            let mut model = Model::new(machine(seed, frames_in_flight)).await;
            model.run(&steps).await;
            model.step(&Step::Crash).await;
        });
    }

    #[test]
    fn a_scrub_leaves_no_trimmed_record(seed in any::<u64>(), steps in prop::collection::vec(step(), 1..40)) {
        on_one_thread(async {
            let mut model = Model::new(machine(seed, 4)).await;
            model.run(&steps).await;
            model.run(&[Step::Trim(255), Step::Append { count: 2, bytes: 3_000 }, Step::Settle, Step::Trim(255)]).await;
            assert!(has_records(&model.machine.disk));
            let scrubbed = timeout(Duration::from_secs(600), model.node().wal.scrub()).await;
            scrubbed.expect("the scrub ends").expect("the disk works");
            assert!(!has_records(&model.machine.disk));
            model.run(&[Step::Crash, Step::Append { count: 3, bytes: 3_000 }, Step::Settle, Step::Crash]).await;
        });
    }

    /// After a graceful stop, all frames with records are known to have been durable. If any block is
    /// corrupted, the log must either return all needed records or refuse to open.
    #[test]
    fn corruption_is_never_mistaken_for_the_end_of_the_log(
        seed in any::<u64>(),
        steps in prop::collection::vec(step(), 1..30),
        at in any::<prop::sample::Index>(),
        length in 1..4_096_u64,
    ) {
        on_one_thread(async {
            let mut model = Model::new(machine(seed, 4)).await;
            model.run(&steps).await;
            model.note_acknowledged_after_close().await;
            let files = model.machine.disk.files();
            let written: u64 = files.iter().map(|file| file.length).sum();
            let mut position = at.index(written as usize) as u64;
            for file in files {
                if position < file.length {
                    model.machine.disk.rot(&file.name, position, length.min(4096 - position % 4096));
                    break;
                }
                position -= file.length;
            }
            match model.machine.open().await {
                Ok(opened) => model.check(&opened.recovered),
                Err(OpenError::Corrupt(_)) => {}
                Err(other) => panic!("{other}"),
            }
        });
    }

    /// After an accepted loss, the log must keep the same records and all new ones.
    #[test]
    fn damage_to_any_file_is_harmless_or_refused(
        seed in any::<u64>(),
        steps in prop::collection::vec(step(), 1..30),
        (file, one, other) in any::<(prop::sample::Index, prop::sample::Index, prop::sample::Index)>(),
        kind in 0..4,
    ) {
        on_one_thread(async {
            let mut model = Model::new(machine(seed, 4)).await;
            let (before, after) = steps.split_at(steps.len() / 2);
            model.run(before).await;
            let older = used_files(&model.machine);
            model.run(after).await;
            model.run(&[Step::Settle, Step::Wait(1_000)]).await;
            model.note_acknowledged();
            model.machine.disk.crash();
            let used = used_files(&model.machine);
            let (name, mut bytes) = file.get(&used).clone();
            let (one, other) = (one.index(bytes.len() / 4096) * 4096, other.index(bytes.len()));
            match kind {
                0 => bytes.truncate(one),
                1 => bytes[..other].fill(0),
                2 => bytes[one.min(other)..one.max(other)].fill(0),
                _ => bytes = older.into_iter().find(|it| it.0 == name).unwrap_or_default().1,
            }
            crate::witness::replace(&model.machine, &name, &bytes).await;
            model.machine.config.only_copy = true;
            match model.machine.open().await {
                Ok(opened) => model.check(&opened.recovered),
                Err(OpenError::Corrupt(damage)) => model.machine.config.accept_loss = Some(damage.at),
                Err(other) => panic!("{other}"),
            }
            let (recovered, node) = model.machine.start().await;
            let mut kept = flat(&recovered);
            assert!(kept.iter().all(|(lsn, record)| model.records.get(&lsn.0) == Some(record)));
            if let Ok(lsn) = node.wal.append(record(0, 100), 0) {
                node.wal.committed(lsn).await.expect("durable");
                kept.push((lsn, record(0, 100)));
            }
            model.machine.disk.crash();
            model.machine.config.accept_loss = None;
            let segments = model.machine.start().await.0.segments;
            assert_eq!(segments.into_iter().flat_map(|it| it.records).collect::<Vec<_>>(), kept);
        });
    }

    #[test]
    fn an_error_of_the_disk_in_any_write_loses_nothing_acknowledged(
        seed in any::<u64>(),
        steps in prop::collection::vec(step(), 1..20),
        after in 0..10_usize,
    ) {
        on_one_thread(async {
            let mut model = Model::new(machine(seed, 4)).await;
            model.run(&steps).await;
            model.machine.disk.fail_next_write();
            for _ in 0..after {
                let wanted = record(model.next_tag, 2_000);
                if let Ok(lsn) = model.node().wal.append(wanted.clone(), model.next_tag) {
                    model.records.insert(lsn.0, wanted);
                }
                model.next_tag += 1;
                sleep(Duration::from_millis(1)).await;
            }
            model.step(&Step::Crash).await;
        });
    }
}

#[test]
fn a_scrub_does_not_take_the_space_of_accepted_records() {
    on_one_thread(async {
        for filled in (0..120_000).step_by(8_000) {
            let mut model = Model::new(machine(1, 1)).await;
            model.run(&[Step::Append { count: 1, bytes: filled }, Step::Settle, Step::Wait(100)]).await;
            model
                .run(&[Step::Append { count: 600, bytes: 5_000 }, Step::Scrub, Step::Settle, Step::Restart])
                .await;
        }
    });
}

/// Checks the suite itself: it must detect a disk that loses acknowledged writes.
#[test]
fn a_lying_disk_is_noticed() {
    let noticed = (0..20)
        .filter(|seed| {
            let mut machine = machine(*seed, 4);
            let lies = SimulatedFaults { lies: true, ..SimulatedFaults::default() };
            machine.disk = aquifer_disk::SimulatedDisk::new(*seed, lies);
            let history = async {
                let mut model = Model::new(machine).await;
                let append = Step::Append { count: 10, bytes: 3_000 };
                model.run(&[append.clone(), Step::Settle, append, Step::Settle, Step::Crash]).await;
            };
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| on_one_thread(history))).is_err()
        })
        .count();
    assert!(noticed >= 15, "{noticed} of 20");
}
