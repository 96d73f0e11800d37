//! Repeats the recovery of a log that was set aside, because its drive's read errors may have ended.
//!
//! The log has not been written since, and the checks are those of [`open`](crate::open), without any repair. A copy therefore
//! counts exactly as it would after a start without read errors: it was read from the disk, and may be outdated. It is final without
//! a seal, because no process appends to the log again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_disk::{BLOCK, BadBlocks, Disk};
use aquifer_runtime::boxed;

use crate::expected::Expected;
use crate::opened::{masked, open_files};
use crate::recovery::{self, Scan};
use crate::ring::Name;
use crate::store::CopyTable;
use crate::witness::{self, Reached};
use crate::{
    Completeness, CopyOf, Identity, Lsn, MirrorStoreConfig, Needed, OpenError, Recovered, SalvagedCopy,
    SealedTail, identity,
};

/// Finds the `wanted` copies that are intact in an owner's WAL or in a mirror log, by segment. Writes nothing.
///
/// The log has the identity `ours`, except for its disk id. `needed` selects the records of an owner's WAL.
///
/// # Errors
/// The log is damaged, or still [unreadable](OpenError::has_read_error).
#[boxed]
pub async fn intact_copies(
    disk: &Arc<dyn Disk>,
    ours: Identity,
    wanted: &[CopyOf],
    needed: &Needed,
) -> Result<BTreeMap<u64, SalvagedCopy>, OpenError> {
    let is_mirror = wanted.iter().any(|copy| copy.owner != ours.owner);
    let (bad, all) = (BadBlocks::new(disk.pool()), Needed::default());
    for id in wanted.iter().map(|copy| copy.disk).collect::<BTreeSet<_>>() {
        let scanned =
            scan(disk, Identity { disk: id, ..ours }, if is_mirror { &all } else { needed }, &bad).await;
        let Some(scan) = scanned.map_err(|error| error.with_read_errors(&bad))? else { continue };
        let recovered = Recovered { segments: scan.segments, incomplete: false };
        let wanted = wanted.iter().filter(|copy| copy.disk == id);
        if is_mirror {
            let table =
                CopyTable::recover(MirrorStoreConfig::default(), recovered).map_err(OpenError::Mirror)?;
            return Ok(wanted.filter_map(|of| Some((of.segment, table.recovered_copy(*of)?))).collect());
        }
        return Ok(wanted
            .map(|of| (of.segment, own_copy(&recovered, of.segment, Lsn(scan.trimmed))))
            .collect());
    }
    Ok(BTreeMap::new())
}

/// `None` if the log has another identity, is blank, or may lack records.
async fn scan(
    disk: &Arc<dyn Disk>,
    ours: Identity,
    needed: &Needed,
    bad: &BadBlocks,
) -> Result<Option<Scan>, OpenError> {
    let names: Vec<_> = disk.list().await?.iter().filter_map(|entry| Name::parse(&entry.name)).collect();
    let [ready, ..] = open_files(disk, &names).await?;
    let is_used = match identity::check(disk, &ours, true, bad).await {
        Err(OpenError::Foreign { .. }) => false,
        is_blank => !is_blank? && !ready.is_empty(),
    };
    if !is_used {
        return Ok(None);
    }
    let reached = Reached::read(disk, &ours, bad).await?;
    // The witness may be the evidence because of which the log was set aside.
    let is_witness_unreadable = bad.is_within(&disk.path().join(witness::FILE), 0..BLOCK as u64);
    if is_witness_unreadable && let Some(error) = bad.error() {
        return Err(OpenError::Unreadable(error));
    }
    // The metadata records the progress only of unmirrored segments, and a log with such a segment is never set aside.
    let expected = Expected::new(disk.path(), reached, None, bad.clone());
    let scan = recovery::scan(&masked(&ready, bad), &ours, &expected, needed).await?;
    match (scan.incomplete, bad.error()) {
        (false, _) => Ok(Some(scan)),
        (true, None) => Ok(None),
        (true, Some(error)) => Err(OpenError::Unreadable(error)),
    }
}

fn own_copy(recovered: &Recovered, segment: u64, trimmed: Lsn) -> SalvagedCopy {
    let end = recovered.end(segment, trimmed);
    SalvagedCopy {
        tail: SealedTail { end, commit: Lsn(0), completeness: Completeness::Recovered },
        frames: Vec::new(),
        records: Some(recovered.records(segment)),
    }
}
