//! A mirror keeps no durable frame in memory, and reads its copies back from its log.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_runtime::TaskGroup;
use aquifer_wal::{
    CopyOf, Ensemble, Identity, Lsn, Member, Mirror, MirrorAcks, MirrorCopy, MirrorError, MirrorStore,
    MirrorStoreConfig, WalConfig, open,
};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::cluster::small;
use crate::machine::{IDENTITY, record};

const DISK: u128 = 0xd2;
const EPOCH: u64 = 1_000;

/// A mirror that collects the frames, and acknowledges them immediately.
#[derive(Debug)]
struct Collector(Arc<Mutex<Vec<Bytes>>>, MirrorAcks);

impl Mirror for Collector {
    fn send(&mut self, frame: Bytes) {
        let mut frames = self.0.lock().expect("not poisoned");
        frames.push(Bytes::from(frame.to_vec()));
        self.1.durable(frames.len() as u64);
    }
}

fn large() -> WalConfig {
    WalConfig { capacity_bytes: 64 << 20, file_bytes: Some(4 << 20), ..small() }
}

/// Each owner of these tests has one segment, whose id is the owner's.
pub(super) fn copy_of(owner: u32) -> CopyOf {
    CopyOf { segment: owner.into(), owner, disk: DISK }
}

/// The frames of an owner that commits `count` records of `bytes` bytes one after the other.
pub(super) async fn frames_of(owner: u32, count: u64, bytes: usize) -> Vec<Bytes> {
    let (frames, tasks) = (Arc::new(Mutex::new(Vec::new())), TaskGroup::new());
    let disk = SimulatedDisk::new(1, SimulatedFaults::default()).attach().expect("free");
    let opened = open(large(), disk, Identity { owner, ..IDENTITY }).await.expect("opens");
    let ensemble = Ensemble::new(2, &[Member { node: 100, disk: DISK }], |_, acks| {
        acks.granted(1 << 40);
        Box::new(Collector(frames.clone(), acks))
    });
    let wal = opened.start_with(owner.into(), ensemble, |_: &mut Vec<()>| {}, &tasks).await.expect("starts");
    sleep(Duration::from_millis(10)).await;
    for tag in 0..count {
        let lsn = wal.append(record(tag, bytes), ()).expect("appended");
        wal.committed(lsn).await.expect("committed");
    }
    wal.close().await.expect("closes");
    std::mem::take(&mut *frames.lock().expect("not poisoned"))
}

/// The frames that a copy keeps. The first frame of a segment has no records, so it is trimmed immediately.
pub(super) fn untrimmed(frames: &[Bytes]) -> &[Bytes] {
    &frames[1..]
}

pub(super) struct Host {
    pub(super) disk: SimulatedDisk,
    pub(super) store: MirrorStore,
    _tasks: TaskGroup,
}

impl Host {
    pub(super) async fn new(wal: WalConfig) -> Self {
        Self::on(SimulatedDisk::new(2, SimulatedFaults::default()), wal).await
    }

    pub(super) async fn on(disk: SimulatedDisk, wal: WalConfig) -> Self {
        let (config, tasks) = (MirrorStoreConfig { wal, segments: 2 }, TaskGroup::new());
        let identity = Identity { disk: DISK, owner: 100, ..IDENTITY };
        let store = MirrorStore::open(config, disk.attach().expect("free"), identity, &tasks).await;
        Self { disk, store: store.expect("opens"), _tasks: tasks }
    }

    /// Stores a whole copy, one frame of the log for each frame.
    pub(super) async fn store(&self, owner: u32, frames: &[Bytes]) -> MirrorCopy {
        let copy = self.store.begin(copy_of(owner)).expect("begun");
        for frame in frames {
            copy.append(frame.clone()).expect("accepted");
            self.settle().await;
        }
        copy
    }

    /// Stores two copies whose frames alternate in the log.
    async fn interleave(&self, first: &[Bytes], second: &[Bytes]) {
        let copies = [1, 2].map(|owner| self.store.begin(copy_of(owner)).expect("begun"));
        for index in 0..first.len().max(second.len()) {
            for (copy, frames) in copies.iter().zip([first, second]) {
                if let Some(frame) = frames.get(index) {
                    copy.append(frame.clone()).expect("accepted");
                }
            }
        }
        self.settle().await;
    }

    async fn settle(&self) {
        let appended = self.store.usage().appended;
        while self.store.usage().committed < appended {
            sleep(Duration::from_millis(1)).await;
        }
    }

    /// Writes copies of `owners` and releases each of them, until the mirror refuses a frame. Returns whether it accepted all.
    async fn churn(&self, owners: std::ops::Range<u32>) -> bool {
        for owner in owners {
            let copy = self.store.begin(copy_of(owner)).expect("begun");
            for frame in frames_of(owner, 8, 60_000).await {
                if copy.append(frame).is_err() {
                    return false;
                }
                sleep(Duration::from_millis(10)).await;
            }
            self.store.retain(|segment| segment != u64::from(owner));
        }
        true
    }

