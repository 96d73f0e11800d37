//! The format of every log line: fields are escaped and truncated, and repeated lines are folded.

use std::fmt;

use aquifer_types::single_line;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::format::{DefaultVisitor, Format, Full, Writer, format};
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use super::RecentLines;
use super::repeats::Repeats;

/// The longest message or field.
const MAX_FIELD_BYTES: usize = 4096;

/// Formats the fields of events and spans, so that no value can begin a line, control a terminal or fill the disk.
pub(super) struct EscapedFields;

struct EscapingVisitor<'a>(DefaultVisitor<'a>);

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut peer = EscapingVisitor(DefaultVisitor::new(writer, true));
        fields.record(&mut peer);
        peer.0.finish()
    }
}

impl Visit for EscapingVisitor<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => self.record_debug(field, &format_args!("{value}")),
            _ => self.record_debug(field, &value),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let escaped = single_line(format_args!("{value:?}"), MAX_FIELD_BYTES);
        self.0.record_debug(field, &format_args!("{escaped}"));
    }
}

/// Formats events as lines, and replaces repeated lines by their number.
pub(super) struct FoldedLines {
    untimed: Format<Full, ()>,
    /// The journal needs the priority of each line, and adds the time itself.
    is_journal: bool,
    recent: Option<RecentLines>,
    repeats: Mutex<Repeats>,
}

impl FoldedLines {
    pub(super) fn new(is_journal: bool) -> Self {
        Self { untimed: format().without_time(), is_journal, recent: None, repeats: Mutex::default() }
    }

    /// Also keeps the newest lines in memory, always with their time.
    pub(super) fn keeping(self, recent: RecentLines) -> Self {
        Self { recent: Some(recent), ..self }
    }
}

impl<S, N> FormatEvent<S, N> for FoldedLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = String::new();
        self.untimed.format_event(context, Writer::new(&mut line), event)?;
        line.truncate(line.trim_end().len());
        let lines = match *event.metadata().level() {
            // An operator who enables these levels needs every line.
            Level::DEBUG | Level::TRACE => vec![line],
            _ => self.repeats.lock().fold(line, Instant::now()),
        };
        for line in lines {
            let mut timed = String::new();
            SystemTime.format_time(&mut Writer::new(&mut timed))?;
            timed.extend([" ", &line, "\n"]);
            match self.is_journal {
                true => writeln!(writer, "{}{line}", super::journal::priority(&line))?,
                false => writer.write_str(&timed)?,
            }
            if let Some(recent) = &self.recent {
                recent.keep(timed);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tracing::{info, info_span, warn};

    use super::*;

    fn logged(work: impl FnOnce()) -> String {
        let _exclusive = crate::log_levels::SUBSCRIBER_IN_USE.lock();
        let file = tempfile::NamedTempFile::new().expect("a file");
        let recent = RecentLines::default();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(Arc::new(file.reopen().expect("it opens")))
            .fmt_fields(EscapedFields)
            .event_format(FoldedLines::new(true).keeping(recent.clone()));
        tracing::subscriber::with_default(subscriber.finish(), work);
        assert!(!recent.text().contains('<'), "a bundle has no priorities");
        std::fs::read_to_string(file.path()).expect("written")
    }

    #[test]
    fn no_message_field_or_span_can_forge_a_line() {
        let (name, long) = ("a\n INFO forged\u{1b}[2J", "y".repeat(300_000));
        let log = logged(|| {
            let _span = info_span!("task", group = %name).entered();
            info!(%long, client = %name, plain = name, count = 7, "closed {name}");
        });
        assert_eq!((log.lines().count(), log.matches(r"a\n INFO forged").count()), (1, 4), "{log}");
        assert!(
            !log.contains('\u{1b}') && log.len() < 2 * MAX_FIELD_BYTES && log.ends_with(" count=7\n"),
            "{log}"
        );
    }

    #[test]
    fn a_repeated_warning_is_folded() {
        let log = logged(|| (0..1000).for_each(|waited_s| warn!(waited_s, "no quorum")));
        assert_eq!(log.lines().count(), 5, "{log}");
        assert!(
            log.starts_with("<4> WARN aquifer_daemon::logging::format::tests: no quorum waited_s=0\n"),
            "{log}"
        );
    }
}
