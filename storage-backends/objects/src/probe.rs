//! Tests every operation that brokers rely on, and measures the store's speed.

mod report;

use std::collections::BTreeSet;
use std::fmt;
use std::future::Future;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::future::{BoxFuture, LocalBoxFuture, join_all, try_join};
use tokio::time::Instant;

use crate::backend::{Inspection, UploadPlan};
use crate::error::{ErrorKind, StoreError};
use crate::metrics::StoreSnapshot;
use crate::store::{Priority, Store, VERSIONING_ADVICE};
pub use report::{Check, Measurement, Outcome, ProbeReport};

/// What the keys of a probe begin with; a random number follows.
const PREFIX: &str = "aquifer-probe-";
/// The key for a running broker's tests of the store. An object with this key is never needed.
pub(crate) const SCRATCH_KEY: &str = "aquifer-probe-scratch";
/// The size of the largest object that the probe writes in one request. Callers use a streaming upload for larger objects.
pub const LARGEST_PUT_BYTES: usize = 50 * MIB;
/// Writers that race for one key.
const RACERS: usize = 8;
/// Objects of the listing.
const LISTED: usize = 12;
/// Checks that are made in any case.
const ONCE: &str = "conditional create: a second writer is rejected";
const DELETE: &str = "delete: immediate and idempotent";
/// Why a store without a conditional PUT is usable.
const NAMES_ARE_UNIQUE: &str =
    "Aquifer does not rely on it, because it never writes different objects with the same key";
/// The timeout of an [`Inspection`].
const INSPECTION_LIMIT: Duration = Duration::from_secs(10);
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// The measured workloads: name, object size, number of objects and concurrency.
const LOADS: [(&str, usize, usize, usize); 3] = [
    ("4 KiB, one at a time", 4 * KIB, 20, 1),
    ("1 MiB, one at a time", MIB, 10, 1),
    ("8 MiB, four at a time", 8 * MIB, 8, 4),
];

/// Checks and measures `store` under a dedicated prefix. Writes about 140 MB, and removes its
/// objects afterwards.
pub fn probe(store: &Store) -> LocalBoxFuture<'_, ProbeReport> {
    Box::pin(async move {
        let probe = Probe::new(store);
        let mut report = probe.begin().await;
        if report.usable() {
            let checks = &mut report.checks;
            check(checks, ONCE, probe.create_once()).await;
            check(checks, "conditional create: one concurrent writer wins", probe.race()).await;
            check(checks, "range reads: exact, and fail past the end", probe.ranges()).await;
            check(checks, "listing: complete and sorted", probe.listing()).await;
            check(checks, DELETE, probe.delete()).await;
            probe.versioning(checks).await;
            for inspection in [Inspection::Expiry, Inspection::Checksum, Inspection::Encryption] {
                checks.extend(probe.inspect(inspection).await);
            }
            check(
                checks,
                format!("largest upload: {} MiB", LARGEST_PUT_BYTES / MIB),
                probe.large_put(LARGEST_PUT_BYTES),
            )
            .await;
            checks.extend(probe.inspect(Inspection::RequestSize).await);
            check(checks, "streaming upload: atomic, and does not overwrite", probe.upload()).await;
            check(checks, "incomplete uploads: can be listed and aborted", probe.orphans()).await;
            checks.extend(probe.inspect(Inspection::ConditionalDelete).await);
            for load in LOADS {
                match probe.measure(load).await {
                    Ok(measured) => report.measurements.extend(measured),
                    Err(error) => {
                        let outcome = Outcome::Fails(error.to_string());
                        report.checks.push(Check { name: "sustained load".into(), outcome });
                        break;
                    }
                }
            }
            let steady = RetrySummary::of(&store.metrics()).outcome();
            report.checks.push(Check { name: "stability: no request was retried".into(), outcome: steady });
        }
        probe.tidy_up(&mut report).await;
        report
    })
}