    /// Seals a copy and reads it, as a takeover does.
    async fn take_over(&self, owner: u32) -> Result<Vec<Bytes>, MirrorError> {
        self.store.seal(copy_of(owner), EPOCH).await?;
        let mut frames = Vec::new();
        loop {
            let part = self.store.read(copy_of(owner), frames.len(), 4 << 20).await?;
            if part.is_empty() {
                return Ok(frames);
            }
            frames.extend(part);
        }
    }

    /// The file that contains `frame`, and the position of the frame in it.
    fn find(&self, frame: &Bytes) -> (String, u64) {
        let found = self.disk.files().into_iter().find_map(|file| {
            let bytes = self.disk.bytes(&file.name, 0, usize::try_from(file.length).expect("small"));
            let position = bytes.windows(128).position(|window| window == &frame[..128])?;
            Some((file.name, position as u64))
        });
        found.expect("the frame is on the disk")
    }
}

#[tokio::test(start_paused = true)]
async fn a_durable_frame_is_not_kept_in_memory() {
    let (host, frames) = (Host::new(small()).await, frames_of(1, 5, 20_000).await);
    let copy = host.store.begin(copy_of(1)).expect("begun");
    frames.iter().for_each(|frame| copy.append(frame.clone()).expect("accepted"));
    assert!(!frames.iter().any(Bytes::is_unique), "the frames wait for the disk");
    host.settle().await;
    assert!(frames.iter().all(Bytes::is_unique));
    assert!(host.take_over(1).await.expect("intact") == untrimmed(&frames));
}

#[tokio::test(start_paused = true)]
async fn interleaved_frames_are_read_back_even_if_they_span_frames_and_files_of_the_log() {
    let (largest, smallest) = (frames_of(1, 3, 3 << 20).await, frames_of(2, 40, 100).await);
    assert!(largest.iter().any(|frame| frame.len() == 1 << 20));
    let host = Host::new(large()).await;
    host.interleave(&largest, &smallest).await;
    assert!(host.take_over(1).await.expect("intact") == untrimmed(&largest));
    assert!(host.take_over(2).await.expect("intact") == untrimmed(&smallest));
}

