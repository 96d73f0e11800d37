use std::time::Duration;

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_runtime::TaskGroup;
use aquifer_wal::{AppendError, Ensemble, Member, Mirror, Record, WalConfig, open};
use bytes::Bytes;
use tokio::time::sleep;

use crate::machine::{IDENTITY, record};

#[derive(Debug)]
struct SilentMirror;

impl Mirror for SilentMirror {
    fn send(&mut self, _: Bytes) {}
}

fn ensemble(granted_bytes: u64) -> Ensemble {
    Ensemble::new(2, &[Member { node: 100, disk: 1 }], |_, acks| {
        acks.granted(granted_bytes);
        Box::new(SilentMirror)
    })
}

#[tokio::test(start_paused = true)]
async fn a_reservation_excludes_other_records_and_survives_a_roll() {
    let (disk, tasks) = (SimulatedDisk::new(1, SimulatedFaults::default()), TaskGroup::new());
    let config = WalConfig { capacity_bytes: 32 << 20, ..WalConfig::default() };
    let opened = open(config, disk.attach().unwrap(), IDENTITY).await.unwrap();
    let wal = opened.start_with(10, ensemble(8 << 20), Vec::clear, &tasks).await.unwrap();
    sleep(Duration::from_secs(10)).await;

    let reserved = (500_000 + Record::OVERHEAD) as u64;
    assert!(wal.reserve(reserved));
    while wal.append(record(0, 100_000), ()).is_ok() {}
    assert!(wal.has_capacity(reserved) && !wal.reserve(reserved), "only the reserved space is left");

    wal.freeze().await.unwrap();
    wal.resume(20, ensemble(0)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!wal.has_capacity(1), "the new mirror has granted nothing yet");
    let grown = wal.append_reserved(record(1, 500_001), (), reserved);
    assert!(matches!(grown, Err(AppendError::Full { .. })), "{grown:?}");
    wal.append_reserved(record(1, 500_000), (), reserved).unwrap();
}
