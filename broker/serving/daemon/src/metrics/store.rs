//! Metrics of requests to the object store.

use std::fmt::Result;

use aquifer_objects::Store;

use super::catalog;
use super::encoder::Encoder;

pub(super) fn write(out: &mut Encoder<'_>, store: &Store) -> Result {
    let snapshot = store.metrics();
    let operations = || snapshot.operations.iter().map(|counts| (counts.operation.label(), counts));
    let mut family = out.family(catalog::STORE_ATTEMPTS)?;
    for (operation, counts) in operations() {
        family.series(&[operation], counts.attempts)?;
    }
    let mut family = out.family(catalog::STORE_FAILURES)?;
    for (operation, counts) in operations() {
        for (kind, count) in counts.failures.iter().filter(|(_, count)| *count > 0) {
            family.series(&[operation, kind.label()], *count)?;
        }
    }
    let mut family = out.family(catalog::STORE_BYTES)?;
    for (operation, counts) in operations() {
        family.series(&[operation], counts.bytes)?;
    }
    let mut family = out.family(catalog::STORE_REQUEST_SECONDS)?;
    for (operation, counts) in operations().filter(|(_, counts)| counts.attempts > 0) {
        family.series(&[operation], &counts.latency)?;
    }
    let mut family = out.family(catalog::STORE_SERVER_AVOIDED)?;
    for server in store.servers() {
        family.series(&[&server.name], server.problem.is_some())?;
    }
    out.single(catalog::STORE_RETRIES, snapshot.retries)?;
    out.single(catalog::STORE_REDUCED_WRITES, snapshot.reduced_writes)?;
    out.single(catalog::STORE_CORRUPT_REPLICA_READS, snapshot.corrupt_replica_reads)?;
    out.single(catalog::STORE_SWEPT_ORPHANS, snapshot.swept_orphans)?;
    if let Some(end_ms) = snapshot.credentials_end_ms {
        out.single(catalog::STORE_TICKET_END, end_ms / 1000)?;
    }
    out.single(catalog::STORE_UPLOAD_IN_FLIGHT, snapshot.upload_bytes_in_flight)?;
    out.single(catalog::STORE_DOWNLOAD_IN_FLIGHT, snapshot.download_bytes_in_flight)
}