/// The quick part of [`probe()`]: checks permissions, writes, reads, deletes and the bucket's settings.
pub fn try_out(store: &Store) -> BoxFuture<'_, ProbeReport> {
    Box::pin(async move {
        let probe = Probe::new(store);
        let mut report = probe.begin().await;
        if report.usable() {
            let checks = &mut report.checks;
            check(checks, ONCE, probe.create_once()).await;
            check(checks, DELETE, probe.delete()).await;
            probe.versioning(checks).await;
            check(checks, "upload of the size of a part", probe.large_put(store.inner.part_bytes)).await;
            // A rule must not block the restarts of an existing cluster.
            checks.extend(probe.inspect(Inspection::Expiry).await.map(Check::tolerated));
            checks.extend(probe.inspect(Inspection::RequestedEncryption).await);
        }
        probe.tidy_up(&mut report).await;
        report
    })
}

impl Store {
    /// The requests are neither retried nor counted in the metrics, because denials are common.
    pub(crate) async fn inspect(&self, inspection: Inspection, key: &str) -> Option<Check> {
        let reason =
            match tokio::time::timeout(INSPECTION_LIMIT, self.inner.backend.inspect(inspection, key)).await {
                Ok(Ok(check)) => return check,
                Ok(Err(failure)) => failure.detail,
                Err(_) => "the request timed out".to_owned(),
            };
        let outcome = Outcome::Limited(format!("this could not be checked: {reason}"));
        Some(Check { name: inspection.name().to_owned(), outcome })
    }
}

/// Whether a probe wrote this object.
pub(crate) fn wrote(key: &str) -> bool {
    key.starts_with(PREFIX)
}

/// The retries and degraded writes among the probe's requests.
struct RetrySummary {
    retries: u64,
    reduced_writes: u64,
    /// How often each kind of failure was met.
    kinds: Vec<(ErrorKind, u64)>,
}

impl RetrySummary {
    fn of(metrics: &StoreSnapshot) -> Self {
        // The checks provoke these errors deliberately.
        let expected = [ErrorKind::AlreadyExists, ErrorKind::NotFound, ErrorKind::Truncated];
        let count = |kind: ErrorKind| {
            metrics.operations.iter().map(|operation| operation.failures[kind as usize].1).sum::<u64>()
        };
        let met = ErrorKind::ALL.into_iter().filter(|kind| !expected.contains(kind));
        let kinds = met.map(|kind| (kind, count(kind))).filter(|(_, count)| *count > 0).collect();
        Self { retries: metrics.retries, reduced_writes: metrics.reduced_writes, kinds }
    }

    fn outcome(&self) -> Outcome {
        if self.retries == 0 && self.reduced_writes == 0 {
            return Outcome::Works;
        }
        let kinds: Vec<String> =
            self.kinds.iter().map(|(kind, count)| format!("{} {count} times", kind.label())).collect();
        let mut told = format!("{} requests were retried: {}", self.retries, kinds.join(", "));
        if self.reduced_writes > 0 {
            told.push_str(&format!(
                "; {} objects were written with reduced replication because a DataNode is failing: check \
                 hdfs dfsadmin -report, and set dfs.namenode.avoid.write.stale.datanode",
                self.reduced_writes
            ));
        }
        Outcome::Limited(told)
    }
}

/// The remaining lifetime of a Kerberos ticket that Aquifer cannot renew.
struct TicketLifetime {
    end_ms: i64,
    now_ms: i64,
}

impl TicketLifetime {
    fn outcome(&self) -> Outcome {
        let at = UNIX_EPOCH + Duration::from_millis(self.end_ms.max(0).unsigned_abs());
        let at = humantime::format_rfc3339_seconds(at);
        match u64::try_from(self.end_ms - self.now_ms) {
            Ok(left_ms @ 1..) => {
                let left = humantime::format_duration(Duration::from_secs(left_ms / 1000));
                Outcome::Limited(format!(
                    "the ticket expires at {at}, in {left}, and all requests fail after that; renew it in \
                     time, or configure a keytab (store.hdfs.keytab)"
                ))
            }
            _ => Outcome::Fails(format!(
                "the ticket expired at {at}; log in again (kinit), or configure a keytab (store.hdfs.keytab)"
            )),
        }
    }
}

/// A check's result: `Ok(None)` for success, `Ok(Some)` for a limitation, and `Err` for a failure.
type Finding = Result<Option<String>, String>;

