//! The newest log lines of this process, for a support bundle that is collected on another host.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

/// The most bytes of log lines that are kept in memory.
const MAX_BYTES: usize = 1 << 20;

/// The newest lines. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct RecentLines(Arc<Mutex<Tail>>);

#[derive(Default)]
struct Tail {
    lines: VecDeque<Box<str>>,
    bytes: usize,
}

impl Tail {
    fn push(&mut self, line: String) {
        self.bytes += line.len();
        self.lines.push_back(line.into());
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }

    fn text(&self) -> String {
        self.lines.iter().map(|line| &**line).collect()
    }
}

impl RecentLines {
    /// Keeps a line, which ends with a line break.
    pub(super) fn keep(&self, line: String) {
        self.0.lock().push(line);
    }

    /// The lines, oldest first.
    pub(crate) fn text(&self) -> String {
        self.0.lock().text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_lines_are_dropped_at_the_limit() {
        let mut tail = Tail::default();
        (0..20_000).for_each(|number| tail.push(format!("{number:>127}\n")));
        let text = tail.text();
        assert_eq!(text.len(), MAX_BYTES);
        assert!(text.trim_start().starts_with("11808\n") && text.ends_with(" 19999\n"));
    }
}
