use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aquifer_runtime::{CancellationToken, Clock, OnEnd, TaskGroup, blocking};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};

use crate::chain::{Chain, ChainKey};
use crate::event::{Event, Kind, START, STOP, timestamp};
use crate::options::{AuditError, AuditOptions, UNIT_LOGS};
use crate::queue::{Entry, Queue};
use crate::target::Target;
use crate::usage::{Access, Counter, Counters, Usage};

/// The maximum number of lines in one write.
const MAX_LINES: usize = 512;
/// How often the writer checks for counts that are due, and retries after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between two summaries of logins and accesses.
const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);
/// The same with `audit.on.failure=reject`, where only a write can reveal a full disk.
const STRICT_SUMMARY_INTERVAL: Duration = Duration::from_secs(10);
/// A write that takes this long counts as a failure until it ends.
const WRITE_LIMIT: Duration = Duration::from_secs(5);

/// A handle for recording audit events. Cheap to clone. It does nothing if no audit log is configured.
#[derive(Clone, Debug, Default)]
pub struct Audit(pub(crate) Option<Arc<Inner>>);

#[derive(Debug)]
pub(crate) struct Inner {
    node: u32,
    pub(crate) options: AuditOptions,
    pub(crate) counters: Mutex<Counters>,
    queue: Mutex<Queue>,
    /// Wakes the writer.
    queued: Notify,
    clock: Clock,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    told: AtomicU64,
    dropped: AtomicU64,
    /// The number of the last chained line.
    sequence: AtomicU64,
    is_failing: AtomicBool,
}

/// The task that writes the queued events.
struct Writer {
    /// `None` during a write.
    output: Option<(Target, Option<Chain>)>,
    next_summary: Instant,
    inner: Arc<Inner>,
    /// The number of dropped events that the log has already reported.
    told_dropped: u64,
    /// Whether the last write failed. The failure has been reported in the node's log.
    fails: bool,
}

/// A serialized line, without its timestamp.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    times: Option<u64>,
    node: u32,
    #[serde(flatten)]
    event: &'a Event,
    #[serde(flatten)]
    usage: &'a Option<Usage>,
    outcome: &'static str,
}

impl Audit {
    /// Writes events to the configured destination until `tasks` stops.
    ///
    /// # Errors
    /// The destination cannot be written.
    pub fn start(
        options: &AuditOptions,
        node: u32,
        clock: Clock,
        tasks: &TaskGroup,
    ) -> Result<Self, AuditError> {
        let target = match options.log.as_deref() {
            None => return Ok(Self(None)),
            Some("journal") => Target::journal().map_err(AuditError::Journal)?,
            Some(path) => {
                let path = PathBuf::from(path);
                Target::file(path.clone()).map_err(|source| AuditError::File { path, source })?
            }
        };
        let (queue, queued, counts) = (Mutex::default(), Notify::new(), Counts::default());
        let chain = options.secret.as_ref().map(|secret| {
            let file = options.log.as_deref().filter(|log| *log != "journal").map(Path::new);
            Chain::resume(ChainKey::new(secret.reveal()), bookmark_of(file), file)
        });
        let (options, counters) = (options.clone(), Mutex::default());
        let inner = Arc::new(Inner { node, options, counters, queue, queued, clock, counts });
        inner.mark(START);
        let (output, next_summary) = (Some((target, chain)), Instant::now());
        let writer = Writer { output, next_summary, inner: inner.clone(), told_dropped: 0, fails: false };
        tasks.spawn("audit log", OnEnd::Continue, writer.run(tasks.stopping().clone()));
        Ok(Self(Some(inner)))
    }

    /// Whether there is an audit log.
    pub fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Adds an event, which is made only if there is a log. Never waits. A change is never folded or dropped; other events are refusals.
    pub fn record(&self, event: impl FnOnce() -> Event) {
        let Some(inner) = &self.0 else { return };
        let event = event();
        match event.kind {
            Kind::Change => inner.add_change(event.shortened(), None),
            Kind::Login | Kind::Access => inner.add_refusal(event.shortened()),
        }
    }

