//! Measures the latency of the broker's own WAL disk: from the WAL's writes, and with a probe while the WAL is idle.

use std::sync::Arc;
use std::time::Duration;

use aquifer_disk::{BLOCK, BlockFile, Disk, DiskError, PROBE_FILE, Urgency};
use aquifer_wal::DiskWrites;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::warn;

const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// An unfinished write counts from this age on. The age of a younger write would understate the latency.
const HANGING: Duration = Duration::from_millis(100);
/// With less free space, the probe does not write. A copy-on-write file system could reject the write, and a failed write ends the
/// WAL's use of the disk too.
const MIN_FREE_BYTES: u64 = 1 << 20;

/// The latency of durable writes to the WAL's disk.
#[derive(Debug)]
pub(super) struct DiskMeter(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The WAL's totals at the previous report.
    reported: DiskWrites,
    /// The probes since the previous report.
    probes: DiskWrites,
}

impl DiskMeter {
    pub(super) fn new(wal: DiskWrites) -> Self {
        Self(Mutex::new(State { reported: wal, probes: DiskWrites::default() }))
    }

    /// The mean duration of the writes since the previous call, including a write that hangs. `wal` are the WAL's current totals.
    pub(super) fn take_latency(&self, wal: DiskWrites) -> Option<Duration> {
        let mut state = self.0.lock();
        let (before, probes) = (std::mem::replace(&mut state.reported, wal), state.probes);
        state.probes = DiskWrites { pending_since: probes.pending_since, ..DiskWrites::default() };
        let mut count = wal.count.saturating_sub(before.count) + probes.count;
        let mut total = wal.total.saturating_sub(before.total) + probes.total;
        let oldest = wal.pending_since.into_iter().chain(probes.pending_since).min();
        if let Some(age) = oldest.map(|since| since.elapsed()).filter(|age| *age >= HANGING) {
            count += 1;
            total += age;
        }
        total.checked_div(u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Writes one block in each interval in which the WAL wrote nothing, until the future is dropped. Without these writes, an emptied
    /// broker could not show that its disk has recovered.
    pub(super) async fn probe_while_idle(&self, disk: &dyn Disk, wal: impl Fn() -> DiskWrites) {
        let (mut file, mut failing) = (None, false);
        loop {
            let before = wal().count;
            sleep(PROBE_INTERVAL).await;
            let after = wal();
            if after.count != before || after.pending_since.is_some() {
                continue;
            }
            let result = self.probe(disk, &mut file).await;
            if !failing && let Err(error) = &result {
                warn!(%error, "could not measure the latency of the idle WAL disk");
            }
            failing = result.is_err();
        }
    }

    async fn probe(&self, disk: &dyn Disk, file: &mut Option<Arc<dyn BlockFile>>) -> Result<(), DiskError> {
        let available = disk.available().await?;
        if available < MIN_FREE_BYTES {
            let path = disk.path().join(PROBE_FILE);
            return Err(DiskError::NoSpace { path, needed: MIN_FREE_BYTES, available });
        }
        let file = match file {
            Some(file) => file,
            None => file.insert(match disk.create(PROBE_FILE, BLOCK as u64).await {
                Err(DiskError::AlreadyExists { .. }) => {
                    disk.remove(PROBE_FILE).await?;
                    disk.create(PROBE_FILE, BLOCK as u64).await?
                }
                created => created?,
            }),
        };
        let started = Instant::now();
        self.0.lock().probes.pending_since = Some(started);
        let written = file.write_beside_logs(0, Arc::new(disk.pool().zeros(BLOCK)), Urgency::Urgent).await;
        let probes = &mut self.0.lock().probes;
        probes.pending_since = None;
        written?;
        probes.count += 1;
        probes.total += started.elapsed();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use aquifer_disk::{SimulatedDisk, SimulatedFaults};

    use super::*;

    const IDLE: DiskWrites = DiskWrites { count: 0, total: Duration::ZERO, pending_since: None };

    async fn probing(
        meter: &DiskMeter,
        disk: &SimulatedDisk,
        wal: impl Fn() -> DiskWrites,
        checks: impl Future<Output = ()>,
    ) {
        let disk = disk.attach().unwrap();
        tokio::select! {
            biased;
            () = meter.probe_while_idle(&*disk, wal) => unreachable!("the probe runs until it is dropped"),
            () = checks => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_latency_is_the_mean_since_the_previous_report_and_includes_a_hanging_write() {
        let ms = Duration::from_millis;
        let meter = DiskMeter::new(DiskWrites { count: 5, total: ms(900), pending_since: None });
        let wal = DiskWrites { count: 15, total: ms(920), pending_since: Some(Instant::now()) };
        assert_eq!(meter.take_latency(wal), Some(ms(2)));
        assert_eq!(meter.take_latency(wal), None);
        sleep(ms(3_000)).await;
        assert_eq!(meter.take_latency(wal), Some(ms(3_000)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_disk_is_probed_also_after_a_restart() {
        let (meter, disk) = (DiskMeter::new(IDLE), SimulatedDisk::new(1, SimulatedFaults::default()));
        for (latency_ms, expected_ms) in [(400, 50..=400), (3, 0..=3)] {
            disk.set_latency_ms(latency_ms);
            let meter = DiskMeter::new(IDLE);
            probing(&meter, &disk, || IDLE, sleep(PROBE_INTERVAL * 10)).await;
            assert!(expected_ms.contains(&meter.take_latency(IDLE).unwrap().as_millis()));
        }
        disk.set_latency_ms(1 << 30);
        probing(&meter, &disk, || IDLE, sleep(PROBE_INTERVAL * 3)).await;
        assert_eq!(meter.take_latency(IDLE), Some(PROBE_INTERVAL * 2), "the probe hangs");
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_disk_is_not_probed() {
        let (meter, disk) = (DiskMeter::new(IDLE), SimulatedDisk::new(1, SimulatedFaults::default()));
        let count = Cell::new(0);
        let busy = || DiskWrites { count: count.replace(count.get() + 1), ..IDLE };
        probing(&meter, &disk, busy, sleep(PROBE_INTERVAL * 10)).await;
        assert_eq!((meter.take_latency(IDLE), disk.files()), (None, Vec::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_probe_outlasts_a_full_disk_and_a_failed_write() {
        let (meter, disk) = (DiskMeter::new(IDLE), SimulatedDisk::new(1, SimulatedFaults::default()));
        let measures = async || {
            meter.take_latency(IDLE);
            sleep(PROBE_INTERVAL * 3).await;
            meter.take_latency(IDLE).is_some()
        };
        let checks = async {
            disk.set_capacity(0);
            assert!(!measures().await);
            disk.set_capacity(u64::MAX);
            assert!(measures().await);
            disk.fail_next_write();
            assert!(!measures().await);
        };
        probing(&meter, &disk, || IDLE, checks).await;
    }
}
