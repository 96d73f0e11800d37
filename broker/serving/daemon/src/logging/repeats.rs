//! Detects repeated log lines, and replaces them with a count.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A line that keeps repeating is reported once in this time.
const WINDOW: Duration = Duration::from_secs(60);
/// How often a line is written before its repeats are only counted.
const BURST: u32 = 5;
/// Distinct lines that are remembered. Further ones are written unfolded.
const MAX_REMEMBERED: usize = 2048;
/// How often the remembered lines are checked for counts that are due.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// Recent lines. Lines are equal if they differ only in durations: those that name different partitions or offsets are all kept.
#[derive(Debug, Default)]
pub(super) struct Repeats {
    recent: BTreeMap<String, Recent>,
    swept: Option<Instant>,
}

#[derive(Debug)]
struct Recent {
    since: Instant,
    written: u32,
    /// The newest line that was not written, and the number of such lines.
    folded: Option<(String, u64)>,
}

impl Repeats {
    /// The lines to write when `line` is logged: the counts that are due, then `line` unless it is folded.
    pub(super) fn fold(&mut self, line: String, now: Instant) -> Vec<String> {
        let mut lines = self.due(now);
        let key = without_durations(&line);
        if self.recent.len() >= MAX_REMEMBERED && !self.recent.contains_key(&key) {
            lines.push(line);
            return lines;
        }
        let recent = self.recent.entry(key).or_insert(Recent { since: now, written: 0, folded: None });
        if recent.written >= BURST {
            let times = recent.folded.as_ref().map_or(0, |(_, times)| *times);
            recent.folded = Some((line, times + 1));
            return lines;
        }
        recent.written += 1;
        lines.push(if recent.written < BURST {
            line
        } else {
            format!("{line} (further repeats are counted)")
        });
        lines
    }

    fn due(&mut self, now: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        if self.swept.is_some_and(|swept| now - swept < SWEEP_EVERY) {
            return lines;
        }
        self.swept = Some(now);
        self.recent.retain(|_, recent| {
            let age = now - recent.since;
            if age < WINDOW {
                return true;
            }
            let Some((line, times)) = recent.folded.take() else { return false };
            lines.push(format!("{line} (repeated {times} times in the last {} s)", age.as_secs()));
            recent.since = now;
            // After a long silence, the line no longer counts as a repeat.
            age < 2 * WINDOW
        });
        lines
    }
}

/// The line without the numbers in `waited_s=3`, `retry_ms=100`, `1.5s` and `20 ms`.
fn without_durations(line: &str) -> String {
    let (mut key, mut rest) = (String::with_capacity(line.len()), line);
    while let Some(start) = rest.find(|letter: char| letter.is_ascii_digit()) {
        key.push_str(&rest[..start]);
        rest = &rest[start..];
        let end = rest.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(rest.len());
        let (number, after) = rest.split_at(end);
        let unit = after.strip_prefix(' ').unwrap_or(after);
        let unit = unit.split(|letter: char| !letter.is_alphanumeric()).next();
        let is_duration = key.ends_with("_s=")
            || key.ends_with("_ms=")
            || key.ends_with([' ', '=', '(']) && matches!(unit, Some("s" | "ms" | "µs" | "ns"));
        key.push_str(if is_duration { "#" } else { number });
        rest = after;
    }
    key + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_repeats_for_an_hour_is_written_once_a_minute_with_its_count() {
        let (mut repeats, began) = (Repeats::default(), Instant::now());
        let at = |tenth: u64| began + Duration::from_millis(100 * tenth);
        let lines: Vec<String> = (0..=36_000)
            .flat_map(|tenth| repeats.fold(format!("no leader for {tenth}.5ms"), at(tenth)))
            .collect();
        assert_eq!(lines.len(), 5 + 60);
        assert_eq!(lines[4], "no leader for 4.5ms (further repeats are counted)");
        assert_eq!(lines[5], "no leader for 599.5ms (repeated 595 times in the last 60 s)");
        let later = repeats.fold("no leader for 1ms".to_owned(), at(72_000));
        assert_eq!(later[1..], ["no leader for 1ms"], "after the last count it is written again");
    }

    #[test]
    fn lines_about_different_things_are_all_written() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let count = 2 * MAX_REMEMBERED;
        let lines = (0..count).flat_map(|index| repeats.fold(format!("gave up partition={index}"), now));
        assert_eq!(lines.count(), count);
        assert_eq!(repeats.recent.len(), MAX_REMEMBERED);
    }

    #[test]
    fn only_durations_are_ignored() {
        let line = "node 2 silent for 3 s, after 1.5µs: lasted=20ms waited_s=4 topic=k8s offset=9 2 segments";
        let key = "node 2 silent for # s, after #µs: lasted=#ms waited_s=# topic=k8s offset=9 2 segments";
        assert_eq!(without_durations(line), key);
    }
}