    /// Adds a change that was refused and certainly had no effect. Any client can cause these, so they are folded like other refusals.
    pub fn record_refused(&self, event: impl FnOnce() -> Event) {
        if let Some(inner) = &self.0 {
            inner.add_refusal(event().shortened());
        }
    }

    /// Whether the latest write has failed, or is stuck.
    pub fn is_failing(&self) -> bool {
        self.0.as_ref().is_some_and(|inner| inner.counts.is_failing.load(Ordering::Relaxed))
    }

    /// The `seq` of the last line that this process has written, if lines are chained.
    pub fn sequence(&self) -> Option<u64> {
        Some(self.0.as_ref()?.counts.sequence.load(Ordering::Relaxed)).filter(|sequence| *sequence > 0)
    }

    /// Events so far, and how many of them were dropped because they could not be written in time.
    pub fn counts(&self) -> (u64, u64) {
        self.0.as_ref().map_or((0, 0), |inner| {
            let Counts { told, dropped, .. } = &inner.counts;
            (told.load(Ordering::Relaxed), dropped.load(Ordering::Relaxed))
        })
    }
}

impl Inner {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Marks the start or the stop of the process, so that a reader can tell where a crash may have lost events.
    fn mark(&self, action: &str) {
        if self.options.logins || !self.options.topics.is_empty() || self.options.secret.is_some() {
            self.add_change(Event::of_node(action, format!("node:{}", self.node)), None);
        }
    }

    pub(crate) fn count(&self, counter: &Counter, access: Option<Access>) {
        if let Some(usage) = counter.add(access) {
            self.add_change(counter.event.clone(), Some(usage));
        }
    }

    fn add_change(&self, event: Event, usage: Option<Usage>) {
        self.counts.told.fetch_add(1, Ordering::Relaxed);
        let overflow = self.queue().push_change(self.clock.wall_ms(), event, usage);
        match overflow {
            Some(entry) => self.divert(&entry),
            None => self.queued.notify_one(),
        }
    }

    fn add_refusal(&self, event: Event) {
        self.counts.told.fetch_add(1, Ordering::Relaxed);
        if self.queue().push_refusal(self.clock.wall_ms(), event) {
            self.queued.notify_one();
        }
    }

    /// Writes a change to the node's log, because the audit log cannot take it.
    fn divert(&self, entry: &Entry) {
        self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        error!("a change could not be written to the audit log: {}", self.line(entry));
    }

    fn line(&self, Entry { at_ms, event, times, usage, .. }: &Entry) -> String {
        let outcome = match (event.kind, &event.error) {
            _ if usage.is_some() => "done",
            (Kind::Login | Kind::Access, _) => "refused",
            (Kind::Change, Some(_)) => "failed",
            (Kind::Change, None) => "done",
        };
        let line = Line { times: *times, node: self.node, event, usage, outcome };
        timed(*at_ms, &serde_json::to_string(&line).expect("texts and numbers always encode"))
    }
}

impl Writer {
    async fn run(mut self, stopping: CancellationToken) -> Result<(), Infallible> {
        let inner = self.inner.clone();
        loop {
            let stops = tokio::select! {
                biased;
                () = stopping.cancelled() => true,
                // After a failure new events do not hasten the retry.
                () = inner.queued.notified(), if !self.fails => false,
                () = sleep(CHECK_INTERVAL) => false,
            };
            inner.queue().push_counts(inner.clock.wall_ms(), stops);
            self.summarize(stops);
            // An empty write reopens a file that was moved, and thus reveals most failures before an access depends on it.
            let batches = inner.queue().len().div_ceil(MAX_LINES).max(usize::from(inner.options.rejects()));
            for _ in 0..batches {
                let batch = inner.queue().take(MAX_LINES);
                let unwritten = self.write(batch).await;
                if !unwritten.is_empty() {
                    let dropped = inner.queue().keep_changes(unwritten);
                    inner.counts.dropped.fetch_add(dropped, Ordering::Relaxed);
                    break;
                }
            }
            if stops {
                let left = inner.queue().take(usize::MAX);
                left.iter().filter(|entry| entry.is_change).for_each(|entry| inner.divert(entry));
                return Ok(());
            }
        }
    }