#[tokio::test(start_paused = true)]
async fn many_small_frames_need_few_disk_reads() {
    let (first, second) = (frames_of(1, 900, 100).await, frames_of(2, 900, 100).await);
    let host = Host::new(large()).await;
    host.interleave(&first, &second).await;
    host.store.seal(copy_of(1), EPOCH).await.expect("sealed");
    // With one disk read for each frame, the time limit would end the call after a small part of the copy.
    host.disk.set_latency_ms(50);
    assert!(host.store.read(copy_of(1), 0, 4 << 20).await.expect("intact") == untrimmed(&first));
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_returns_a_part_of_the_frames_in_time() {
    let (scattered, between) = (frames_of(1, 100, 100).await, frames_of(2, 100, 60_000).await);
    let host = Host::new(large()).await;
    host.interleave(&scattered, &between).await;
    host.store.seal(copy_of(1), EPOCH).await.expect("sealed");
    host.disk.set_latency_ms(400);
    let part = timeout(Duration::from_secs(1), host.store.read(copy_of(1), 0, 4 << 20)).await;
    assert!((1..100).contains(&part.expect("in time").expect("intact").len()));
    assert!(host.take_over(1).await.expect("intact") == untrimmed(&scattered));
}

#[tokio::test(start_paused = true)]
async fn stored_and_recovered_frames_are_read_back_after_they_were_rewritten() {
    let frames = frames_of(1, 30, 5_000).await;
    for restart in [false, true] {
        let mut host = Host::new(small()).await;
        host.store(1, &frames).await;
        if restart {
            host.disk.crash();
            host = Host::on(host.disk.clone(), small()).await;
            assert!(host.take_over(1).await.expect("intact") == untrimmed(&frames));
        }
        assert!(host.churn(10..40).await);
        assert!(host.store.usage().trimmed > Lsn(100), "the first places of the frames were reused");
        assert!(host.take_over(1).await.expect("intact") == untrimmed(&frames));
    }
}

/// Files keep their size when the log is made smaller, so the end of the oldest file can be in the newer half of the log.
#[tokio::test(start_paused = true)]
async fn the_oldest_file_is_vacated_even_if_it_is_most_of_the_log() {
    let before = Host::new(WalConfig { capacity_bytes: 16 << 20, ..large() }).await;
    before.disk.kill();
    let host = Host::on(before.disk.clone(), small()).await;
    assert!(host.churn(10..17).await);
    assert!((3 << 20..4 << 20).contains(&host.store.usage().used_bytes), "{:?}", host.store.usage());
    let idle = frames_of(1, 1, 100).await;
    host.store(1, &idle).await;
    assert!(host.churn(20..22).await);
    assert!(host.store.usage().used_bytes < 4 << 20, "{:?}", host.store.usage());
    assert_eq!(host.take_over(1).await.expect("readable"), untrimmed(&idle));
}

#[tokio::test(start_paused = true)]
async fn a_read_whose_file_is_reused_meanwhile_continues_at_the_new_place() {
    let (host, frames) = (Host::new(small()).await, frames_of(1, 30, 5_000).await);
    host.store(1, &frames).await;
    host.store.seal(copy_of(1), EPOCH).await.expect("sealed");
    // The simulated disk performs a read when its future is polled after the latency.
    host.disk.set_latency_ms(100);
    let mut read = Box::pin(host.store.read(copy_of(1), 0, 4 << 20));
    assert!(futures::poll!(&mut read).is_pending());
    host.disk.set_latency_ms(3);
    assert!(host.churn(10..40).await);
    let part = read.await.expect("a relocation is no damage");
    assert!(!part.is_empty() && untrimmed(&frames).starts_with(&part));
    assert!(host.take_over(1).await.expect("intact") == untrimmed(&frames));
}

#[tokio::test(start_paused = true)]
async fn damaged_bytes_and_read_errors_make_only_the_affected_copy_abstain() {
    let (first, second) = (frames_of(1, 10, 20_000).await, frames_of(2, 10, 20_000).await);
    for (io_error, cause) in [(false, "body checksum mismatch"), (true, "simulated I/O error")] {
        let host = Host::new(large()).await;
        host.interleave(&first, &second).await;
        let (file, position) = host.find(&first[4]);
        if io_error {
            host.disk.fail_reads(&file, position + 10_000, 1);
        } else {
            host.disk.rot(&file, position + 10_000, 1);
        }
        let error = host.take_over(1).await.expect_err("damaged").to_string();
        assert!(["is damaged", "frame 4", &file, cause].iter().all(|part| error.contains(part)), "{error}");
        let sealed_again = host.store.seal(copy_of(1), EPOCH + 1).await;
        assert!(matches!(sealed_again, Err(MirrorError::Abstains { .. })), "{sealed_again:?}");
        assert!(host.take_over(2).await.expect("intact") == untrimmed(&second));
    }
}

#[tokio::test(start_paused = true)]
async fn damage_that_a_rewrite_finds_ends_the_copy_permanently_and_does_not_block_trimming() {
    let (host, frames) = (Host::new(small()).await, frames_of(1, 5, 5_000).await);
    let (last, stored) = frames.split_last().expect("there are frames");
    let copy = host.store(1, stored).await;
    let progress = copy.progress();
    let (file, position) = host.find(&frames[2]);
    host.disk.rot(&file, position + 1_000, 1);
    assert!(host.churn(10..40).await, "the log is trimmed beyond the damage");
    assert!(progress.has_changed().is_err(), "the connection to the owner ends");
    assert!(matches!(copy.damage(), Some(MirrorError::Abstains { .. })));
    assert!(matches!(copy.append(last.clone()), Err(MirrorError::Abstains { .. })));
    host.disk.crash();
    let host = Host::on(host.disk.clone(), small()).await;
    assert!(matches!(host.store.seal(copy_of(1), EPOCH).await, Err(MirrorError::Abstains { .. })));
    assert!(host.churn(40..60).await);
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_a_takeover_could_not_read_is_kept_until_the_disk_works_again() {
    let (host, frames) = (Host::new(small()).await, frames_of(1, 5, 5_000).await);
    host.store(1, &frames).await;
    let (file, position) = host.find(&frames[2]);
    host.disk.rot(&file, position + 1_000, 1);
    assert!(matches!(host.take_over(1).await, Err(MirrorError::Abstains { .. })));
    host.settle().await;
    host.disk.crash();
    host.disk.overwrite(&file, position, &frames[2]);
    let host = Host::on(host.disk.clone(), small()).await;
    assert!(host.take_over(1).await.expect("intact") == untrimmed(&frames));
}

#[tokio::test(start_paused = true)]
async fn a_closed_log_is_not_reported_as_damage() {
    let (host, frames) = (Host::new(small()).await, frames_of(1, 5, 5_000).await);
    host.store(1, &frames).await;
    host.store.seal(copy_of(1), EPOCH).await.expect("sealed");
    host.store.close().await.expect("closes");
    sleep(Duration::from_secs(1)).await;
    assert!(matches!(host.store.read(copy_of(1), 0, 4 << 20).await, Err(MirrorError::Dead(_))));
}
