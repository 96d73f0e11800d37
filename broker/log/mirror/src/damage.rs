//! The damage that a node has found in one of its logs.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_runtime::{DamageReport, in_place};
use aquifer_wal::{SalvagedCopy, SealedTail};
use bytes::Bytes;
use parking_lot::Mutex;
use tracing::{error, warn};

/// The copies that were salvaged from a damaged log, and the report about the log's disk. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct LogDamage {
    salvaged: Arc<Mutex<BTreeMap<u64, SalvagedCopy>>>,
    report: Option<DamageReport>,
}

impl LogDamage {
    /// `salvaged` is keyed by segment. A simulated disk has no `report`.
    pub fn new(salvaged: BTreeMap<u64, SalvagedCopy>, report: Option<DamageReport>) -> Self {
        Self { salvaged: Arc::new(Mutex::new(salvaged)), report }
    }

    /// The end of a copy that was stored under an earlier disk id.
    pub(crate) fn tail(&self, segment: u64) -> SealedTail {
        self.salvaged.lock().get(&segment).map_or(SealedTail::LOST, |copy| copy.tail)
    }

    /// The frames of such a copy from index `from` on, up to `max_bytes`, which must exceed the size of a frame.
    pub(crate) fn frames(&self, segment: u64, from: usize, max_bytes: usize) -> Result<Vec<Bytes>, String> {
        let salvaged = self.salvaged.lock();
        let copy = salvaged.get(&segment).ok_or("the disk of this copy was damaged or replaced")?;
        let mut bytes = 0;
        let fits = |frame: &&Bytes| {
            bytes += frame.len();
            bytes <= max_bytes
        };
        Ok(copy.frames.iter().skip(from).take_while(fits).cloned().collect())
    }

    /// Frees the copies of the segments that are not `needed`.
    pub(crate) fn retain(&self, needed: impl Fn(u64) -> bool) {
        self.salvaged.lock().retain(|segment, _| needed(*segment));
    }

    /// Marks the disk as suspect.
    pub fn report(&self, finding: &str) {
        if let Some(Err(error)) = self.report.as_ref().map(|report| in_place(|| report.add(finding))) {
            warn!(%error, finding, "could not write the report about a suspect disk");
        }
    }

    /// Marks the disk as suspect, because a takeover has found that its copy of `segment` is too short.
    pub(crate) fn report_short(&self, segment: u64) {
        let finding = format!("the copy of WAL segment {segment} is outdated or truncated");
        error!(
            finding,
            "the disk of wal.dir has lost synced writes, which are recovered from another broker; check the disk"
        );
        self.report(&finding);
    }
}