    fn summarize(&mut self, stops: bool) {
        let inner = &self.inner;
        if stops || Instant::now() >= self.next_summary {
            self.next_summary = Instant::now()
                + if inner.options.rejects() { STRICT_SUMMARY_INTERVAL } else { SUMMARY_INTERVAL };
            let summaries = inner.counters.lock().summaries();
            summaries.into_iter().for_each(|(event, usage)| inner.add_change(event, Some(usage)));
        }
        if stops {
            inner.mark(STOP);
        }
    }

    /// Writes lines, and returns those that were not written. A line about missing events comes first.
    async fn write(&mut self, mut entries: Vec<Entry>) -> Vec<Entry> {
        let Some((mut target, mut chain)) = self.output.take() else { return entries };
        let mut lines: Vec<String> = entries.iter().map(|entry| self.inner.line(entry)).collect();
        let dropped = self.inner.counts.dropped.load(Ordering::Relaxed);
        let missing = dropped - self.told_dropped;
        if missing > 0 {
            let line = format!("{{\"node\":{},\"event\":\"dropped\",\"times\":{missing}}}", self.inner.node);
            lines.insert(0, timed(self.inner.clock.wall_ms(), &line));
        }
        let (counts, syncs) = (&self.inner.counts, self.inner.options.rejects() && !lines.is_empty());
        let mut writing = Box::pin(blocking(move || {
            let written = write_chained(&mut target, chain.as_mut(), &mut lines);
            let synced = if syncs && written.is_ok() { target.sync() } else { Ok(()) };
            (target, chain, written, synced)
        }));
        let finished = timeout(WRITE_LIMIT, &mut writing).await;
        counts.is_failing.fetch_or(finished.is_err(), Ordering::Relaxed);
        let finished = match finished {
            Ok(finished) => finished,
            Err(_) => writing.await,
        };
        // This fails only when the runtime shuts down.
        let Ok((target, chain, written, synced)) = finished else { return entries };
        // The lines may be lost. Until a sync succeeds, every write begins with the line about them, and is therefore synced too.
        let is_lost = synced.is_err();
        if is_lost {
            entries.iter().for_each(|entry| self.inner.divert(entry));
        }
        let written = written.and(synced.map_err(|error| (0, error)));
        counts.is_failing.store(written.is_err(), Ordering::Relaxed);
        counts.sequence.store(chain.as_ref().map_or(0, |chain| chain.last.sequence), Ordering::Relaxed);
        self.output = Some((target, chain));
        let unwritten = written.as_ref().map_or_else(|(unwritten, _)| *unwritten, |()| 0);
        if missing > 0 && unwritten <= entries.len() && !is_lost {
            warn!(missing, "events are missing from the audit log because they could not be written in time");
            self.told_dropped = dropped;
        }
        if let (Err((_, error)), false) = (&written, self.fails) {
            warn!(
                "the audit log cannot be written; until it can, changes and accesses are queued, and failed logins and denied \
                 requests are not recorded: {error}"
            );
        }
        if std::mem::replace(&mut self.fails, written.is_err()) && !self.fails {
            info!("the audit log is being written again");
        }
        entries.split_off(entries.len().saturating_sub(unwritten))
    }
}

/// Chains and writes lines. The chain advances only over those that were written. Blocks.
fn write_chained(
    target: &mut Target,
    chain: Option<&mut Chain>,
    lines: &mut [String],
) -> Result<(), (usize, std::io::Error)> {
    let Some(chain) = chain else { return target.write(lines) };
    let mut positions = Vec::with_capacity(lines.len());
    for line in &mut *lines {
        positions.push(chain.key.seal(line, positions.last().unwrap_or(&chain.last)));
    }
    let written = target.write(lines);
    positions.truncate(lines.len() - written.as_ref().map_or_else(|(unwritten, _)| *unwritten, |()| 0));
    if let Some(Err(error)) = positions.pop().map(|last| chain.advance(last)) {
        warn!(%error, "could not save the end of the audit log's chain; a restart after a rotation would begin a new chain");
    }
    written
}