async fn check(checks: &mut Vec<Check>, name: impl Into<String>, finding: impl Future<Output = Finding>) {
    let outcome = match Box::pin(finding).await {
        Ok(None) => Outcome::Works,
        Ok(Some(limit)) => Outcome::Limited(limit),
        Err(reason) => Outcome::Fails(reason),
    };
    checks.push(Check { name: name.into(), outcome });
}

struct Probe<'a> {
    store: &'a Store,
    prefix: String,
}

impl<'a> Probe<'a> {
    fn new(store: &'a Store) -> Self {
        Self { store, prefix: format!("{PREFIX}{:016x}", store.inner.attempts.random.next_u64()) }
    }

    /// Runs the first check. If it fails, all other checks are skipped.
    async fn begin(&self) -> ProbeReport {
        let store = self.store;
        let mut checks = Vec::new();
        if let Some(end_ms) = store.inner.backend.credentials_end_ms() {
            let left = TicketLifetime { end_ms, now_ms: store.inner.clock.wall_ms() };
            checks.push(Check { name: "Kerberos ticket".into(), outcome: left.outcome() });
        }
        let written = match store.head_once(&self.key("first")).await {
            // Report an unreachable store immediately, without retries.
            Err(error) if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Timeout) => {
                Err(text(error))
            }
            _ => {
                // The first write to a new bucket can take longer than an inspection may.
                let written = self.put("first", b"aquifer").await.map_err(text);
                checks.extend(store.inspect(Inspection::Permissions, &self.key("permissions")).await);
                written
            }
        };
        // The write creates the directory, whose policy can explain a failed read.
        if written.is_ok() {
            checks.extend(store.directory_checks().await);
        }
        check(&mut checks, "write and read back", self.read_first(written)).await;
        checks.extend(store.inspect(Inspection::Servers, "").await);
        ProbeReport { url: store.url().to_owned(), checks, measurements: Vec::new() }
    }

    async fn tidy_up(&self, report: &mut ProbeReport) {
        // Do not contact a store again if it never responded.
        if report.checks.iter().any(|check| check.outcome == Outcome::Works)
            && let Err(error) = self.clean().await
        {
            let outcome =
                Outcome::Limited(format!("could not delete the test objects under {}: {error}", self.prefix));
            report.checks.push(Check { name: "clean up".into(), outcome });
        }
    }

    fn key(&self, name: impl fmt::Display) -> String {
        format!("{}/{name}", self.prefix)
    }

    async fn put(&self, name: &str, bytes: &'static [u8]) -> Result<(), StoreError> {
        self.store.put_new(&self.key(name), vec![Bytes::from_static(bytes)]).await
    }

    async fn read_first(&self, written: Result<(), String>) -> Finding {
        written?;
        let read = self.store.get(&self.key("first")).await.map_err(text)?;
        ensure(&read[..] == b"aquifer", "the data that was read differs from the data that was written")
    }

    async fn create_once(&self) -> Finding {
        self.put("once", b"first").await.map_err(text)?;
        match self.put("once", b"second").await {
            Err(error) if error.kind == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(text(error)),
            Ok(()) => {
                return Ok(Some(format!("the store ignores or rejects If-None-Match. {NAMES_ARE_UNIQUE}")));
            }
        }
        let read = self.store.get(&self.key("once")).await.map_err(text)?;
        ensure(&read[..] == b"first", "the object was overwritten")
    }

    async fn race(&self) -> Finding {
        let key = self.key("race");
        let writers = (0..RACERS).map(|i| self.store.put_new(&key, vec![Bytes::from(vec![i as u8; 1000])]));
        let outcomes = join_all(writers).await;
        let winners = outcomes.iter().filter(|outcome| outcome.is_ok()).count();
        let found = format!("{winners} of {RACERS} concurrent writers succeeded in creating the object");
        match winners {
            0 => Err(found),
            1 => Ok(None),
            _ => Ok(Some(format!("{found}. {NAMES_ARE_UNIQUE}"))),
        }
    }

    /// Adds a check if this kind of store has versioning.
    async fn versioning(&self, checks: &mut Vec<Check>) {
        let outcome = match self.store.keeps_versions().await {
            None => return,
            Some(Ok(false)) => Outcome::Works,
            Some(Ok(true)) => Outcome::Limited(VERSIONING_ADVICE.to_owned()),
            Some(Err(error)) => Outcome::Limited(format!(
                "could not determine whether the bucket has versioning enabled ({} {})",
                error.kind.label(),
                error.detail
            )),
        };
        checks.push(Check { name: "delete: frees the space".into(), outcome });
    }

    async fn inspect(&self, inspection: Inspection) -> Option<Check> {
        // The check of the conditional create has written this object.
        self.store.inspect(inspection, &self.key("once")).await
    }

    async fn large_put(&self, bytes: usize) -> Finding {
        let (key, piece) = (self.key("large"), Bytes::from(vec![0x5a; bytes]));
        self.store.put_new(&key, vec![piece]).await.map_err(text)?;
        let size = self.store.head(&key).await.map_err(text)?.size;
        self.store.delete(&key).await.map_err(text)?;
        ensure(size == bytes as u64, "the stored object has a different size")
    }

    async fn ranges(&self) -> Finding {
        let key = self.key("ranges");
        self.store.put_new(&key, vec![Bytes::from_iter(0..=255)]).await.map_err(text)?;
        let read = self.store.get_range(&key, 10..20).await.map_err(text)?;
        if !read.iter().copied().eq(10..20) {
            return Err("a range read returned incorrect data".to_owned());
        }
        for range in [250..300, 300..310] {
            match self.store.get_range(&key, range.clone()).await {
                Err(error) if error.kind == ErrorKind::Truncated => {}
                Err(error) => return Err(text(error)),
                Ok(_) => return Err(format!("reading {range:?} of a 256-byte object did not fail")),
            }
        }
        Ok(None)
    }

    async fn listing(&self) -> Finding {
        let keys: Vec<String> = (0..LISTED).map(|i| self.key(format_args!("list/{i:02}"))).collect();
        let written = join_all(keys.iter().rev().map(|key| self.store.put_new(key, Vec::new()))).await;
        written.into_iter().collect::<Result<Vec<()>, _>>().map_err(text)?;
        let listed = self.store.list(&self.key("list")).await.map_err(text)?;
        ensure(
            listed.iter().map(|object| &object.key).eq(&keys),
            "the listing does not match the objects that were written",
        )
    }

    async fn delete(&self) -> Finding {
        self.store.delete(&self.key("first")).await.map_err(text)?;
        self.store.delete(&self.key("first")).await.map_err(text)?;
        match self.store.head(&self.key("first")).await {
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(text(error)),
            Ok(_) => Err("a deleted object still exists".to_owned()),
        }
    }

    async fn upload(&self) -> Finding {
        let key = self.key("upload");
        let begin = async || self.store.upload(&key, MIB as u64).await.map_err(text);
        let mut uploads = [begin().await?, begin().await?];
        for upload in &mut uploads {
            upload.write(Bytes::from(vec![1; MIB])).await.map_err(text)?;
        }
        if self.store.head(&key).await.is_ok() {
            return Err("an object is visible before its upload has finished".to_owned());
        }
        let [first, second] = uploads;
        first.finish().await.map_err(text)?;
        match second.finish().await {
            Err(error) if error.kind == ErrorKind::AlreadyExists => Ok(None),
            Err(error) => Err(text(error)),
            Ok(()) => Ok(Some(
                "the second of two streaming uploads overwrote the first; this is acceptable because \
                 Aquifer never reuses a key"
                    .to_owned(),
            )),
        }
    }

    /// Begins an upload, looks for its left-over as a sweep would, and removes it.
    async fn orphans(&self) -> Finding {
        let key = self.key("orphan");
        let inner = &self.store.inner;
        let plan = UploadPlan { expected_bytes: 0, failed_transfers: 0, priority: Priority::Foreground };
        let session = inner.backend.begin(&key, plan).await.map_err(|failure| failure.detail)?;
        let listed =
            try_join(inner.backend.orphans(None, i64::MAX), inner.backend.orphans(Some(&key), i64::MAX))
                .await;
        let (all, own) = session.abort().await.and(listed).map_err(|failure| failure.detail)?;
        match (all.iter().any(|orphan| orphan.key == key), own.is_empty()) {
            (true, _) => Ok(None),
            (false, false) => Ok(Some(
                "incomplete uploads can be listed only by key, so Aquifer cannot find them all; configure the store to expire incomplete uploads, for example after one day"
                    .to_owned(),
            )),
            (false, true) => Ok(Some("the store keeps no incomplete uploads, or cannot list them".to_owned())),
        }
    }

    async fn measure(
        &self,
        (name, size, count, at_once): (&str, usize, usize, usize),
    ) -> Result<[Measurement; 2], StoreError> {
        let bytes = Bytes::from(vec![0x5a; size]);
        let keys: Vec<String> = (0..count).map(|i| self.key(format_args!("load/{size}/{i:03}"))).collect();
        let puts =
            timed(&keys, at_once, async |key| self.store.put_new(key, vec![bytes.clone()]).await).await?;
        let gets =
            timed(&keys, at_once, async |key| self.store.get_range(key, 0..size as u64).await.map(drop))
                .await?;
        Ok([("put", puts), ("get", gets)].map(|(what, (mut each, all))| {
            each.sort_unstable();
            Measurement {
                name: format!("{what} {name}"),
                requests: count,
                p50: each[each.len() / 2],
                max: each[each.len() - 1],
                megabytes_per_second: (size * count) as f64 / 1e6 / all.as_secs_f64().max(1e-9),
            }
        }))
    }

    async fn clean(&self) -> Result<(), StoreError> {
        let mut folders = BTreeSet::from([self.prefix.clone()]);
        for object in self.store.list(&self.prefix).await? {
            self.store.delete(&object.key).await?;
            let above = object.key.match_indices('/').map(|(end, _)| object.key[..end].to_owned());
            folders.extend(above);
        }
        // Subfolders sort after their parents, and must be removed first.
        for folder in folders.iter().rev() {
            self.store.remove_empty_folder(folder).await?;
        }
        Ok(())
    }
}

