use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use aquifer_options::{Kind as OptionKind, options, ours};
use aquifer_runtime::{CancellationToken, Clock, OnEnd, TaskGroup, blocking};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use tokio::sync::Notify;
use tokio::time::sleep;
use tracing::{error, warn};

use crate::event::{Event, Kind};
use crate::queue::{Entry, Queue};
use crate::target::Target;

/// The maximum number of lines in one write.
const MAX_LINES: usize = 512;
/// Made by systemd when it starts the node (`LogsDirectory=`).
const UNIT_LOGS: &str = "/var/log/aquifer";
/// How often the writer checks for counts that are due, and retries after a failure.
const LOOK_EVERY: Duration = Duration::from_secs(1);

options! {
    /// Where the audit log goes.
    #[derive(Clone, Debug)]
    pub struct AuditOptions {
        /// Path of the audit log file, or `journal` for the systemd journal. The log has one JSON line for each failed login,
        /// each denied request, and each change to topics, configs, users, ACLs, quotas and nodes, with the user, client
        /// address, action and outcome. The file is created again after logrotate has moved it. If empty, there is no audit log.
        pub log: Option<String> = ours("audit.log", OptionKind::Text),
    }
}

impl AuditOptions {
    /// Checks that the log can be written, as far as possible without creating it.
    ///
    /// # Errors
    /// The log is unusable, so the node would not start.
    pub fn check(&self) -> Result<(), AuditError> {
        let path = match self.log.as_deref() {
            None => return Ok(()),
            Some("journal") => return Target::journal().map(drop).map_err(AuditError::Journal),
            Some(path) => PathBuf::from(path),
        };
        let directory = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        match fs::metadata(directory) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(AuditError::File { path, source: io::ErrorKind::NotADirectory.into() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound && directory == Path::new(UNIT_LOGS) => {
                Ok(())
            }
            Err(source) => Err(AuditError::File { path, source }),
        }
    }
}

/// The audit log cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// Its file cannot be opened.
    #[error(
        "cannot write the audit log {path} (audit.log): {source}; its directory must exist and be writable by the node's user"
    )]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// There is no journal.
    #[error(
        "cannot connect to the systemd journal for the audit log (audit.log): {0}; configure a file instead"
    )]
    Journal(io::Error),
}

/// A handle for recording audit events. Cheap to clone. It does nothing if no audit log is configured.
#[derive(Clone, Debug, Default)]
pub struct Audit(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    node: u32,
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
}

/// The task that writes the queued events.
struct Writer {
    target: Option<Target>,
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
        let inner = Arc::new(Inner { node, queue, queued, clock, counts });
        let writer = Writer { target: Some(target), inner: inner.clone(), told_dropped: 0, fails: false };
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
            Kind::Change => inner.add_change(event.shortened()),
            Kind::Login | Kind::Access => inner.add_refusal(event.shortened()),
        }
    }

    /// Adds a change that was refused and certainly had no effect. Any client can cause these, so they are folded like other refusals.
    pub fn record_refused(&self, event: impl FnOnce() -> Event) {
        if let Some(inner) = &self.0 {
            inner.add_refusal(event().shortened());
        }
    }

    /// Events so far, and how many of them were dropped because they could not be written in time.
    pub fn counts(&self) -> (u64, u64) {
        self.0.as_ref().map_or((0, 0), |inner| {
            let Counts { told, dropped } = &inner.counts;
            (told.load(Ordering::Relaxed), dropped.load(Ordering::Relaxed))
        })
    }
}

impl Inner {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    fn add_change(&self, event: Event) {
        self.counts.told.fetch_add(1, Ordering::Relaxed);
        let overflow = self.queue().push_change(self.clock.wall_ms(), event);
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

    fn line(&self, Entry { at_ms, event, times, .. }: &Entry) -> String {
        let outcome = match (event.kind, &event.error) {
            (Kind::Login | Kind::Access, _) => "refused",
            (Kind::Change, Some(_)) => "failed",
            (Kind::Change, None) => "done",
        };
        let line = Line { times: *times, node: self.node, event, outcome };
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
                () = sleep(LOOK_EVERY) => false,
            };
            inner.queue().push_counts(inner.clock.wall_ms(), stops);
            let batches = inner.queue().len().div_ceil(MAX_LINES);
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

    /// Writes lines, and returns those that were not written. A line about missing events comes first.
    async fn write(&mut self, mut entries: Vec<Entry>) -> Vec<Entry> {
        let Some(mut target) = self.target.take() else { return entries };
        let mut lines: Vec<String> = entries.iter().map(|entry| self.inner.line(entry)).collect();
        let dropped = self.inner.counts.dropped.load(Ordering::Relaxed);
        let missing = dropped - self.told_dropped;
        if missing > 0 {
            let line = format!("{{\"node\":{},\"event\":\"dropped\",\"times\":{missing}}}", self.inner.node);
            lines.insert(0, timed(self.inner.clock.wall_ms(), &line));
        }
        let writing = blocking(move || {
            let written = target.write(&lines);
            (target, written)
        });
        // This fails only when the runtime shuts down.
        let Ok((target, written)) = writing.await else { return entries };
        self.target = Some(target);
        let unwritten = written.as_ref().map_or_else(|(unwritten, _)| *unwritten, |()| 0);
        if missing > 0 && unwritten <= entries.len() {
            warn!(missing, "events are missing from the audit log because they could not be written in time");
            self.told_dropped = dropped;
        }
        if let (Err((_, error)), false) = (&written, self.fails) {
            warn!(
                "the audit log cannot be written; until it can, change events are queued, and failed logins and denied \
                 requests are not recorded: {error}"
            );
        }
        self.fails = written.is_err();
        entries.split_off(entries.len().saturating_sub(unwritten))
    }
}

/// A line with its time in front.
fn timed(ms: i64, line: &str) -> String {
    let since = Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    let time = humantime::format_rfc3339_millis(UNIX_EPOCH + since);
    format!("{{\"time\":\"{time}\",{}", &line[1..])
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::event::Actor;
    use crate::queue::MAX_CHANGE_BYTES;
    use crate::refusals::MAX_PER_CLIENT;

    #[test]
    fn a_log_that_could_not_be_written_is_known_before() {
        let dir = tempfile::tempdir().expect("a directory");
        let check = |path: &Path| AuditOptions { log: Some(path.display().to_string()) }.check();
        check(&dir.path().join("audit.log")).expect("its directory is there");
        let error = check(&dir.path().join("missing/audit.log")).expect_err("it is not").to_string();
        assert!(error.contains("missing/audit.log (audit.log)"), "{error}");
        assert_eq!(fs::read_dir(dir.path()).expect("it is there").count(), 0, "nothing is made");
        AuditOptions { log: None }.check().expect("no log, no trouble");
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
        let options = AuditOptions { log: Some(path.to_owned()) };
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

    #[tokio::test]
    async fn a_start_says_what_is_wrong_with_the_file() {
        let options = AuditOptions { log: Some("/nowhere/audit.log".to_owned()) };
        let refused =
            Audit::start(&options, 1, Clock::system(), &TaskGroup::new()).expect_err("no directory");
        assert!(refused.to_string().contains("/nowhere/audit.log (audit.log): No such file"), "{refused}");
    }

    #[test]
    fn without_a_log_no_event_is_made() {
        Audit::default().record(|| panic!("nobody reads it"));
    }
}