/// The file that keeps the end of the chain. Its name matches no pattern of logrotate.
fn bookmark_of(log: Option<&Path>) -> PathBuf {
    let log = log.map_or_else(|| Path::new(UNIT_LOGS).join("journal"), Path::to_owned);
    log.with_file_name(format!(".{}.chain", log.file_name().unwrap_or_default().display()))
}

/// A line with its time in front.
fn timed(ms: i64, line: &str) -> String {
    format!("{{\"time\":\"{}\",{}", timestamp(ms), &line[1..])
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde_json::Value;

    use super::*;
    use crate::event::Actor;
    use crate::queue::MAX_CHANGE_BYTES;
    use crate::refusals::MAX_PER_CLIENT;

    #[test]
    fn the_check_reports_a_missing_log_directory_and_creates_no_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let check = |path: &Path| {
            AuditOptions { log: Some(path.display().to_string()), ..Default::default() }.check()
        };
        check(&dir.path().join("audit.log")).expect("its directory is there");
        let error = check(&dir.path().join("missing/audit.log")).expect_err("it is not").to_string();
        assert!(error.contains("missing/audit.log (audit.log)"), "{error}");
        assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 0, "nothing is made");
        AuditOptions { log: None, ..Default::default() }.check().expect("no log, no trouble");
    }

    fn event(kind: Kind, action: &str) -> Event {
        let actor = Actor { user: "User:ann".to_owned(), address: "10.0.0.7".to_owned(), ..Actor::default() };
        let error = (kind != Kind::Change).then(|| "not allowed".to_owned());
        Event {
            kind,
            actor,
            action: action.to_owned(),
            resource: "topic:a\n\"b".to_owned(),
            details: String::new(),
            error,
        }
    }

    fn start(path: &str) -> (Audit, TaskGroup) {
        let tasks = TaskGroup::new();
        let (clock, _) = Clock::simulated(1_700_000_000_000);
        let options = AuditOptions { log: Some(path.to_owned()), ..Default::default() };
        (Audit::start(&options, 7, clock, &tasks).expect("it can be written"), tasks)
    }

    fn read(path: &str) -> Vec<Value> {
        let text = fs::read_to_string(path).expect("it is there");
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn each_event_is_a_line_of_json_and_repeated_refusals_are_counted() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log").display().to_string();
        let (audit, tasks) = start(&path);
        for _ in 0..3 {
            audit.record(|| event(Kind::Access, "Write"));
            audit.record(|| event(Kind::Change, "DeleteTopics"));
        }
        tasks.shutdown(Duration::from_secs(5)).await.expect("it ends");
        let lines = read(&path);
        assert_eq!(lines.len(), 1 + 3 + 1, "{lines:?}");
        let first = &lines[0];
        assert_eq!(first["time"], "2023-11-14T22:13:20.000Z");
        assert_eq!(
            (&first["node"], &first["event"], &first["outcome"]),
            (&7.into(), &"access".into(), &"refused".into())
        );
        assert_eq!((&first["user"], &first["resource"]), (&"User:ann".into(), &"topic:a\n\"b".into()));
        assert_eq!((&lines[1]["event"], &lines[1]["outcome"]), (&"change".into(), &"done".into()));
        assert_eq!((&lines[4]["action"], &lines[4]["times"]), (&"Write".into(), &2.into()));
        assert_eq!(audit.counts(), (6, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_of_changes_is_complete_beside_a_flood_of_refusals() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log").display().to_string();
        let (audit, tasks) = start(&path);
        // The writer does not run before the first await.
        for number in 0..10_000 {
            audit.record(|| event(Kind::Access, &number.to_string()));
            audit.record_refused(|| Event { kind: Kind::Change, ..event(Kind::Access, &number.to_string()) });
            audit.record(|| event(Kind::Change, &number.to_string()));
        }
        tasks.shutdown(Duration::from_secs(5)).await.expect("it ends");
        let (done, refused): (Vec<_>, Vec<_>) =
            read(&path).into_iter().partition(|line| line["outcome"] == "done");
        assert_eq!((done.len(), refused.len()), (10_000, MAX_PER_CLIENT + 2));
        assert_eq!(refused.iter().map(|line| line["times"].as_u64().unwrap_or(1)).sum::<u64>(), 20_000);
        assert_eq!(audit.counts(), (30_000, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn changes_wait_until_the_log_can_be_written_again() {
        let dir = tempfile::tempdir().expect("a directory");
        let logs = dir.path().join("logs");
        fs::create_dir(&logs).expect("created");
        let path = logs.join("audit.log").display().to_string();
        let (audit, tasks) = start(&path);
        fs::remove_dir_all(&logs).expect("removed");
        for (kind, action) in [(Kind::Change, "a"), (Kind::Access, "b"), (Kind::Change, "c")] {
            audit.record(|| event(kind, action));
            sleep(Duration::from_secs(2)).await;
        }
        fs::create_dir(&logs).expect("created");
        sleep(Duration::from_secs(2)).await;
        let lines = read(&path);
        assert_eq!((&lines[0]["event"], &lines[0]["times"]), (&"dropped".into(), &1.into()));
        assert_eq!(lines[1..].iter().map(|line| &line["action"]).collect::<Vec<_>>(), ["a", "c"]);
        assert_eq!(audit.counts(), (3, 1));
        tasks.shutdown(Duration::from_secs(5)).await.expect("it ends");
    }

    #[tokio::test(start_paused = true)]
    async fn changes_beyond_the_limit_and_those_left_at_a_stop_go_to_the_nodes_log() {
        let (audit, tasks) = start("/dev/full");
        let large = || Event { details: "d".repeat(1000), ..event(Kind::Change, &"a".repeat(1000)) };
        let kept = MAX_CHANGE_BYTES.div_ceil(large().bytes()) as u64;
        (0..kept + 5).for_each(|_| audit.record(large));
        sleep(Duration::from_secs(2)).await;
        assert_eq!(audit.counts(), (kept + 5, 5));
        tasks.shutdown(Duration::from_secs(5)).await.expect("it ends");
        assert_eq!(audit.counts(), (kept + 5, kept + 5));
    }

    #[tokio::test(start_paused = true)]
    async fn accesses_are_rejected_from_a_failed_sync_until_one_succeeds() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("audit.log").display().to_string();
        // This file accepts writes, but cannot be synced.
        std::os::unix::fs::symlink("/proc/self/comm", &path).expect("linked");
        let (topics, on_failure) = (vec!["a".to_owned()], "reject".to_owned());
        let options = AuditOptions { log: Some(path.clone()), topics, on_failure, ..Default::default() };
        let tasks = TaskGroup::new();
        let audit = Audit::start(&options, 7, Clock::system(), &tasks).expect("it can be opened");
        sleep(3 * CHECK_INTERVAL).await;
        assert!(audit.rejects("a"));
        assert_eq!(audit.counts(), (1, 1));

        fs::remove_file(&path).expect("removed");
        sleep(2 * CHECK_INTERVAL).await;
        assert!(!audit.rejects("a"));
        let lines = read(&path);
        assert_eq!((lines.len(), &lines[0]["event"], &lines[0]["times"]), (1, &"dropped".into(), &1.into()));
    }

    #[tokio::test]
    async fn a_failed_start_names_the_file_and_the_cause() {
        let options = AuditOptions { log: Some("/nowhere/audit.log".to_owned()), ..Default::default() };
        let refused =
            Audit::start(&options, 1, Clock::system(), &TaskGroup::new()).expect_err("no directory");
        assert!(refused.to_string().contains("/nowhere/audit.log (audit.log): No such file"), "{refused}");
    }

    #[test]
    fn without_a_log_no_event_is_made() {
        Audit::default().record(|| panic!("nobody reads it"));
    }
}