/// Calls `work` for each key, with limited concurrency. Returns the duration of each call and the total.
async fn timed(
    keys: &[String],
    at_once: usize,
    work: impl AsyncFn(&str) -> Result<(), StoreError>,
) -> Result<(Vec<Duration>, Duration), StoreError> {
    let start = Instant::now();
    let mut each = Vec::with_capacity(keys.len());
    for group in keys.chunks(at_once) {
        let calls = group.iter().map(async |key| {
            let start = Instant::now();
            work(key).await.map(|()| start.elapsed())
        });
        for took in join_all(calls).await {
            each.push(took?);
        }
    }
    Ok((each, start.elapsed()))
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn text(error: StoreError) -> String {
    error.to_string()
}

fn ensure(holds: bool, otherwise: &str) -> Finding {
    if holds { Ok(None) } else { Err(otherwise.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_are_reported_by_error_kind() {
        assert_eq!(
            RetrySummary { retries: 0, reduced_writes: 0, kinds: Vec::new() }.outcome(),
            Outcome::Works
        );
        let kinds = vec![(ErrorKind::Timeout, 2), (ErrorKind::Unavailable, 1)];
        let Outcome::Limited(told) = RetrySummary { retries: 3, reduced_writes: 1, kinds }.outcome() else {
            panic!("it is limited")
        };
        assert!(
            told.starts_with("3 requests were retried: timeout 2 times, unavailable 1 times; 1 objects"),
            "{told}"
        );
    }

    #[test]
    fn a_ticket_is_reported_with_its_expiry_and_the_remedy() {
        let at = |now_ms| TicketLifetime { end_ms: 1_700_000_000_000, now_ms }.outcome();
        let Outcome::Limited(told) = at(1_699_999_000_000) else { panic!("it lasts") };
        assert!(told.starts_with("the ticket expires at 2023-11-14T22:13:20Z, in 16m 40s,"), "{told}");
        for now_ms in [1_700_000_000_000, 1_800_000_000_000] {
            let Outcome::Fails(told) = at(now_ms) else { panic!("it has expired") };
            assert!(told.starts_with("the ticket expired at 2023-11-14T22:13:20Z; log in again"), "{told}");
        }
    }
}
