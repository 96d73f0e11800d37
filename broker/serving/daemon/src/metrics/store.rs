//! What requests to the object store have done.

use std::fmt::{Result, Write};

use aquifer_objects::Store;

use super::text::{family, histogram, single};

pub(super) fn write(text: &mut String, store: &Store) -> Result {
    let snapshot = store.metrics();
    let name = "aquifer_store_attempts_total";
    family(text, name, "counter", "Requests to the object store, retries included.")?;
    for operation in &snapshot.operations {
        writeln!(text, "{name}{{operation=\"{}\"}} {}", operation.operation.label(), operation.attempts)?;
    }
    let name = "aquifer_store_failures_total";
    family(text, name, "counter", "Requests to the object store that failed, by kind.")?;
    for operation in &snapshot.operations {
        for (kind, count) in operation.failures.iter().filter(|(_, count)| *count > 0) {
            let (operation, kind) = (operation.operation.label(), kind.label());
            writeln!(text, "{name}{{operation=\"{operation}\",kind=\"{kind}\"}} {count}")?;
        }
    }
    let name = "aquifer_store_bytes_total";
    family(text, name, "counter", "Payload bytes of successful requests.")?;
    for operation in &snapshot.operations {
        writeln!(text, "{name}{{operation=\"{}\"}} {}", operation.operation.label(), operation.bytes)?;
    }
    let name = "aquifer_store_request_seconds";
    family(text, name, "histogram", "Time per request to the object store.")?;
    for operation in snapshot.operations.iter().filter(|operation| operation.attempts > 0) {
        let label = format!("operation=\"{}\"", operation.operation.label());
        histogram(text, name, &label, &operation.latency)?;
    }
    let retries = ("aquifer_store_retries_total", "Requests after the first attempt.", snapshot.retries);
    single(text, retries.0, true, retries.1, retries.2)?;
    let reduced = "Objects written with fewer copies than configured, because DataNodes failed.";
    single(text, "aquifer_store_reduced_writes_total", true, reduced, snapshot.reduced_writes)?;
    let swept = "Left-overs of interrupted uploads that were removed.";
    single(text, "aquifer_store_swept_orphans_total", true, swept, snapshot.swept_orphans)?;
    if let Some(end_ms) = snapshot.credentials_end_ms {
        let name = "aquifer_store_ticket_end_timestamp_seconds";
        family(text, name, "gauge", "When the Kerberos ticket of store.hdfs.ticket.cache ends, since 1970.")?;
        writeln!(text, "{name} {}", end_ms / 1000)?;
    }
    let (up, down) = (snapshot.upload_bytes_in_flight, snapshot.download_bytes_in_flight);
    single(text, "aquifer_store_upload_in_flight_bytes", false, "Bytes of uploads on their way.", up)?;
    single(text, "aquifer_store_download_in_flight_bytes", false, "Bytes of reads on their way.", down)
}
